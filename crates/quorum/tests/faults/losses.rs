//! `forsake` applies to the whole cluster and to one loss, and `filled` means that reads are safe.

use super::*;

/// Returns the stores with nodes 1 and 2 waiting. Only the volume of node 1 has the lock's new value.
async fn on_old_volumes(network: &Network, disks: &[SimulatedStorage; 3]) -> Vec<Store> {
    let mut stores = network.bootstrap(disks, &view(3)).await;
    set(&stores[0], "old").await;
    settle().await;
    let older = copy(&disks[1]);
    network.links.isolate(NodeId::new(3));
    set(&stores[0], "new").await;
    restart(network, &mut stores, [disk(11), disk(12)]).await;
    settle().await;
    restart(network, &mut stores, [disks[0].clone(), older]).await;
    stores
}

async fn restart(network: &Network, stores: &mut [Store], volumes: [SimulatedStorage; 2]) {
    tokio::join!(stores[0].shutdown(), stores[1].shutdown());
    network.links.heal_all();
    for (at, volume) in volumes.iter().enumerate() {
        stores[at] = network.start(volume, config(at as u64 + 1, &view(3))).await;
    }
}

async fn set(store: &Store, value: &'static str) {
    store.consensus(LOCKS).expect("configured").set("lock", value).await.expect("a quorum is up");
}

async fn assert_new(store: &Store) {
    assert_eq!(store.consensus(LOCKS).expect("configured").get("lock").await, Ok(Some("new".into())));
}

#[tokio::test(start_paused = true)]
async fn the_first_read_after_filled_sees_the_newest_volume() {
    for (caller, lost, waits) in [(1, 1, false), (1, 1, true), (0, 2, false), (2, 1, true)] {
        let network = Network::new();
        let stores = on_old_volumes(&network, &[1, 2, 3].map(disk)).await;
        if waits {
            settle().await;
        }
        stores[caller].forsake(NodeId::new(lost));
        stores[1].filled().await.unwrap();
        network.links.isolate(NodeId::new(1));
        assert_new(&stores[1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_forsaken_node_that_returns_is_merged_before_it_is_filled() {
    let network = Network::new();
    let stores = on_old_volumes(&network, &[1, 2, 3].map(disk)).await;
    settle().await;
    network.links.isolate(NodeId::new(1));
    stores[1].forsake(NodeId::new(1));
    stores[1].filled().await.unwrap();
    network.links.heal_all();
    stores[0].filled().await.unwrap();
    stores[0].shutdown().await;
    assert_new(&stores[2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_forsake_does_not_apply_to_a_later_loss() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let mut stores = on_old_volumes(&network, &disks).await;
    stores[1].forsake(NodeId::new(1));
    settle().await;
    stores[2].forsake(NodeId::new(1));
    assert!(stores.iter().all(|store| store.status().is_full));
    restart(&network, &mut stores, [disk(21), disk(22)]).await;
    settle().await;
    settle().await;
    assert_eq!(stores[1].status().lacks, [NodeId::new(1)]);
    assert!(!stores[0].status().is_full && !stores[1].status().is_full);
}

#[tokio::test(start_paused = true)]
async fn one_forsake_serves_all_waiting_nodes_of_one_change() {
    let (network, disks) = (Network::new(), [1, 2, 3, 4, 5].map(disk));
    let mut stores = network.bootstrap(&disks, &view(5)).await;
    write_keys(&stores[0], Level::ALL).await;
    stores.truncate(3);
    let aborted = view(5).joint(members(1..=3));
    stores[0].submit(aborted.clone()).await;
    [4, 5].into_iter().for_each(|dead| stores[0].forsake(NodeId::new(dead)));
    stores[0].submit(aborted.abort()).await;
    stores[0].viewed(aborted.abort().epoch).await;
    let joint = aborted.abort().joint(members(1..=3));
    stores[0].submit(joint.clone()).await;
    stores[0].submit(joint.complete()).await;
    settle().await;
    assert_eq!(stores[0].status().lacks, [4, 5].map(NodeId::new));
    [4, 5].into_iter().for_each(|dead| stores[0].forsake(NodeId::new(dead)));
    stores[2].viewed(joint.complete().epoch).await;
    assert_keys(&stores[2]).await;
}
