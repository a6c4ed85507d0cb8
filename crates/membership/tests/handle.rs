//! `Membership` over the in-memory network, on Tokio's paused clock.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use quorate_membership::swim::Packet;
use quorate_membership::{
    Config, Error, Event, Handle, Liveness, METADATA_MAX, Membership, NodeId, Outcome, PROTOCOL, SeedError,
};
use quorate_transport::memory::MemoryConfig;
use quorate_transport::{CallError, ClusterId, MemoryNetwork, Message, StatusCode, Transport};
use tokio::time::{sleep, timeout};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn network() -> MemoryNetwork {
    let mut config = MemoryConfig::default();
    config.require_addresses = true;
    MemoryNetwork::with_config(ClusterId::new(1), config)
}

pub(crate) fn seeded() -> Config {
    Config::default().with_seeds(["memory:1"])
}

pub(crate) fn start(network: &MemoryNetwork, id: u64, config: Config) -> Membership {
    Membership::start(Arc::new(network.join(id.into())), config).expect("the config is valid")
}

pub(crate) async fn cluster(network: &MemoryNetwork, size: u64) -> Vec<Membership> {
    let nodes: Vec<_> = (1..=size).map(|id| start(network, id, seeded())).collect();
    converge(&nodes, 10 * SECOND).await;
    nodes
}

/// Waits until each node sees exactly these nodes, as they see themselves.
pub(crate) async fn converge(nodes: &[Membership], within: Duration) {
    let own = |node: &Membership| node.members().member(node.id()).cloned().expect("a node lists itself");
    let agree = || nodes.iter().all(|node| node.members().into_iter().eq(nodes.iter().map(own)));
    let wait = async {
        while !agree() {
            sleep(SECOND / 10).await;
        }
    };
    let views = || nodes.iter().map(Membership::members).collect::<Vec<_>>();
    assert!(timeout(within, wait).await.is_ok(), "no agreement: {:#?}", views());
}

#[tokio::test(start_paused = true)]
async fn members_become_reachable_for_other_protocols() {
    let network = network();
    let _nodes = cluster(&network, 5).await;
    let transport = Arc::new(network.join(6.into()));
    let node = Membership::start(transport.clone(), seeded()).unwrap();
    node.joined(SECOND).await.unwrap();
    for peer in 1..=5 {
        transport.try_send(peer.into(), Message::new(quorate_transport::ProtocolId::USER, "hi")).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn crashed_member_is_suspected_then_dropped_and_returns_at_a_new_address() {
    let network = network();
    let mut nodes = cluster(&network, 5).await;
    let (mut events, five) = (nodes[0].events(), NodeId::new(5));
    network.crash(five);
    nodes.pop();
    assert!(matches!(events.next().await, Some(Event::Suspected(member)) if member.id() == five));
    assert!(nodes[0].is_suspected(five) && nodes[0].members().member(five).is_some());
    assert_eq!(Vec::from_iter(nodes[0].status().suspects()), [five]);
    assert!(matches!(events.next().await, Some(Event::Failed(member)) if member.id() == five));
    assert!(nodes[0].is_suspected(five) && nodes[0].members().member(five).is_none());
    converge(&nodes, 2 * SECOND).await;

    nodes.push(Membership::start(Arc::new(network.join_at(five, "moved")), seeded()).unwrap());
    converge(&nodes, 2 * SECOND).await;
    assert!(matches!(events.next().await, Some(Event::Joined(member)) if member.address() == "memory:moved"));
    assert!(!nodes[0].is_suspected(five));
}

#[tokio::test(start_paused = true)]
async fn quick_restart_at_a_new_address_is_one_update() {
    let network = network();
    let mut nodes = cluster(&network, 4).await;
    let mut events = nodes[0].events();
    for name in ["a", "b", "c", "d", "e", "f"] {
        nodes[3] = Membership::start(Arc::new(network.join_at(4.into(), name)), seeded()).unwrap();
        converge(&nodes, SECOND).await;
        assert!(
            matches!(events.next().await, Some(Event::Updated(member)) if member.address().ends_with(name))
        );
    }
    sleep(60 * SECOND).await;
    assert_eq!(events.next().now_or_never(), None);
}

#[tokio::test(start_paused = true)]
async fn restarted_seed_is_found_before_it_fails() {
    let network = network();
    let mut nodes = cluster(&network, 5).await;
    sleep(300 * SECOND).await;
    let events = nodes[1].events();
    nodes[0] = start(&network, 1, Config::default());
    converge(&nodes, 5 * SECOND).await;
    let events: Vec<_> = events.take_until(sleep(60 * SECOND)).collect().await;
    assert!(matches!(events[..], [Event::Updated(_)]), "{events:?}");
}

#[tokio::test(start_paused = true)]
async fn seed_that_is_replaced_under_a_new_id_is_found() {
    let network = network();
    let mut nodes = cluster(&network, 2).await;
    network.crash(1.into());
    drop(nodes.remove(0));
    converge(&nodes, 20 * SECOND).await;
    nodes.push(Membership::start(Arc::new(network.join_at(3.into(), "1")), seeded()).unwrap());
    converge(&nodes, 5 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn indirect_probes_cover_a_broken_link() {
    let network = network();
    let nodes = cluster(&network, 4).await;
    let mut events = nodes[0].events();
    network.cut(1.into(), 2.into());
    sleep(120 * SECOND).await;
    assert_eq!(events.next().now_or_never(), None);
}

#[tokio::test(start_paused = true)]
async fn suspect_refutes() {
    let network = network();
    let nodes = cluster(&network, 4).await;
    let mut events = nodes[0].events();
    network.isolate(4.into());
    assert!(matches!(events.next().await, Some(Event::Suspected(member)) if member.id().get() == 4));
    network.heal_all();
    let events: Vec<_> = events.take_until(sleep(60 * SECOND)).collect().await;
    assert!(events.iter().any(|event| matches!(event, Event::Recovered(member) if member.id().get() == 4)));
    assert!(!events.iter().any(|event| matches!(event, Event::Failed(_))), "{events:?}");
    assert!(!nodes[0].is_suspected(4.into()));
}

#[tokio::test(start_paused = true)]
async fn partition_heals_without_removing_a_neighbour() {
    let network = network();
    let nodes = cluster(&network, 8).await;
    (1..=4).for_each(|a| (5..=8).for_each(|b| network.cut(a.into(), b.into())));
    converge(&nodes[..4], 120 * SECOND).await;
    converge(&nodes[4..], 120 * SECOND).await;
    let events = nodes[0].events();
    network.heal_all();
    converge(&nodes, 40 * SECOND).await;
    let events: Vec<_> = events.take_until(sleep(60 * SECOND)).collect().await;
    assert!(!events.iter().any(|event| matches!(event, Event::Failed(_))), "{events:?}");
}

#[tokio::test(start_paused = true)]
async fn partition_that_outlasts_the_tombstones_heals_through_the_seed() {
    let network = network();
    let mut config = seeded();
    config.tombstone_retention = 60 * SECOND;
    let nodes: Vec<_> = (1..=4).map(|id| start(&network, id, config.clone())).collect();
    converge(&nodes, 10 * SECOND).await;
    (1..=2).for_each(|a| (3..=4).for_each(|b| network.cut(a.into(), b.into())));
    sleep(400 * SECOND).await;
    assert!(nodes[0].members().len() == 2 && !nodes[0].is_suspected(3.into()), "node 3 is forgotten");
    network.heal_all();
    converge(&nodes, 40 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn leave_and_drop_are_announced() {
    let network = network();
    let mut nodes = cluster(&network, 4).await;
    let (mut events, mut own) = (nodes[0].events(), nodes[3].watch());
    nodes[3].leave().await.unwrap();
    assert!(matches!(nodes[3].set_metadata("late"), Err(Error::NotQueued(_))));
    assert!(own.next().await.is_some() && own.next().await.is_none());
    assert_eq!(nodes[3].events().next().await, None);
    nodes.truncate(2);
    for id in [4, 3] {
        assert!(matches!(events.next().await, Some(Event::Left(member)) if member.id().get() == id));
    }
    let (first, second) = tokio::join!(nodes[0].leave(), nodes[1].leave());
    assert!(first.is_ok() && second.is_ok());
}

#[tokio::test(start_paused = true)]
async fn unheard_leave_is_an_error() {
    let network = network();
    let nodes = cluster(&network, 2).await;
    network.isolate(2.into());
    let left = timeout(3 * SECOND, nodes[1].leave()).await.unwrap();
    assert!(matches!(left, Err(Error::LeaveUnacknowledged)));
}

#[tokio::test(start_paused = true)]
async fn metadata_spreads_and_is_bounded() {
    let network = network();
    let nodes = cluster(&network, 3).await;
    let mut snapshots = nodes[0].watch();
    assert_eq!(snapshots.next().await.unwrap().len(), 3);
    nodes[2].set_metadata(vec![7; METADATA_MAX]).unwrap();
    let error = nodes[2].set_metadata(vec![8; METADATA_MAX + 1]).unwrap_err();
    assert_eq!(error.to_string(), "metadata not set: 1025 bytes exceed the limit of 1024");
    let members = timeout(SECOND, snapshots.next()).await.unwrap().unwrap();
    assert_eq!(members[2].metadata()[..], [7; METADATA_MAX]);
}

#[tokio::test(start_paused = true)]
async fn each_bad_seed_is_reported_and_retried() {
    let network = network();
    let _without_membership = network.join(3.into());
    let node =
        start(&network, 2, Config::default().with_seeds(["memory:1\n", "typo", "memory:3", "memory:2"]));
    let error = node.joined(100 * SECOND).await.unwrap_err();
    assert!(error.to_string().contains("seed memory:1: cannot reach"), "{error}");
    let Error::NotJoined { seeds, .. } = error else { panic!("{error}") };
    assert!(matches!(seeds[..], [(_, SeedError::Dial(_)), (_, SeedError::Call(_)), (_, SeedError::Dial(_))]));

    let _seed = start(&network, 1, Config::default());
    node.joined(5 * SECOND).await.unwrap();
    assert_eq!(node.members().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn own_address_as_the_only_seed_starts_a_cluster() {
    start(&network(), 1, seeded()).joined(Duration::ZERO).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn invalid_settings_are_named() {
    let changed = |change: fn(&mut Config)| {
        let mut config = Config::default();
        change(&mut config);
        config
    };
    let transport = Arc::new(network().join(1.into()));
    for (config, expected) in [
        (Config::default().with_seeds([" "]), r#"`seeds` is """#),
        (Config::default().with_seeds(0..33), "`seeds.len()` is 33"),
        (Config::default().with_metadata(vec![0; 2000]), "2000 bytes"),
        (Config::default().with_probe_interval(Duration::ZERO), "`probe_interval` is 0ns"),
        (Config::default().with_probe_interval(Duration::MAX), "`probe_interval`"),
        (changed(|config| config.probe_timeout = SECOND), "`probe_timeout` is 1s"),
        (changed(|config| config.gossip_fanout = 0), "`gossip_fanout` is 0"),
    ] {
        let error = Membership::start(transport.clone(), config).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let first = Membership::start(transport.clone(), Config::default()).unwrap();
    assert!(matches!(Membership::start(transport.clone(), Config::default()), Err(Error::Register(_))));
    first.leave().await.unwrap();
    assert!(Membership::start(transport, Config::default()).is_ok());
}

#[tokio::test(start_paused = true)]
async fn malformed_and_oversized_gossip_is_refused() {
    let network = network();
    let nodes = cluster(&network, 3).await;
    let mut events = nodes[0].events();
    let stranger = network.join(9.into());
    let seed = stranger.dial("memory:1").await.unwrap();
    for (body, cause) in [
        (vec![], "truncated"),
        (vec![2, 4, 0], "format version 2"),
        (vec![1, 4, 0xff, 0xff, 0xff, 0xff, 0x0f], "truncated"),
        (vec![1; Packet::LEN_MAX + 1], "exceeds the limit"),
    ] {
        stranger.try_send(seed, Message::new(PROTOCOL, body.clone())).unwrap();
        let result = stranger.call(seed, Message::new(PROTOCOL, body)).await;
        let Err(CallError::Remote(status)) = result else { panic!("{result:?}") };
        assert!(status.code() == StatusCode::Rejected && status.to_string().contains(cause), "{status}");
    }
    sleep(30 * SECOND).await;
    assert_eq!(events.next().now_or_never(), None);
}

#[tokio::test(start_paused = true)]
async fn node_is_unhealthy_until_it_has_joined() {
    let network = network();
    let second = start(&network, 2, seeded());
    assert_eq!(second.joined(SECOND).await.unwrap_err().outcome(), Outcome::Unknown);
    assert!(second.health().unwrap_err().to_string().starts_with("not joined; seed memory:1: "));

    let _first = start(&network, 1, seeded());
    let mut changes = Handle::watch(&second);
    while !changes.next().await.unwrap().has_joined() {}
    assert_eq!((second.health(), second.status().members().len()), (Ok(()), 2));

    second.shutdown().await;
    assert_eq!(second.set_metadata("late").unwrap_err().outcome(), Outcome::NotDone);
}
