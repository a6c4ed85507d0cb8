//! State transfer sends each record once, and one bad record affects one key.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_quorum::procedure::{MemberChange, ProcedureError};
use quorate_quorum::protocol::record_version;
use quorate_storage::{Key, Recovered, Scanned, StorageError, Write};
use quorate_transport::faulty::{Faults, Faulty};
use tokio::time::sleep;

use super::*;

const DAY: Duration = Duration::from_secs(24 * 3600);

async fn cluster(network: &Network, nodes: u64) -> (Vec<Store>, Vec<SimulatedStorage>) {
    let disks: Vec<_> = (1..=nodes).map(|node| disk(node.into())).collect();
    let stores = network.bootstrap(&disks, &view(nodes)).await;
    write_keys(&stores[0], Level::ALL).await;
    stores[0].consensus(LOCKS).expect("all are up").set("lock", "held").await.expect("all are up");
    settle().await;
    (stores, disks)
}

fn corrupt(disk: &SimulatedStorage, key: &Key) {
    let mut record = disk.get(key).expect("the disk works").expect("it is a replica").to_vec();
    record[3] ^= 1;
    disk.clone()
        .write(&[Write::Record { key: key.clone(), record: Some(record.into()) }])
        .expect("the disk works");
}

fn is_intact(disk: &SimulatedStorage, key: &Key) -> bool {
    disk.get(key).expect("the disk works").is_some_and(|record| record_version(&record).is_ok())
}

async fn assert_lock(store: &Store) {
    assert_eq!(store.consensus(LOCKS).expect("configured").get("lock").await, Ok(Some("held".into())));
}

#[tokio::test(start_paused = true)]
async fn a_move_to_nodes_with_slow_clocks_keeps_all_records() {
    for nodes in [1, 2, 3] {
        let network = Network::new();
        let (stores, _) = cluster(&network, nodes).await;
        // The records are too old for a handover.
        sleep(GRACE).await;
        let slow = Wall(network.wall.0, Time::from_millis((1 << 40) - 2 * DAY.as_millis() as u64));
        let (mut new, mut change) = (Vec::new(), MemberChange::new());
        for node in 11..=11 + nodes {
            let disk = disk(node.into());
            new.push((
                network.builder(&disk, config(node, &view(nodes))).wall(slow).start().await.unwrap(),
                disk,
            ));
            change = change.add_node(node);
        }
        stores[0].change_members((1..=nodes).fold(change, MemberChange::remove_node)).await.unwrap();
        assert_eq!(new.iter().map(|(_, disk)| records(disk)).sum::<usize>(), KEYS * new.len().min(3));
        assert_keys(&new[0].0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_quorum_write_that_a_slow_clock_has_refused_reaches_a_slow_replacement() {
    let network = Network::new();
    let slow = Wall(network.wall.0, Time::from_millis((1 << 40) - 2 * DAY.as_millis() as u64));
    let (disks, mut stores) = ([1, 2, 3, 4].map(disk), Vec::new());
    for (node, disk) in (1..).zip(&disks) {
        let start = if node < 4 { Start::Found } else { Start::Join };
        let builder = network.builder(disk, Config { start, ..config(node, &view(3)) });
        stores.push(builder.wall(if node < 3 { network.wall } else { slow }).start().await.unwrap());
    }
    settle().await;
    write_keys(&stores[0], Level::QUORUM).await;
    stores[0].shutdown().await;
    stores[1].replace_node(1, 4).await.unwrap();
    assert_eq!(records(&disks[3]), KEYS);
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_slow_clock_gets_the_newer_of_two_doubted_records() {
    for stale in [0, 1] {
        let network = Network::new();
        let hand_off = quorate_quorum::config::HandOff::Never;
        let config = |node, start| Config { start, anti_entropy: None, hand_off, ..config(node, &view(3)) };
        let (disks, mut stores) = ([1, 2, 3, 4].map(disk), Vec::new());
        for (node, disk) in (1..=3).zip(&disks) {
            stores.push(network.start(disk, config(node, Start::Found)).await);
        }
        settle().await;
        names(&stores[2]).at(Level::ALL).put("key", "old").await.unwrap();
        stores[stale].shutdown().await;
        names(&stores[2]).put("key", "new").await.unwrap();
        for store in &stores {
            store.shutdown().await;
        }
        let network = Network { wall: Wall(network.wall.0, Time::from_millis(1 << 39)), ..network };
        stores.clear();
        for node in [1, 2, 4] {
            stores.push(network.start(&disks[node as usize - 1], config(node, Start::Join)).await);
        }
        stores[0].replace_node(3, 4).await.unwrap();
        let version =
            |at: usize| disks[at].get(&Key::new(NAMES, "key")).unwrap().map(|it| record_version(&it));
        assert_eq!(version(3), version(1 - stale), "stale node {stale}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_write_from_a_fast_clock_does_not_spread_when_its_replica_leaves() {
    let network = Network::new();
    let fast = Wall(network.wall.0, network.wall.1 + 365 * DAY);
    let disks = [1, 2, 3].map(disk);
    let mut stores = network.bootstrap(&disks, &view(3)).await;
    tokio::join!(stores[1].shutdown(), stores[2].shutdown());
    // Only a peer with the same error confirms a wrong clock.
    network.links.isolate(1.into());
    stores[1] = network.builder(&disks[1], config(2, &view(3))).wall(fast).start().await.unwrap();
    stores[2] = network.builder(&disks[2], config(3, &view(3))).wall(fast).start().await.unwrap();
    settle().await;
    stores[1].shutdown().await;
    names(&stores[2]).at(Level::ONE).put("key", "bad").await.unwrap();
    network.links.heal_all();
    stores[1] = network.start(&disks[1], config(2, &view(3))).await;
    names(&stores[0]).put("key", "good").await.unwrap();
    sleep(GRACE).await;
    assert_eq!(stores[0].remove_node(3).await.unwrap().lost_keys, [Key::new(NAMES, "key")]);
    assert_eq!(names(&stores[1]).get("key").await, Ok(Some("good".into())));
    names(&stores[1]).put("key", "better").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_last_survivor_names_its_own_corrupt_key_also_after_a_restart() {
    let (network, lock) = (Network::new(), Key::new(LOCKS, "lock"));
    let (stores, disks) = cluster(&network, 2).await;
    stores[1].shutdown().await;
    corrupt(&disks[0], &lock);
    let error = stores[0].remove_node(2).await.unwrap_err();
    assert!(matches!(error, ProcedureError::Stalled { .. }), "node 2 has the only copy");
    let lost = MemberChange::new().remove_lost_node(2);
    assert_eq!(stores[0].change_members(lost).await.unwrap().lost_keys, std::slice::from_ref(&lock));
    stores[0].consensus(LOCKS).unwrap().set("lock", "held").await.unwrap();
    stores[0].shutdown().await;
    let restarted = network.start(&disks[0], config(1, &view(2))).await;
    assert_eq!(restarted.remove_node(2).await.unwrap().lost_keys, [lock]);
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_removed_beside_a_corrupt_record_whose_key_is_named() {
    let removals = [
        MemberChange::new().remove_node(3).add_node(4),
        MemberChange::new().remove_lost_node(3).add_node(4),
        MemberChange::new().remove_node(3),
        MemberChange::new().remove_lost_node(3),
    ];
    for (key, removal) in [Key::new(NAMES, "0"), Key::new(LOCKS, "lock")]
        .into_iter()
        .flat_map(|key| removals.clone().map(|removal| (key.clone(), removal)))
    {
        let network = Network::new();
        let (stores, disks) = cluster(&network, 3).await;
        let _spare = network.start(&disk(4), config(4, &view(3))).await;
        stores[2].shutdown().await;
        corrupt(&disks[1], &key);
        let completed = stores[0].change_members(removal.clone()).await.unwrap();
        assert_eq!(completed.lost_keys, std::slice::from_ref(&key), "{removal:?}");
        assert_keys(&stores[1]).await;
        assert_lock(&stores[1]).await;
        assert!(is_intact(&disks[1], &key), "{removal:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaving_node_with_the_only_intact_copy_is_awaited_through_a_short_partition() {
    let network = Network::new();
    let (stores, disks) = cluster(&network, 2).await;
    let _new = network.start(&disk(3), config(3, &view(2))).await;
    corrupt(&disks[0], &Key::new(LOCKS, "lock"));
    network.links.isolate(NodeId::new(2));
    let heal = async {
        sleep(Duration::from_secs(15)).await;
        network.links.heal_all();
    };
    let (completed, ()) = tokio::join!(stores[0].replace_node(2, 3), heal);
    assert_eq!(completed.unwrap().lost_keys, []);
    assert_lock(&stores[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_record_alone_delays_no_change_and_names_no_key() {
    let network = Network::new();
    let (stores, disks) = cluster(&network, 3).await;
    let _new = network.start(&disk(4), config(4, &view(3))).await;
    corrupt(&disks[1], &Key::new(LOCKS, "lock"));
    assert_eq!(stores[0].replace_node(3, 4).await.unwrap().lost_keys, []);
    assert_lock(&stores[1]).await;
}

#[tokio::test(start_paused = true)]
async fn the_last_member_replaces_its_corrupt_record_before_the_others_delete_theirs() {
    let network = Network::new();
    let (stores, disks) = cluster(&network, 2).await;
    sleep(GRACE).await;
    [Key::new(NAMES, "0"), Key::new(LOCKS, "lock")].iter().for_each(|key| corrupt(&disks[0], key));
    assert_eq!(stores[0].remove_node(2).await.unwrap().lost_keys, []);
    assert_keys(&stores[0]).await;
    assert_lock(&stores[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_last_writer_record_can_be_overwritten_beside_a_dead_node() {
    let network = Network::new();
    let (stores, disks) = cluster(&network, 3).await;
    stores[2].shutdown().await;
    corrupt(&disks[1], &Key::new(NAMES, "0"));
    assert!(names(&stores[0]).get("0").await.is_err());
    names(&stores[0]).put("0", "new").await.unwrap();
    assert_eq!(names(&stores[1]).get("0").await, Ok(Some("new".into())));
}

#[tokio::test(start_paused = true)]
async fn a_repair_mends_corrupt_records_or_names_them() {
    let (network, lock) = (Network::new(), Key::new(LOCKS, "lock"));
    let (stores, disks) = cluster(&network, 3).await;
    corrupt(&disks[1], &lock);
    corrupt(&disks[2], &Key::new(NAMES, "0"));
    stores[0].repair().await.unwrap();
    assert!(is_intact(&disks[1], &lock) && is_intact(&disks[2], &Key::new(NAMES, "0")));
    corrupt(&disks[0], &lock);
    assert_lock(&stores[1]).await;
    corrupt(&disks[2], &lock);
    let error = stores[0].repair().await.unwrap_err();
    assert!(matches!(&error, ProcedureError::Damaged { keys, .. } if *keys == [lock.clone()]), "{error}");
    // The way out that the error names.
    stores[2].shutdown().await;
    let _replaced = network.start(&disk(13), config(3, &view(3))).await;
    assert_eq!(stores[0].replace_node(3, 3).await.unwrap().lost_keys, std::slice::from_ref(&lock));
    stores[0].repair().await.unwrap();
    assert_lock(&stores[0]).await;
}

#[tokio::test(start_paused = true)]
async fn growth_sends_only_the_records_that_move_and_each_once() {
    let network = Network::new();
    let (mut stores, mut disks) = cluster(&network, 9).await;
    for key in 0..200 {
        names(&stores[0]).at(Level::ALL).put(key.to_string(), "value").await.unwrap();
    }
    disks.push(disk(10));
    stores.push(network.start(&disks[9], config(10, &view(9))).await);
    stores[0].add_node(10).await.unwrap();
    settle().await;
    let moved = records(&disks[9]) + disks[9].scan(LOCKS, &[], usize::MAX).unwrap().records.len();
    assert_eq!(stores.iter().map(|store| store.progress().transferred).sum::<u64>(), moved as u64);
    assert_eq!(disks.iter().map(records).sum::<usize>(), 3 * 200);
}

/// Counts the records that scans return.
struct Counted(SimulatedStorage, Arc<AtomicUsize>);

impl Storage for Counted {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.0.recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.0.get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.0
            .scan(keyspace, from, bytes_max)
            .inspect(|page| _ = self.1.fetch_add(page.records.len(), Relaxed))
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.0.write(batch)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.0.sync()
    }

    fn blocks(&self) -> bool {
        false
    }
}

const MANY: usize = 1000;

/// Members with `MANY` keys in small pages, then a node that is no member yet.
async fn paged_cluster(network: &Network, members: u64, scanned: &Arc<AtomicUsize>) -> Vec<Store> {
    let mut stores = Vec::new();
    for node in 1..=members + 1 {
        let start = if node <= members { Start::Found } else { Start::Join };
        let config = Config { start, fill_bytes_max: 1024, ..config(node, &view(members)) };
        let (link, disk) = (network.links.join(config.node), Counted(disk(node.into()), Arc::clone(scanned)));
        let builder = Store::builder(Arc::new(link), disk, config).wall(network.wall);
        stores.push(builder.start().await.expect("the node starts"));
    }
    settle().await;
    for key in 0..MANY {
        names(&stores[0]).at(Level::ALL).put(key.to_string(), "value").await.expect("all are up");
    }
    stores
}

#[tokio::test(start_paused = true)]
async fn a_member_does_not_read_its_records_once_for_each_other_member() {
    let (network, scanned) = (Network::new(), Arc::default());
    let stores = paged_cluster(&network, 9, &scanned).await;
    scanned.store(0, Relaxed);
    stores[0].add_node(10).await.unwrap();
    settle().await;
    let passes = scanned.load(Relaxed) / (3 * MANY);
    assert!(passes < 5, "{passes} passes");
}

#[tokio::test(start_paused = true)]
async fn a_dead_source_does_not_delay_each_page_of_the_others() {
    let network = Network::new();
    let stores = paged_cluster(&network, 3, &Arc::default()).await;
    stores[0].shutdown().await;
    let began = tokio::time::Instant::now();
    stores[1].replace_node(1, 4).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());
}

/// Adds node 4 to three members, and returns the records that it receives as a percentage of those that it
/// stores. If `outage` is not zero, the link to its first source fails for that long in the middle of the
/// transfer.
async fn received_in_growth(seed: u64, loss: u32, delay: Duration, outage: Duration) -> usize {
    let (network, disk) = (Network::new(), disk(14));
    let stores = paged_cluster(&network, 3, &Arc::default()).await;
    stores[3].shutdown().await;
    // The records are too old for a handover.
    sleep(GRACE).await;
    let config = Config { fill_bytes_max: 1024, ..config(4, &view(3)) };
    let link = Arc::new(Faulty::new(Arc::new(network.links.join(config.node)), seed));
    let builder = Store::builder(link.clone(), disk.clone(), config).wall(network.wall);
    let new = builder.start().await.expect("the node starts");
    let mut faults = Faults::default();
    (faults.loss, faults.delay) = (loss, delay);
    link.set(faults);
    let interrupt = async {
        while records(&disk) < MANY / 2 {
            sleep(Duration::from_millis(1)).await;
        }
        if !outage.is_zero() {
            network.links.cut(NodeId::new(1), NodeId::new(4));
            sleep(outage).await;
            network.links.heal_all();
        }
    };
    tokio::join!(stores[1].add_node(4), interrupt).0.expect("the change completes");
    100 * new.progress().transferred as usize / records(&disk)
}

#[tokio::test(start_paused = true)]
async fn a_source_that_times_out_does_not_make_the_others_send_its_records_again() {
    let cases = [(20_000, 1, 0), (100_000, 1, 0), (0, 5, 100), (0, 5, 5_000), (0, 700, 0)];
    for (seed, (loss, delay, outage)) in (1..).zip(cases) {
        let [delay, outage] = [delay, outage].map(Duration::from_millis);
        let percent = received_in_growth(seed, loss, delay, outage).await;
        assert!((95..110).contains(&percent), "seed {seed}: {percent}%");
    }
}

#[tokio::test(start_paused = true)]
async fn dead_leaving_nodes_beside_a_corrupt_record_share_one_wait() {
    for dead in 1..=3 {
        let (network, lock, nodes) = (Network::new(), Key::new(LOCKS, "lock"), 2 * dead + 1);
        let disks: Vec<_> = (1..=nodes).map(|node| disk(node.into())).collect();
        let stores = network.bootstrap(&disks, &View::new(nodes as u8, members(1..=nodes))).await;
        stores[0].consensus(LOCKS).unwrap().set("lock", "held").await.unwrap();
        settle().await;
        let mut change = MemberChange::new();
        for node in nodes - dead + 1..=nodes {
            stores[node as usize - 1].shutdown().await;
            change = change.remove_node(node);
        }
        corrupt(&disks[0], &lock);
        let began = tokio::time::Instant::now();
        assert_eq!(stores[0].change_members(change).await.unwrap().lost_keys, [lock]);
        assert!((19..25).contains(&began.elapsed().as_secs()), "{dead} dead: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_leaving_node_does_not_shorten_the_wait_for_one_that_has_answered() {
    let (network, view) = (Network::new(), View::new(5, members(1..=5)));
    let disks: Vec<_> = (1..=5).map(disk).collect();
    let start = async |node: u64, start| {
        let config = Config { start, fill_bytes_max: 1024, ..config(node, &view) };
        let link = Arc::new(Faulty::new(Arc::new(network.links.join(config.node)), 0));
        let builder = Store::builder(link.clone(), disks[node as usize - 1].clone(), config);
        (builder.wall(network.wall).start().await.unwrap(), link)
    };
    let mut nodes = Vec::new();
    for node in 1..=5 {
        nodes.push(start(node, Start::Found).await);
    }
    settle().await;
    for key in 0..300 {
        names(&nodes[0].0).at(Level::ALL).put(key.to_string(), "value").await.unwrap();
    }
    sleep(GRACE).await;
    // Node 4 ends up with the only intact copy of the last key.
    tokio::join!(nodes[1].0.shutdown(), nodes[2].0.shutdown());
    names(&nodes[0].0).put("zz", "new").await.unwrap();
    sleep(GRACE / 2 + Duration::from_secs(10)).await;
    nodes[4].0.shutdown().await;
    corrupt(&disks[0], &Key::new(NAMES, "zz"));
    network.links.isolate(NodeId::new(4));
    (nodes[1], nodes[2]) = (start(2, Start::Join).await, start(3, Start::Join).await);
    settle().await;
    let mut slow = Faults::default();
    slow.delay = Duration::from_millis(100);
    nodes[3].1.set(slow);
    let stalls = async {
        for seconds in [17, 12] {
            network.links.isolate(NodeId::new(4));
            sleep(Duration::from_secs(seconds)).await;
            network.links.heal_all();
            sleep(Duration::from_millis(2500)).await;
        }
    };
    let change = nodes[0].0.change_members(MemberChange::new().remove_node(4).remove_node(5));
    assert_eq!(tokio::join!(change, stalls).0.unwrap().lost_keys, []);
}

#[tokio::test(start_paused = true)]
async fn an_old_copy_catches_up_after_all_its_peers_have_replaced_their_disks() {
    let network = Network::new();
    let (mut stores, mut disks) = cluster(&network, 3).await;
    let mut old_copy = None;
    for at in 0..3 {
        stores[at].shutdown().await;
        disks[at] = disk(11 + at as u128);
        stores[at] = network.start(&disks[at], config(at as u64 + 1, &view(3))).await;
        settle().await;
        old_copy.get_or_insert_with(|| copy(&disks[0]));
    }
    write_keys(&stores[0], Level::ALL).await;
    settle().await;
    stores[0].shutdown().await;
    let restored = network.start(&old_copy.unwrap(), config(1, &view(3))).await;
    settle().await;
    assert_eq!((restored.status().is_full, restored.progress().mismatches), (true, vec![]));
}
