//! Storage that is bound to a cluster name, in all three styles.

use quorate_multi_leader as multi_leader;
use quorate_multi_leader::Site;
use quorate_single_leader as single_leader;
use quorate_single_leader::Replica;

use super::*;

fn named(name: &str) -> Network {
    Network { links: MemoryNetwork::new(ClusterId::from_name(name).expect("a valid name")), ..Network::new() }
}

/// The styles have these methods in common, but no trait for them.
macro_rules! only_a_restore_changes_the_name {
    ($test:ident, $node:ty, $config:expr) => {
        #[tokio::test(start_paused = true)]
        async fn $test() {
            let start = |network: Network, disk: &SimulatedStorage| {
                <$node>::start(Arc::new(network.links.join(1.into())), disk.clone(), $config)
            };
            let (directory, original, mut restored) = (tempfile::tempdir().unwrap(), disk(1), disk(2));
            let file = directory.path().join("backup");
            let node = start(named("production"), &original).await.unwrap();
            settle().await;
            node.backup(&file).await.unwrap();
            node.shutdown().await;
            original.crash(0);
            for other in [named("staging"), Network::new()] {
                let error = start(other, &original).await.unwrap_err().to_string();
                assert!(error.contains("another name") && error.contains("`restore`"), "{error}");
            }
            start(named("production"), &original).await.unwrap();

            quorate_storage::backup::restore(&file, &mut restored).unwrap();
            start(named("staging"), &restored).await.unwrap().shutdown().await;
            assert_eq!(
                invalid_field(start(named("production"), &restored).await).as_deref(),
                Some("cluster")
            );
        }
    };
}

only_a_restore_changes_the_name!(
    a_store_keeps_its_name,
    Store,
    Config::single_node(1).keyspace(NAMES, Keyspace::LAST_WRITER)
);
only_a_restore_changes_the_name!(
    a_replica_keeps_its_name,
    Replica,
    single_leader::Config::new(1, [1]).founded_by(1)
);
only_a_restore_changes_the_name!(
    a_site_keeps_its_name,
    Site,
    multi_leader::Config::new(1).conflicts(multi_leader::Conflicts::LastWriter)
);

#[cfg(feature = "wal")]
#[tokio::test(start_paused = true)]
async fn a_cluster_adopts_a_name_with_its_hints_after_a_mistyped_one() {
    let (disks, directory) = ([1, 2].map(disk), tempfile::tempdir().unwrap());
    let start = |network: &Network| {
        let hints = quorate_quorum::hints::HintsOnDisk::open(directory.path()).unwrap();
        network.builder(&disks[0], config(1, &view(2))).hints(hints).start()
    };
    for store in Network::new().bootstrap(&disks, &view(2)).await {
        store.shutdown().await;
    }
    let network = Network::new();
    let one = start(&network).await.unwrap();
    let two = network.start(&disks[1], config(2, &view(2))).await;
    // A node takes last-writer-wins writes only once a peer has confirmed its clock.
    one.filled().await.unwrap();
    two.shutdown().await;
    write_keys(&one, Level::ONE).await;
    settle().await;
    one.shutdown().await;
    move_hints_to_log(&disks[0], directory.path());
    let one = start(&named("ordres")).await.unwrap();
    settle().await;
    one.shutdown().await;

    let network = named("orders");
    let one = start(&network).await.unwrap();
    assert_eq!(one.progress().hints_queued, KEYS);
    let two = network.start(&disks[1], config(2, &view(2))).await;
    settle().await;
    assert_eq!(one.progress().hints_delivered, KEYS as u64);
    assert_keys(&two).await;
    one.shutdown().await;
    assert_eq!(invalid_field(start(&Network::new()).await).as_deref(), Some("cluster"));
}

#[tokio::test(start_paused = true)]
async fn a_site_from_a_backup_before_the_name_rejoins_by_a_merge() {
    let (directory, mut disks) = (tempfile::tempdir().unwrap(), [1, 2].map(disk));
    let start = async |network: &Network, node: u64, disk: &SimulatedStorage| {
        let config =
            multi_leader::Config::new(node).conflicts(multi_leader::Conflicts::LastWriter).link(3 - node);
        Site::start(Arc::new(network.links.join(node.into())), disk.clone(), config).await.unwrap()
    };
    let (file, network) = (directory.path().join("backup"), Network::new());
    let (one, two) = (start(&network, 1, &disks[0]).await, start(&network, 2, &disks[1]).await);
    one.put("key", "old").await.unwrap();
    settle().await;
    one.backup(&file).await.unwrap();
    two.put("key", "new").await.unwrap();
    two.shutdown().await;
    disks[0] = disk(3);
    quorate_storage::backup::restore(&file, &mut disks[0]).unwrap();
    let network = named("orders");
    let (one, _two) = (start(&network, 1, &disks[0]).await, start(&network, 2, &disks[1]).await);
    one.merge_with(2).await.unwrap();
    settle().await;
    assert_eq!(one.get("key").await, Ok(Some("new".into())));
}
