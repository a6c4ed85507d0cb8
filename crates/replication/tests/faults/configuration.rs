//! Nodes whose configurations disagree.

use quorate_replication::{Error, Key, StoreError};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_change_waits_until_the_new_nodes_are_configured_like_the_old() {
    type Mistake = fn(&mut Config);
    let mistakes: [(&str, Mistake); 4] = [
        ("keyspaces", |config| config.keyspaces.retain(|id, _| *id != NAMES)),
        ("keyspaces", |config| config.keyspaces.extend([(NAMES, Keyspace::CAUSAL)])),
        ("keyspaces", |config| config.keyspaces.extend([(KeyspaceId::new(0), Keyspace::CAUSAL)])),
        ("strategy", |config| {
            config.strategy = Box::new(|_: &Key, all: &[Member], count: usize, owners: &mut Vec<NodeId>| {
                owners.extend(all.iter().take(count).map(|member| member.node));
            });
        }),
    ];
    // More keyspaces than are checked at once.
    let config = |node, view: &View| {
        (2..70).fold(config(node, view), |config, id| config.keyspace(KeyspaceId::new(id), Keyspace::CAUSAL))
    };
    for (field, mistake) in mistakes {
        let (network, disks) = (Network::new(), [1, 2, 3, 4, 5, 6, 7].map(disk));
        let mut stores = Vec::new();
        for (node, disk) in (1..=3).zip(&disks) {
            stores.push(network.start(disk, Config { start: Start::Found, ..config(node, &view(3)) }).await);
        }
        write_keys(&stores[0], Level::ALL).await;
        settle().await;
        let joint = view(3).joint(members(4..=7));
        for (node, disk) in (4..).zip(&disks[3..]) {
            let mut config = config(node, &joint);
            mistake(&mut config);
            stores.push(network.start(disk, config).await);
        }
        stores[0].change(joint.clone()).await.unwrap();
        stores[0].change(joint.complete()).await.unwrap();
        settle().await;
        assert_eq!((records(&disks[0]), stores[0].view()), (KEYS, joint.clone()), "{field}");
        assert!(network.has_refused(field), "{field}");
        for at in 3..7 {
            stores[at].shutdown().await;
            stores[at] = network.start(&disks[at], config(at as u64 + 1, &joint)).await;
        }
        settle().await;
        assert_eq!(stores[0].view(), joint.complete());
        assert_keys(&stores[6]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_added_by_editing_the_initial_view_serves_nothing() {
    for start in [Start::Join, Start::Found] {
        let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
        let stores = network.bootstrap(&disks, &view(3)).await;
        write_keys(&stores[0], Level::ALL).await;
        let added = network.start(&disk(4), Config { start, ..config(4, &view(4)) }).await;
        settle().await;
        assert!(!added.status().is_full);
        assert!(names(&added).put("key", "value").await.is_err());
        assert!(network.has_refused("Config::view"));
        assert_keys(&stores[0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_view_that_contradicts_the_current_one_is_an_error() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    stores[2].shutdown().await;
    for edited in [view(4), View { replicas: 2, ..view(3) }] {
        assert_eq!(invalid_field(network.try_start(&disks[2], config(3, &edited)).await), Some("view"));
    }
    for _ in 0..2 {
        stores[0].change(view(3).joint(members(1..=4))).await.unwrap();
    }
    let rival = stores[0].change(view(3).joint(members(1..=5))).await;
    assert!(matches!(rival, Err(StoreError::Failed(Error::Invalid { field: "view", .. }))), "{rival:?}");
}
