//! Hinted handoff with dead fallback nodes, full disks and long outages.

use bytes::Bytes;
use quorate_clocks::source::ManualSource;
use quorate_quorum::config::HintLimits;
use quorate_quorum::hints::HintQueue;
use quorate_quorum::keyspace::Context;
use quorate_quorum::level::Sloppy;
use quorate_quorum::protocol::{Action, Done};
use quorate_storage::{Key, Recovered, Scanned, StorageError, Write};
use quorate_test_support::warnings::Warnings;

use super::*;
use crate::cluster::{LATEST, SansIoCluster, key, plain};

#[test]
fn a_sloppy_write_skips_a_dead_fallback_node() {
    let mut cluster = SansIoCluster::new(5, 1, |config| {
        plain(config);
        config.strategy = Box::new(|_: &Key, _: &[Member], _: usize, owners: &mut Vec<NodeId>| {
            owners.extend([1, 2, 3].map(NodeId::new));
        });
    });
    cluster.crash(3);
    cluster.crash(4);
    let put = Action::PutSloppy {
        sloppy: Sloppy { nodes: 3 },
        value: Some("v".into()),
        context: Context::default(),
    };
    let done = cluster.call(1, &key(LATEST, "k"), put).expect("node 5 takes the hint").done;
    assert!(matches!(done, Done::WrittenSloppy { owners: 2, hinted: 1, .. }), "{done:?}");
}

#[tokio::test(start_paused = true)]
async fn expired_hints_are_logged() {
    let log = Warnings::capture();
    let (network, wall) = (Network::new(), Arc::new(ManualSource::new(Time::from_millis(1 << 40))));
    let start = |node: u64| {
        let mut config = config(node, &view(2));
        config.start = quorate_quorum::config::Start::Found;
        network.builder(&disk(node.into()), config).wall(wall.clone()).start()
    };
    let (store, peer) = tokio::try_join!(start(1), start(2)).unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    peer.shutdown().await;
    write_keys(&store, Level::ONE).await;
    settle().await;
    assert!(!log.contains("expired"));
    wall.advance(Duration::from_secs(4 * 3600));
    settle().await;
    assert!(log.contains("20 hints have expired"));
    assert_eq!(store.progress().hints_expired, 20);
}

/// Storage with room for a number of writes.
struct Limited {
    storage: SimulatedStorage,
    room: usize,
}

impl Storage for Limited {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.storage.recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.storage.get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.storage.scan(keyspace, from, bytes_max)
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.room = self.room.checked_sub(batch.len()).ok_or(StorageError::Full)?;
        self.storage.write(batch)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.storage.sync()
    }
}

#[test]
fn hints_pause_on_a_full_disk_and_resume_when_it_has_room() {
    let mut storage = Limited { storage: disk(1), room: 50 };
    let mut queue = HintQueue::open(&mut storage, KeyspaceId::new(9), HintLimits::default()).unwrap();
    let mut keep = |storage: &mut Limited| {
        let kept = queue.keep(storage, Time::ZERO, NodeId::new(1), &key(LATEST, "k"), &vec![0; 500].into());
        (kept.unwrap(), queue.sync(storage).is_ok())
    };
    assert!((0..100).any(|_| keep(&mut storage) == (true, false)), "the disk fills up");
    assert_eq!(keep(&mut storage), (false, false));
    storage.room = 50;
    assert_eq!(keep(&mut storage), (true, true));
}

#[tokio::test(start_paused = true)]
async fn a_sloppy_write_survives_a_crash_of_its_fallback_node_and_a_change_of_replicas() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let config = |node| Config {
        start: Start::Found,
        strategy: Box::new(|_: &Key, all: &[Member], _: usize, owners: &mut Vec<NodeId>| {
            owners.push(all[0].node)
        }),
        ..config(node, &View::new(1, members(1..=3)))
    };
    let start = |node: u64| network.start(&disks[node as usize - 1], config(node));
    let (one, two, three) = tokio::join!(start(1), start(2), start(3));
    settle().await;
    network.links.isolate(NodeId::new(1));
    assert_eq!(names(&three).put_sloppy("key", "value", Sloppy { nodes: 1 }).await, Ok((0, 1)));
    three.shutdown().await;
    disks[2].crash(0);
    network.links.heal_all();
    network.links.cut(NodeId::new(1), NodeId::new(3));
    let joint = one.view().joint(members([2]));
    one.submit(joint.clone()).await;
    one.submit(joint.complete()).await;
    let three = start(3).await;
    assert_eq!(three.progress().hints_queued, 1);
    settle().await;
    one.shutdown().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(names(&two).get("key").await, Ok(Some("value".into())));
    assert_eq!((three.progress().hints_queued, three.progress().hints_delivered), (0, 1));
    three.shutdown().await;
    assert_eq!(start(3).await.progress().hints_queued, 0);
}
