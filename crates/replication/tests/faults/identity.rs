//! Storage and peers that belong to another node, cluster or time.

use quorate_replication::multi_leader::{self, Site};
use quorate_replication::single_leader::{self, Replica};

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
        settle().await;
        assert_eq!((disks.each_ref().map(records), records(foreign)), ([KEYS; 3], before));
        assert!(production.has_refused("another cluster"));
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
            invalid_field(Network::new().try_start(&disks[0], config(2, &view(nodes))).await),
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
    let site = |node| Site::start(join(node), disks[1].clone(), multi_leader::Config::new(node));
    let (leader, writer) = (replica(1).await.unwrap(), site(2).await.unwrap());
    leader.put("key", "value").await.unwrap();
    writer.put("key", "value").await.unwrap();
    tokio::join!(leader.shutdown(), writer.shutdown());
    assert_eq!([invalid_field(replica(3).await), invalid_field(site(4).await)], [Some("node"); 2]);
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
            network.links.mend_all();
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
    let config = |node| {
        let mut config = Config { start: Start::Found, ..config(node, &view(3)) };
        (config.tombstones_after, config.hints.life) = (Duration::from_secs(40), Duration::from_secs(1));
        config
    };
    let start = |node: u64| network.start(&disks[node as usize - 1], config(node));
    let (one, _two, three) = tokio::join!(start(1), start(2), start(3));
    settle().await;
    write_keys(&one, Level::ALL).await;
    three.shutdown().await;
    let replacement = network.start(&disk(13), config(3)).await;
    names(&one).delete("0").await.unwrap();
    tokio::time::sleep(Duration::from_secs(90)).await;
    assert_eq!(records(&disks[0]), KEYS - 1, "the tombstone is purged");
    replacement.shutdown().await;
    let _three = start(3).await;
    assert_eq!(names(&one).at(Level::ALL).get("0").await, Ok(None));
    assert_eq!(disks.each_ref().map(records), [KEYS - 1; 3]);
}
