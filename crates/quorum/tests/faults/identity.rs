//! Storage and peers that belong to another node, cluster or time.

use quorate_multi_leader as multi_leader;
use quorate_multi_leader::Site;
use quorate_single_leader as single_leader;
use quorate_single_leader::Replica;
use quorate_test_support::warnings::Warnings;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_node_of_another_cluster_erases_nothing() {
    for stranger in [1, 4] {
        let (production, disks) = (Network::new(), [1, 2, 3].map(disk));
        let stores = production.bootstrap(&disks, &view(3)).await;
        write_keys(&stores[0], Level::ALL).await;
        let foreign = [11, 12, 13, 14].map(disk);
        let staging = Network::new();
        let others = staging.bootstrap(&foreign, &view(4)).await;
        write_keys(&others[0], Level::ALL).await;
        for store in others.iter().chain(&stores[..1]) {
            store.shutdown().await;
        }
        let foreign = &foreign[stranger as usize - 1];
        let before = records(foreign);
        let stranger = production.start(foreign, config(stranger, &view(4))).await;
        assert!(names(&stranger).get("0").await.is_err());
        assert_eq!(mismatch(names(&stranger).at(Level::ALL).put("0", "foreign").await), Some("cluster"));
        settle().await;
        assert_eq!((disks.each_ref().map(records), records(foreign)), ([KEYS; 3], before));
        assert!(production.has_refused("cluster"));
        assert_keys(&stores[1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_refuses_the_storage_of_another_node() {
    for nodes in [1, 3] {
        let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
        let stores = network.bootstrap(&disks[..nodes as usize], &view(nodes)).await;
        write_keys(&stores[0], Level::ALL).await;
        stores[0].shutdown().await;
        assert_eq!(
            invalid_field(Network::new().try_start(&disks[0], config(2, &view(nodes))).await).as_deref(),
            Some("node")
        );
        assert_keys(&network.start(&disks[0], config(1, &view(nodes))).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn leaders_refuse_the_storage_of_another_node() {
    let (network, disks) = (Network::new(), [1, 2].map(disk));
    let join = |node| Arc::new(network.links.join(NodeId::new(node)));
    let config = |node: u64| single_leader::Config::new(node, [node]).founded_by(node);
    let replica = |node| Replica::start(join(node), disks[0].clone(), config(node));
    let site = |node| {
        Site::start(
            join(node),
            disks[1].clone(),
            multi_leader::Config::new(node).conflicts(multi_leader::Conflicts::LastWriter),
        )
    };
    let (leader, writer) = (replica(1).await.unwrap(), site(2).await.unwrap());
    leader.put("key", "value").await.unwrap();
    writer.put("key", "value").await.unwrap();
    tokio::join!(leader.shutdown(), writer.shutdown());
    assert_eq!(
        [invalid_field(replica(3).await).as_deref(), invalid_field(site(4).await).as_deref()],
        [Some("node"); 2]
    );
    assert_eq!(replica(1).await.unwrap().get("key").await, Ok(Some("value".into())));
    assert_eq!(site(2).await.unwrap().get("key").await, Ok(Some("value".into())));
}

#[tokio::test(start_paused = true)]
async fn volumes_that_return_keep_the_only_copies_of_quorum_writes() {
    for start in [Start::Join, Start::Found] {
        let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
        let mut stores = network.bootstrap(&disks, &view(3)).await;
        network.links.isolate(NodeId::new(1));
        write_keys(&stores[1], Level::QUORUM).await;
        // Without the volumes, with them, and once more with them.
        for volumes in [&[12, 13].map(disk), &disks[1..], &disks[1..]] {
            tokio::join!(stores[1].shutdown(), stores[2].shutdown());
            network.links.heal_all();
            for (node, volume) in (2..).zip(volumes) {
                stores[node as usize - 1] =
                    network.start(volume, Config { start, ..config(node, &view(3)) }).await;
            }
            settle().await;
            settle().await;
            assert_eq!(disks.each_ref().map(records), [0, KEYS, KEYS]);
        }
        assert_eq!(stores[1].status().lacks, [NodeId::new(3)]);
        stores[1].forsake(NodeId::new(3));
        settle().await;
        assert!(stores.iter().all(|store| store.status().is_full));
        assert_keys(&stores[0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_returns_keeps_unreplicated_records() {
    let (network, disks, view) = (Network::new(), [1, 2].map(disk), View::new(1, members(1..=2)));
    let mut stores = network.bootstrap(&disks, &view).await;
    write_keys(&stores[0], Level::ALL).await;
    for volume in [&disk(12), &disks[1]] {
        stores[1].shutdown().await;
        stores[1] = network.start(volume, config(2, &view)).await;
        settle().await;
    }
    assert_keys(&stores[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_returns_to_healthy_replicas_revives_no_deleted_key() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let config = |node| Config { start: Start::Found, ..config(node, &view(3)) };
    let start = |node: u64| network.start(&disks[node as usize - 1], config(node));
    let (one, _two, three) = tokio::join!(start(1), start(2), start(3));
    settle().await;
    write_keys(&one, Level::ALL).await;
    three.shutdown().await;
    let replacement = network.start(&disk(13), config(3)).await;
    names(&one).delete("0").await.unwrap();
    tokio::time::sleep(2 * GRACE).await;
    assert_eq!(records(&disks[0]), KEYS - 1, "the tombstone is purged");
    replacement.shutdown().await;
    let _three = start(3).await;
    assert_eq!(names(&one).at(Level::ALL).get("0").await, Ok(None));
    assert_eq!(disks.each_ref().map(records), [KEYS - 1; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_returns_keeps_its_recent_unreplicated_writes() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    network.links.isolate(NodeId::new(3));
    write_keys(&stores[2], Level::ONE).await;
    stores[2].shutdown().await;
    network.links.heal_all();
    for volume in [&disk(13), &disks[2]] {
        let store = network.start(volume, config(3, &view(3))).await;
        store.filled().await.unwrap();
        tokio::time::sleep(Duration::from_secs(25)).await;
        store.shutdown().await;
    }
    assert_keys(&stores[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_former_replica_hands_over_writes_that_state_transfer_missed() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    network.links.isolate(NodeId::new(3));
    let joint = view(3).joint(members([1, 2]));
    stores[0].submit(joint.clone()).await;
    stores[0].submit(joint.complete()).await;
    write_keys(&stores[2], Level::ONE).await;
    stores[2].shutdown().await;
    let removed = network.start(&disks[2], config(3, &joint.complete())).await;
    settle().await;
    assert_eq!(records(&disks[2]), KEYS);
    network.links.heal_all();
    settle().await;
    assert_eq!((disks.each_ref().map(records), removed.progress().is_cleaning), ([KEYS, KEYS, 0], false));
}

#[tokio::test(start_paused = true)]
async fn a_new_node_joins_only_the_first_cluster_that_it_meets() {
    let (production, disks, foreign) = (Network::new(), [1, 2, 3].map(disk), [11, 12, 13].map(disk));
    let stores = production.bootstrap(&disks, &view(3)).await;
    write_keys(&stores[0], Level::ALL).await;
    drop(Network::new().bootstrap(&foreign, &view(3)).await);
    tokio::join!(stores[1].shutdown(), stores[2].shutdown());
    let wiped = production.start(&disk(4), config(2, &view(3))).await;
    settle().await;
    let _stranger = production.start(&foreign[2], config(3, &view(3))).await;
    settle().await;
    assert_eq!((wiped.status().is_full, records(&foreign[2])), (false, 0));
    assert_eq!(wiped.progress().mismatches, [(NodeId::new(3), "cluster")]);
}

#[tokio::test(start_paused = true)]
async fn a_forsaken_node_keeps_records_that_are_newer_than_those_of_the_node_that_forsook_it() {
    let log = Warnings::capture();
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let mut stores = network.bootstrap(&disks, &view(3)).await;
    let locks = |store: &Store| store.consensus(LOCKS).unwrap();
    locks(&stores[0]).set("lock", "old").await.unwrap();
    let older = copy(&disks[1]);
    stores[2].shutdown().await;
    locks(&stores[0]).set("lock", "new").await.unwrap();
    write_keys(&stores[0], Level::QUORUM).await;
    tokio::time::sleep(GRACE).await;
    stores[2] = network.start(&disks[2], Config { anti_entropy: None, ..config(3, &view(3)) }).await;
    for volumes in [[disk(11), disk(12)], [disks[0].clone(), older]] {
        tokio::join!(stores[0].shutdown(), stores[1].shutdown());
        for (at, volume) in volumes.iter().enumerate() {
            stores[at] = network.start(volume, config(at as u64 + 1, &view(3))).await;
        }
        settle().await;
        settle().await;
    }
    assert!(log.contains("out of date") && log.contains("Store::forsake"));
    stores[1].forsake(NodeId::new(1));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(stores.iter().all(|store| store.status().is_full));
    assert_keys(&stores[2]).await;
    assert_eq!(locks(&stores[2]).get("lock").await, Ok(Some("new".into())));
}

#[tokio::test(start_paused = true)]
async fn a_repair_that_waits_for_a_dead_acceptor_delays_no_caller() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    stores[2].shutdown().await;
    let locks = [0, 1].map(|at| stores[at].consensus(LOCKS).unwrap());
    for key in 0..KEYS {
        locks[0].set(key.to_string(), "held").await.unwrap();
        locks[0].delete(key.to_string()).await.unwrap();
    }
    // The purges have just begun.
    tokio::time::sleep(GRACE + Duration::from_secs(1)).await;
    let start = tokio::time::Instant::now();
    for (key, locks) in (0..KEYS).flat_map(|key| locks.iter().map(move |locks| (key, locks))) {
        locks.set(key.to_string(), "again").await.unwrap();
    }
    assert!(start.elapsed() < Duration::from_secs(2), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn anti_entropy_does_not_decide_a_consensus_value_without_the_forsaken_node() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let mut stores = network.bootstrap(&disks, &view(3)).await;
    let locks = |store: &Store| store.consensus(LOCKS).unwrap();
    network.links.isolate(NodeId::new(3));
    locks(&stores[0]).set("lock", "old").await.unwrap();
    let older = copy(&disks[1]);
    locks(&stores[0]).set("lock", "new").await.unwrap();
    // These attempts leave a high promise on node 3, which makes it refuse a repair with the old value.
    for _ in 0..5 {
        locks(&stores[2]).set("lock", "refused").await.unwrap_err();
    }
    tokio::join!(stores[0].shutdown(), stores[1].shutdown());
    network.links.heal_all();
    for volume in [disk(12), older] {
        stores[1].shutdown().await;
        stores[1] = network.start(&volume, config(2, &view(3))).await;
        settle().await;
    }
    stores[1].forsake(NodeId::new(1));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(stores[1].status().is_full);
    stores[0] = network.start(&disks[0], config(1, &view(3))).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    stores[0].shutdown().await;
    assert_eq!(locks(&stores[2]).get("lock").await, Ok(Some("new".into())));
}
