//! Hinted handoff with dead fallback nodes, full disks and long outages.

use quorate_clocks::ManualSource;
use quorate_replication::{Action, Context, Done, Key, Sloppy, Time};

use super::*;
use crate::cluster::{Cluster, LATEST, key, plain};
use crate::leaders_driver::Warnings;

#[test]
fn a_sloppy_write_skips_a_dead_fallback_node() {
    let mut cluster = Cluster::new(5, 1, |config| {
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
    let (log, _guard) = Warnings::capture();
    let (network, wall) = (Network::new(), Arc::new(ManualSource::new(Time::from_millis(1 << 40))));
    let builder = Store::builder(Arc::new(network.links.join(NodeId::new(1))), disk(1), config(1, &view(2)));
    let store = builder.wall(wall.clone()).start().await.unwrap();
    write_keys(&store, Level::ONE).await;
    settle().await;
    assert!(!log.contains("expired"));
    wall.advance(Duration::from_secs(4 * 3600));
    settle().await;
    assert!(log.contains("20 hints have expired"));
}

#[cfg(feature = "wal")]
#[test]
fn hints_pause_on_a_full_disk_and_resume_when_it_has_room() {
    use quorate_replication::{HintLimits, HintsOnDisk, Shelf};
    use quorate_wal::{Config, Log, SimulatedDisk};
    let disk = SimulatedDisk::new(1);
    disk.set_capacity(Some(32 << 10));
    let log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096)).unwrap();
    let mut shelf = Shelf::new(Box::new(HintsOnDisk::new(log)), HintLimits::default()).unwrap();
    let mut keep = || {
        let kept = shelf.keep(Time::ZERO, NodeId::new(1), &key(LATEST, "k"), &vec![0; 500].into());
        (kept.unwrap(), shelf.sync().is_ok())
    };
    assert!((0..100).any(|_| keep() == (true, false)), "the disk fills up");
    assert_eq!(keep(), (false, false));
    disk.set_capacity(None);
    assert_eq!(keep(), (true, true));
}
