//! Processes with one configuration and one seed.

use quorate_quorum::procedure::MemberChange;
use quorate_quorum::view::Zone;
use quorate_quorum::{Handle, Seed};
use quorate_storage::backup::restore;
use quorate_transport::memory::MemoryConfig;
use tokio::time::{sleep, timeout};

use super::*;

const NAME: &str = "memory:users";

/// A network that delivers only to known addresses, and whose seed lists the nodes at these places.
fn network(places: &[&str]) -> Network {
    let mut addressed = MemoryConfig::default();
    addressed.require_addresses = true;
    let network =
        Network { links: MemoryNetwork::with_config(ClusterId::new(1), addressed), ..Network::new() };
    list(&network, places);
    network
}

fn list(network: &Network, places: &[&str]) {
    network.links.set_seed(NAME, places.iter().map(|place| format!("memory:{place}")));
}

/// The seed of a cluster that forms without `init`.
fn seed_of(size: usize) -> Seed {
    Seed::new(NAME, size).with_may_bootstrap(true)
}

async fn start_with(
    network: &Network,
    member: impl Into<Member>,
    place: &str,
    disk: &SimulatedStorage,
    seed: Seed,
) -> Result<Store, StartError> {
    let config =
        Config::for_node(member).keyspace(NAMES, Keyspace::LAST_WRITER).keyspace(LOCKS, Keyspace::CONSENSUS);
    let transport = Arc::new(network.links.join_at(config.node, place));
    let store = Store::builder(transport, disk.clone(), config).wall(network.wall).seed(seed).start().await?;
    after_search(store).await
}

/// Waits until the node has found its cluster. After the seed's timeout, it stops the node.
pub(super) async fn after_search(store: Store) -> Result<Store, StartError> {
    tokio::select! {
        biased;
        found = store.found_cluster() => found.expect("the search does not fail"),
        Err(why) = store.ready() => {
            store.shutdown().await;
            return Err(StartError::Formation(why.to_string()));
        }
    }
    Ok(store)
}

async fn start(network: &Network, node: u64, place: &str, disk: &SimulatedStorage) -> Store {
    let store = start_with(network, node, place, disk, seed_of(3)).await.expect("the node starts");
    timeout(GRACE, store.ready()).await.expect("it becomes a member").expect("the node starts");
    store
}

async fn stop(network: &Network, store: &Store) {
    store.shutdown().await;
    network.links.crash(store.status().node);
}

async fn cluster() -> (Network, [Store; 3], [SimulatedStorage; 3]) {
    let (network, disks) = (network(&["a", "b", "c"]), [1, 2, 3].map(disk));
    let stores: [Store; 3] = tokio::join!(
        start(&network, 1, "a", &disks[0]),
        start(&network, 2, "b", &disks[1]),
        start(&network, 3, "c", &disks[2])
    )
    .into();
    write_keys(&stores[0], Level::ALL).await;
    stores[0].consensus(LOCKS).expect("all are up").set("lock", "held").await.expect("all are up");
    (network, stores, disks)
}

async fn assert_data(store: &Store) {
    assert_keys(store).await;
    assert_eq!(store.consensus(LOCKS).expect("configured").get("lock").await, Ok(Some("held".into())));
}

fn reason(started: Result<Store, StartError>) -> String {
    match started {
        Err(StartError::Formation(reason)) => reason,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn processes_form_one_cluster_in_whichever_order_they_start() {
    for seed in 0..20 {
        let (network, mut rng) = (network(&["1", "2", "3", "4"]), quorate_core::Rng::from_seed(seed));
        let delays = [(); 4].map(|()| rng.duration(Duration::ZERO..Duration::from_secs(4)));
        let member = |node: u64| Member { zone: Zone::new(node as u32 % 2), ..Member::from(node) };
        let start = async |node: u64| {
            sleep(delays[node as usize - 1]).await;
            let (place, disk) = (node.to_string(), disk(node.into()));
            let store = start_with(&network, member(node), &place, &disk, seed_of(3)).await.unwrap();
            timeout(GRACE, store.filled()).await.unwrap_or_else(|_| panic!("seed {seed}")).unwrap();
            store
        };
        let stores: [Store; 4] = tokio::join!(start(1), start(2), start(3), start(4)).into();
        for store in &stores {
            assert_eq!(
                (store.view(), store.health()),
                (View::new(3, (1..=4).map(member)), Ok(())),
                "seed {seed}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_returns_without_the_other_nodes_and_its_calls_wait_for_them() {
    let network = network(&["a", "b", "c"]);
    let start = async |node: u64, place: &str| {
        let config = Config::for_node(node).keyspace(NAMES, Keyspace::LAST_WRITER);
        let transport = Arc::new(network.links.join_at(config.node, place));
        let builder = Store::builder(transport, disk(node.into()), config).wall(network.wall);
        timeout(Duration::from_secs(1), builder.seed(seed_of(3)).start()).await.unwrap().unwrap()
    };
    let first = start(1, "a").await;
    assert!(first.health().is_err());
    assert_eq!(
        names(&first).put("name", "early").await.unwrap_err(),
        quorate_quorum::error::StoreError::NoCluster
    );
    let _others = (start(2, "b").await, start(3, "c").await);
    names(&first).put("name", "ada").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_that_finds_no_cluster_in_time_says_why_and_keeps_searching() {
    let network = network(&["a", "b", "c"]);
    let transport = Arc::new(network.links.join_at(NodeId::new(1), "a"));
    let config =
        Config::for_node(1).keyspace(NAMES, Keyspace::LAST_WRITER).keyspace(LOCKS, Keyspace::CONSENSUS);
    let builder = Store::builder(transport, disk(1), config).wall(network.wall);
    let alone = builder.seed(seed_of(3)).start().await.unwrap();
    let why = alone.ready().await.unwrap_err();
    assert!(!why.is_stopped() && why.to_string().contains("memory:b has not answered"), "{why}");
    let disks = [2, 3].map(disk);
    let _others = tokio::join!(start(&network, 2, "b", &disks[0]), start(&network, 3, "c", &disks[1]));
    alone.found_cluster().await.unwrap();
    alone.ready().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn later_processes_add_themselves() {
    let (network, _stores, _) = cluster().await;
    list(&network, &["a", "b", "c", "d", "e"]);
    let disks = [4, 5].map(disk);
    let (four, five) = tokio::join!(start(&network, 4, "d", &disks[0]), start(&network, 5, "e", &disks[1]));
    settle().await;
    assert_eq!(four.view().members, Vec::from_iter(members(1..=5)));
    assert_data(&five).await;
}

#[tokio::test(start_paused = true)]
async fn the_first_node_can_move_and_then_replace_another_in_a_quorum() {
    let (network, stores, disks) = cluster().await;
    stop(&network, &stores[0]).await;
    let moved = start(&network, 1, "moved", &disks[0]).await;
    settle().await;
    stop(&network, &stores[1]).await;
    for store in [&moved, &stores[2]] {
        write_keys(store, Level::QUORUM).await;
    }
}

#[tokio::test(start_paused = true)]
async fn all_nodes_can_move_before_the_name_does() {
    let (network, stores, disks) = cluster().await;
    for store in &stores {
        stop(&network, store).await;
    }
    let moved = [
        start(&network, 1, "x", &disks[0]).await,
        start(&network, 2, "y", &disks[1]).await,
        start(&network, 3, "z", &disks[2]).await,
    ];
    sleep(GRACE).await;
    list(&network, &["x", "y", "z"]);
    sleep(Duration::from_secs(40)).await;
    write_keys(&moved[0], Level::ALL).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_new_disk_joins_or_does_not_start() {
    let (network, stores, disks) = cluster().await;
    for store in &stores {
        stop(&network, store).await;
    }
    let alone = start_with(&network, 1, "a", &disk(11), seed_of(1)).await;
    assert!(reason(alone).starts_with("memory:b has not answered and may hold data"));
    let _others = (start(&network, 2, "b", &disks[1]).await, start(&network, 3, "c", &disks[2]).await);
    assert_data(&start(&network, 1, "a", &disk(12)).await).await;
}

#[tokio::test(start_paused = true)]
async fn an_empty_node_joins_the_members_that_contact_it_although_the_seed_lacks_them() {
    let (network, stores, _) = cluster().await;
    stop(&network, &stores[0]).await;
    let emptied = start_with(&network, 1, "a", &disk(11), Seed::new("memory:a", 1).with_may_bootstrap(true))
        .await
        .unwrap();
    emptied.filled().await.unwrap();
    assert_data(&emptied).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_bootstraps_again_without_a_seed_stops_serving_when_its_cluster_reaches_it() {
    let network = Network::new();
    let stores = network.bootstrap(&[1, 2, 3].map(disk), &view(3)).await;
    stores[0].consensus(LOCKS).unwrap().set("lock", "held").await.unwrap();
    stores[0].shutdown().await;
    let emptied = network.start(&disk(11), Config { start: Start::Found, ..config(1, &view(1)) }).await;
    write_keys(&stores[1], Level::QUORUM).await;
    settle().await;
    assert!(emptied.health().unwrap_err().to_string().contains("a running cluster lists its ID"));
    assert_eq!(mismatch(emptied.consensus(LOCKS).unwrap().get("lock").await), Some("cluster"));
    drop(stores);
    settle().await;
    assert_eq!(emptied.health(), Ok(()), "the other cluster has stopped");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_bootstraps_again_serves_nothing_while_its_only_contact_gets_a_new_disk() {
    let network = Network::new();
    let [one, two, three] = [1, 2, 3].map(NodeId::new);
    let stores = network.bootstrap(&[1, 2, 3].map(disk), &view(3)).await;
    stores[0].shutdown().await;
    let emptied = network.start(&disk(11), Config { start: Start::Found, ..config(1, &view(1)) }).await;
    write_keys(&stores[1], Level::QUORUM).await;
    network.links.cut(one, three);
    write_keys(&stores[1], Level::QUORUM).await;
    settle().await;

    stores[1].shutdown().await;
    network.links.cut(two, three);
    let _replaced = network.start(&disk(12), config(2, &view(3))).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(mismatch(names(&emptied).put("name", "lost").await), Some("cluster"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_removed_while_off_says_what_to_do() {
    let (network, stores, disks) = cluster().await;
    stop(&network, &stores[2]).await;
    stores[0].remove_node(3).await.unwrap();
    names(&stores[0]).put("late", "write").await.unwrap();
    let returned = start_with(&network, 3, "c", &disks[2], seed_of(3)).await.unwrap();
    sleep(GRACE).await;
    assert!(returned.ready().await.unwrap_err().to_string().contains("call `add_node` for it"));
    assert_eq!(stores[0].view().members.len(), 2);
    returned.add_node(3).await.unwrap();
    assert_eq!((returned.health(), records(&disks[2])), (Ok(()), KEYS + 1));
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_join_was_cancelled_does_not_add_itself_again() {
    let (network, stores, _) = cluster().await;
    list(&network, &["a", "b", "c", "d"]);
    let own = disk(4);
    let joining = start_with(&network, 4, "d", &own, seed_of(3)).await.unwrap();
    joining.viewed(2).await;
    stores[0].remove_node(4).await.unwrap();
    settle().await;
    stop(&network, &joining).await;
    let restarted = start_with(&network, 4, "d", &own, seed_of(3)).await.unwrap();
    assert!(restarted.ready().await.is_err());
    sleep(GRACE).await;
    assert_eq!(stores[0].view().nodes().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_node_waits_to_join_across_restarts_and_is_told_if_its_settings_differ() {
    let (network, stores, disks) = cluster().await;
    let transport = Arc::new(network.links.join_at(NodeId::new(5), "e"));
    let wrong =
        Store::builder(transport, disk(5), Config::for_node(5)).seed(seed_of(3)).start().await.unwrap();
    assert!(wrong.ready().await.unwrap_err().to_string().contains("its settings differ"));
    stop(&network, &stores[2]).await;
    let own = disk(4);
    let waiting = start_with(&network, 4, "d", &own, seed_of(3)).await.unwrap();
    assert!(timeout(GRACE, waiting.ready()).await.is_err());
    stop(&network, &waiting).await;
    let (_third, joined) = tokio::join!(start(&network, 3, "c", &disks[2]), start(&network, 4, "d", &own));
    assert_data(&joined).await;
}

#[tokio::test(start_paused = true)]
async fn a_start_that_cannot_form_a_cluster_gives_the_reason() {
    let off = Seed::new(NAME, 2);
    for (mut first, second, expected) in [
        (seed_of(3), seed_of(3), "found 2 of the 3 processes"),
        (seed_of(2), seed_of(1), "node 2 expects a cluster of 1"),
        (off, seed_of(2), "`quorate-admin init`"),
        (Seed::new("memory:b", 2).with_may_bootstrap(true), seed_of(2), "does not list this process"),
    ] {
        first.timeout = second.timeout / 2;
        let (network, disks) = (network(&["a", "b"]), [1, 2].map(disk));
        let (one, two) = tokio::join!(
            start_with(&network, 1, "a", &disks[0], first),
            start_with(&network, 2, "b", &disks[1], second)
        );
        let reason = reason(one);
        assert!(reason.contains(expected) && two.is_err(), "{reason}");
        assert!(disks.iter().all(|disk| disk.recover().unwrap().states.is_empty()));
    }
    let started =
        start_with(&network(&[]), 1, "a", &disk(1), Seed::new(" ", 3).with_may_bootstrap(true)).await;
    assert_eq!(invalid_field(started).as_deref(), Some("seed.addresses"));
}

#[tokio::test(start_paused = true)]
async fn backups_restore_with_the_usual_seed_and_a_node_without_one_catches_up() {
    let (old, stores, _) = cluster().await;
    let (directory, mut disks) = (tempfile::tempdir().unwrap(), [11, 12, 13].map(disk));
    for at in 0..2 {
        let path = directory.path().join(at.to_string());
        stores[at].backup(&path).await.unwrap();
        restore(&path, &mut disks[at]).unwrap();
    }
    let network = Network { wall: old.wall, ..network(&["x", "y", "z"]) };
    let restored = tokio::join!(
        start(&network, 1, "x", &disks[0]),
        start(&network, 2, "y", &disks[1]),
        start(&network, 3, "z", &disks[2])
    );
    assert_eq!(records(&disks[2]), KEYS);
    assert_data(&restored.2).await;
}

/// Starts node 4, and stops it as soon as a view lists it.
async fn abandon_join(network: &Network, member: &Store, own: &SimulatedStorage) {
    let joining = start_with(network, 4, "d", own, seed_of(3)).await.expect("the node starts");
    joining.viewed(2).await;
    stop(network, &joining).await;
    settle().await;
    assert!(member.view().next.is_some(), "a restart of the node would still be in time");
}

#[tokio::test(start_paused = true)]
async fn the_members_abort_a_join_whose_node_stays_silent() {
    let (network, stores, disks) = cluster().await;
    abandon_join(&network, &stores[1], &disk(4)).await;
    stop(&network, &stores[0]).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(stores[1].view().next, None);
    write_keys(&stores[1], Level::QUORUM).await;

    let _first = start(&network, 1, "a", &disks[0]).await;
    let five = start(&network, 5, "e", &disk(5)).await;
    assert_eq!(five.view().members, Vec::from_iter(members([1, 2, 3, 5])));
    assert_data(&five).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_join_was_aborted_while_it_was_off_adds_itself_again() {
    let (network, stores, _) = cluster().await;
    let own = disk(4);
    abandon_join(&network, &stores[0], &own).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(stores[0].view().nodes().len(), 3);
    let returned = start(&network, 4, "d", &own).await;
    assert_eq!(returned.view().members, Vec::from_iter(members(1..=4)));
    assert_data(&returned).await;
}

#[tokio::test(start_paused = true)]
async fn seed_nodes_that_are_removed_and_start_empty_form_no_second_store() {
    for new_ids in [[1, 2, 3], [7, 8, 9]] {
        let (network, stores, _) = cluster().await;
        let mut others = Vec::new();
        for (node, place) in [(4, "d"), (5, "e"), (6, "f")] {
            others.push(start(&network, node, place, &disk(node.into())).await);
        }
        let seed_nodes = MemberChange::new().remove_node(1).remove_node(2).remove_node(3);
        others[0].change_members(seed_nodes).await.unwrap();
        for store in &stores {
            stop(&network, store).await;
        }
        // By now, a node that the seed lists would search it only twice a minute.
        sleep(Duration::from_secs(35)).await;
        let disks = [11, 12, 13].map(disk);
        let emptied = tokio::join!(
            start(&network, new_ids[0], "a", &disks[0]),
            start(&network, new_ids[1], "b", &disks[1]),
            start(&network, new_ids[2], "c", &disks[2])
        );
        assert_data(&emptied.0).await;
        assert_eq!(others[0].view().nodes().len(), 6);
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_with_a_setting_of_raft_is_refused() {
    let seeds = [
        (seed_of(1).with_zone("eu-1a"), "seed.zone"),
        (seed_of(1).with_leader_priority(1), "seed.leader_priority"),
        (seed_of(1).with_autopilot(Default::default()), "seed.autopilot"),
    ];
    for (seed, field) in seeds {
        let started = start_with(&network(&["a"]), 1, "a", &disk(1), seed).await;
        assert_eq!(invalid_field(started).as_deref(), Some(field));
    }
}
