//! Each operator task is one call.

use quorate_core::Outcome;
use quorate_quorum::Seed;
use quorate_quorum::procedure::{MemberChange, Phase, ProcedureError};
use quorate_quorum::view::Zone;
use quorate_transport::memory::MemoryConfig;

use super::*;

async fn cluster(network: &Network, nodes: u64) -> (Vec<Store>, Vec<SimulatedStorage>) {
    let disks: Vec<_> = (1..=nodes).map(|node| disk(node.into())).collect();
    let stores = network.bootstrap(&disks, &view(nodes)).await;
    write_keys(&stores[0], Level::ALL).await;
    (stores, disks)
}

fn config_of_new(node: u64, view: &View) -> Config {
    Config { record_bytes_max: 1 << 16, value_bytes_max: 1 << 10, ..config(node, view) }
}

/// Starts a node that waits until an operator adds it.
async fn start_new(network: &Network, node: u64, view: &View) -> Store {
    network.start(&disk(node.into()), config_of_new(node, view)).await
}

/// Starts a node whose seed lists only the node `seed`.
async fn join(network: &Network, node: u64, disk: &SimulatedStorage, seed: u64) -> Result<Store, StartError> {
    let config = config_of_new(node, &View::new(3, members([node])));
    let store = network.builder(disk, config).seed(Seed::new(format!("memory:{seed}"), 3)).start().await?;
    super::formation::after_search(store).await
}

fn ids(view: &View) -> Vec<u64> {
    view.nodes().into_iter().map(NodeId::get).collect()
}

#[tokio::test(start_paused = true)]
async fn a_cluster_grows_from_a_seed_and_shrinks_to_its_last_node() {
    let mut addressed = MemoryConfig::default();
    addressed.require_addresses = true;
    let network =
        Network { links: MemoryNetwork::with_config(ClusterId::new(1), addressed), ..Network::new() };
    let (mut stores, mut disks) = cluster(&network, 1).await;
    for node in 2..=5 {
        disks.push(disk(node.into()));
        stores.push(join(&network, node, &disks[node as usize - 1], node - 1).await.unwrap());
        assert_eq!(ids(&stores.last().unwrap().add_node(node).await.unwrap().view), Vec::from_iter(1..=node));
    }
    for (node, store) in (1..5).zip(&stores) {
        assert_eq!(store.remove_node(node).await.unwrap().unreachable, []);
        assert_eq!(records(&disks[node as usize - 1]), 0);
        store.shutdown().await;
    }
    stores[4].shutdown().await;
    // A restart needs neither the seed nor a new configuration.
    let last = join(&network, 5, &disks[4], 1).await.unwrap();
    assert_keys(&last).await;
    assert!(matches!(last.remove_node(5).await, Err(ProcedureError::Invalid(_))));
}

#[tokio::test(start_paused = true)]
async fn calls_on_several_nodes_at_once_all_take_effect() {
    let network = Network::new();
    let (stores, _) = cluster(&network, 3).await;
    let new = [start_new(&network, 4, &view(3)).await, start_new(&network, 5, &view(3)).await];
    let results = tokio::join!(
        new[0].add_node(4),
        stores[0].add_node(5),
        stores[1].remove_node(3),
        stores[2].add_node(4)
    );
    assert!([results.0, results.1, results.2, results.3].iter().all(Result::is_ok));
    assert_eq!(ids(&stores[1].add_node(5).await.unwrap().view), [1, 2, 4, 5]);
    assert_keys(&new[1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_outlives_its_caller() {
    let network = Network::new();
    let (stores, _) = cluster(&network, 3).await;
    let new = start_new(&network, 4, &view(3)).await;
    tokio::select! {
        result = stores[0].replace_node(1, 4) => panic!("{result:?}"),
        () = stores[1].viewed(2) => assert_eq!(stores[0].progress().procedures.len(), 1),
    }
    stores[0].shutdown().await;
    new.filled().await.unwrap();
    assert_eq!(stores[2].replace_node(1, 4).await.unwrap().unreachable, [NodeId::new(1)]);
    assert_keys(&new).await;
}

#[tokio::test(start_paused = true)]
async fn the_replication_factor_goes_up_and_down() {
    let network = Network::new();
    let (stores, disks) = cluster(&network, 5).await;
    assert!(
        matches!(stores[0].set_replicas(15).await, Err(ProcedureError::Invalid(text)) if text.contains("body_max"))
    );
    assert!(matches!(stores[0].set_replicas(0).await, Err(ProcedureError::Invalid(_))));
    for replicas in [1, 3, 2] {
        assert_eq!(stores[0].set_replicas(replicas).await.unwrap().view.replicas, replicas);
        assert_keys(&stores[4]).await;
        settle().await;
        assert_eq!(disks.iter().map(records).sum::<usize>(), usize::from(replicas) * KEYS);
    }
    stores[4].shutdown().await;
    let replaced = network.start(&disk(15), config(5, &view(5))).await;
    assert_eq!(stores[0].replace_node(5, 5).await.unwrap().view, replaced.view());
    assert!(replaced.status().is_full);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_absent_or_misconfigured_is_named_and_changes_nothing() {
    let network = Network::new();
    let (stores, _) = cluster(&network, 1).await;
    let error = stores[0].add_node(9).await.unwrap_err();
    assert!(error.to_string().contains("Connecting, waiting for nodes 9; nothing was changed"), "{error}");
    assert_eq!(error.outcome(), Outcome::NotDone);
    let _wrong = network.start(&disk(2), Config::new(NodeId::new(2), view(1))).await;
    assert_eq!(
        stores[0].add_node(2).await,
        Err(ProcedureError::Mismatch { peer: NodeId::new(2), field: "keyspaces" })
    );
    assert_eq!(stores[0].view(), view(1));
    assert!(
        matches!(join(&network, 3, &disk(3), 8).await, Err(StartError::Formation(text)) if text.starts_with("memory:8 has not answered"))
    );
}

#[tokio::test(start_paused = true)]
async fn removing_a_joining_node_that_died_cancels_its_join() {
    let network = Network::new();
    let (stores, _) = cluster(&network, 3).await;
    let new = start_new(&network, 4, &view(3)).await;
    let cancel = async {
        network.links.isolate(NodeId::new(4));
        new.shutdown().await;
        settle().await;
        let progress = stores[0].progress().procedures.remove(0);
        assert_eq!((progress.phase, progress.waiting_for), (Phase::Transferring, vec![NodeId::new(4)]));
        stores[1].remove_node(4).await.unwrap()
    };
    let (added, removed) = tokio::join!(stores[0].add_node(4), async {
        stores[0].viewed(2).await;
        cancel.await
    });
    assert_eq!((added, ids(&removed.view)), (Err(ProcedureError::Superseded), vec![1, 2, 3]));
}

#[tokio::test(start_paused = true)]
async fn a_dead_majority_is_removed_only_if_it_is_given_up() {
    let network = Network::new();
    let (mut stores, _) = cluster(&network, 3).await;
    let survivor = stores.pop().unwrap();
    drop(stores);
    let error = survivor.change_members(MemberChange::new().remove_node(1).remove_node(2)).await.unwrap_err();
    assert!(error.to_string().contains("Agreeing, waiting for nodes 1, 2"), "{error}");
    let lost = MemberChange::new().remove_lost_node(1).remove_lost_node(2);
    assert_eq!(survivor.change_members(lost).await.unwrap().unreachable, [1, 2].map(NodeId::new));
    assert_keys(&survivor).await;
}

#[tokio::test(start_paused = true)]
async fn a_repair_brings_each_write_to_all_its_replicas() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let mut stores = Vec::new();
    for (node, disk) in (1..).zip(&disks) {
        let (anti_entropy, hand_off) = (None, quorate_quorum::config::HandOff::Never);
        stores.push(
            network
                .start(disk, Config { start: Start::Found, anti_entropy, hand_off, ..config(node, &view(3)) })
                .await,
        );
    }
    settle().await;
    network.links.isolate(NodeId::new(3));
    write_keys(&stores[2], Level::ONE).await;
    assert!(
        matches!(stores[0].repair().await, Err(ProcedureError::Stalled { waiting_for, .. }) if waiting_for == [NodeId::new(3)])
    );
    network.links.heal_all();
    assert_eq!(disks.each_ref().map(records), [0, 0, KEYS]);
    stores[0].repair().await.unwrap();
    assert_eq!(disks.each_ref().map(records), [KEYS; 3]);
}

#[tokio::test(start_paused = true)]
async fn members_that_move_find_each_other_through_a_late_seed() {
    let mut addressed = MemoryConfig::default();
    addressed.require_addresses = true;
    let links = MemoryNetwork::with_config(ClusterId::new(1), addressed);
    let disks = [1, 2, 3].map(disk);
    let start = async |node: u64, place: &str| {
        let transport = Arc::new(links.join_at(NodeId::new(node), &format!("{place}-{node}")));
        let config = Config::single_node(node).keyspace(LOCKS, Keyspace::CONSENSUS);
        let mut builder = Store::builder(transport, disks[node as usize - 1].clone(), config);
        if node > 1 {
            builder = builder.seed(Seed::new(format!("memory:{place}-1"), 3));
        }
        builder.start().await.unwrap()
    };
    let stores = [start(1, "old").await, start(2, "old").await, start(3, "old").await];
    stores[0].change_members(MemberChange::new().add_node(2).add_node(3)).await.unwrap();
    for store in stores {
        store.shutdown().await;
    }
    (1..=3).for_each(|node| links.crash(NodeId::new(node)));
    let moved = [start(2, "new").await, start(3, "new").await];
    tokio::time::sleep(Duration::from_secs(60)).await;
    let seed = start(1, "new").await;
    settle().await;
    settle().await;
    seed.shutdown().await;
    moved[0].consensus(LOCKS).unwrap().set("lock", "held").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_seed_of_another_cluster_is_reported() {
    let network = Network::new();
    let _cluster = cluster(&network, 1).await;
    let own = disk(2);
    let alone =
        network.start(&own, Config { start: Start::Found, ..config(2, &View::new(3, members([2]))) }).await;
    alone.filled().await.unwrap();
    alone.shutdown().await;
    let restarted = join(&network, 2, &own, 1).await.unwrap();
    settle().await;
    assert_eq!(restarted.progress().mismatches, [(NodeId::new(1), "cluster")]);
}

fn zoned(node: u64) -> Member {
    Member { zone: Zone::new((node % 2 + 1) as _), ..Member::new(node.into()) }
}

#[tokio::test(start_paused = true)]
async fn a_node_id_alone_changes_no_zone() {
    let (network, first) = (Network::new(), View::new(3, (1..=4).map(zoned)));
    let stores = network.bootstrap(&[1, 2, 3, 4].map(disk), &first).await;
    assert_eq!(stores[0].replace_node(3, 3).await.unwrap().view, first);
    let _new = start_new(&network, 5, &first).await;
    assert!(matches!(stores[0].replace_node(3, 5).await, Err(ProcedureError::Invalid(_))));
    stores[0].add_node(zoned(5)).await.unwrap();
    assert_eq!(stores[1].add_node(5).await.unwrap().view.members, Vec::from_iter((1..=5).map(zoned)));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_disk_waits_for_the_local_quorum_writes_of_its_zone() {
    let (network, first) = (Network::new(), View::new(6, (1..=6).map(zoned)));
    let start = async |node: u64, store, start| {
        let config =
            Config { start, record_bytes_max: 1 << 16, value_bytes_max: 1 << 10, ..config(node, &first) };
        network.start(&disk(store), config).await
    };
    let mut stores = Vec::new();
    for node in 1..=6 {
        stores.push(start(node, node.into(), Start::Found).await);
    }
    settle().await;
    network.links.isolate(NodeId::new(1));
    stores[2].shutdown().await;
    let replaced = start(3, 13, Start::Join).await;
    settle().await;
    assert_eq!((replaced.status().is_full, replaced.status().lacks), (false, vec![NodeId::new(1)]));
    replaced.forsake(NodeId::new(1));
    replaced.filled().await.unwrap();
    // Node 1 is in the other zone of this one.
    stores[1].shutdown().await;
    tokio::time::timeout(GRACE, start(2, 12, Start::Join).await.filled()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_new_node_adds_another_new_node() {
    let mut addressed = MemoryConfig::default();
    addressed.require_addresses = true;
    let network =
        Network { links: MemoryNetwork::with_config(ClusterId::new(1), addressed), ..Network::new() };
    let _first = cluster(&network, 1).await;
    let two = join(&network, 2, &disk(2), 1).await.unwrap();
    settle().await;
    let _three = join(&network, 3, &disk(3), 1).await.unwrap();
    let completed = two.change_members(MemberChange::new().add_node(2).add_node(3)).await.unwrap();
    assert_eq!(ids(&completed.view), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn removing_a_node_that_never_was_a_member_lists_the_members() {
    let network = Network::new();
    let (stores, _) = cluster(&network, 3).await;
    for change in [MemberChange::new().remove_node(9), MemberChange::new().remove_node(3).remove_lost_node(9)]
    {
        let error = stores[0].change_members(change).await.unwrap_err();
        assert!(
            error.to_string().ends_with("node 9 is not a member, and never was; the members are 1, 2, 3")
        );
        assert_eq!(error.outcome(), Outcome::NotDone);
    }
    assert_eq!(stores[0].view(), view(3));

    // A removal can still be repeated, also on a node that has joined since.
    stores[0].remove_node(3).await.unwrap();
    stores[2].shutdown().await;
    let new = join(&network, 4, &disk(4), 1).await.unwrap();
    new.add_node(4).await.unwrap();
    for store in [&stores[1], &new] {
        assert_eq!(ids(&store.remove_node(3).await.unwrap().view), [1, 2, 4]);
    }
}

#[tokio::test(start_paused = true)]
async fn adding_a_node_that_goes_silent_fails_and_leaves_no_change_open() {
    let network = Network::new();
    let (stores, _) = cluster(&network, 3).await;
    let _new = start_new(&network, 4, &view(3)).await;
    let silence = async {
        stores[0].viewed(2).await;
        network.links.isolate(NodeId::new(4));
    };
    let (added, ()) = tokio::join!(stores[0].add_node(4), silence);
    assert_eq!(added, Err(ProcedureError::Superseded));
    assert_eq!(ids(&stores[0].view()), [1, 2, 3]);
}
