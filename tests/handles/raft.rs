//! Raft's node, its server, its lock coordinator and its config.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_core::{Checkable, HasOutcome, Outcome};
use quorate_driver::handle::Stop;
use quorate_raft::client::{ClientConfig, Server, ServerConfig};
use quorate_raft::coordination::{Coordinator, LockError, LockTable};
use quorate_raft::error::AdminError;
use quorate_raft::members::Change;
use quorate_raft::status::StopReason;
use quorate_raft::storage::Memory;
use quorate_raft::{
    ApplyContext, Config, Handle, Node, ProposeError, ReadError, SerdeStateMachine, StateMachine,
};
use quorate_transport::MemoryNetwork;
use serde_json::{Value, json};
use tokio::sync::broadcast::error::RecvError;

use super::contract::{check, check_closed_transport, check_lag, check_stop};
use super::recorder::with_metrics;

const TTL: Duration = Duration::from_secs(5);

async fn start<S: StateMachine>(network: &MemoryNetwork, mut config: Config, machine: S) -> Node<S> {
    config.snapshot_on_thread = false;
    let (storage, transport) =
        (Memory::new(u128::from(config.node.get())), Arc::new(network.join(config.node)));
    Node::start(config, storage, machine, transport).await.unwrap()
}

async fn alone<S: StateMachine>(mut config: Config, machine: S) -> Node<S> {
    config.bootstrap_wait = Duration::ZERO;
    start(&MemoryNetwork::new(1.into()), config.members([(1, "")]), machine).await
}

/// Commits a configuration, which causes an event.
async fn move_node(node: &Node<LockTable>) {
    let address = format!("memory:{}", node.status().commit);
    node.change_members(Change::new().set_address(1, address)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn node() {
    with_metrics("raft", async {
        let node = alone(Config::new(1), LockTable::default()).await;
        check_lag(&node, async || move_node(&node).await).await;
        check(&node, async || move_node(&node).await).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_inherent_events_keep_the_last_64() {
    let node = alone(Config::new(1), LockTable::default()).await;
    let mut events = node.events();
    for _ in 0..100 {
        move_node(&node).await;
    }
    node.shutdown().await;
    assert!(matches!(events.recv().await, Err(RecvError::Lagged(_))));
    assert_eq!(std::iter::from_fn(|| events.try_recv().ok()).count(), 64);
    assert!(matches!(node.events().recv().await, Err(RecvError::Closed)));
}

#[tokio::test(start_paused = true)]
async fn server() {
    let node = alone(Config::new(1), LockTable::default()).await;
    check(&Server::admin_only(&node).unwrap(), async || move_node(&node).await).await;

    let network = MemoryNetwork::new(1.into());
    let node = start(&network, config_alone(1), LockTable::default()).await;
    check_closed_transport(&Server::admin_only(&node).unwrap(), async || network.crash(1.into())).await;
}

#[tokio::test(start_paused = true)]
async fn coordinator() {
    let coordinator = Coordinator::new(alone(Config::new(1), LockTable::default()).await);
    check_lag(&coordinator, async || move_node(coordinator.node()).await).await;
    check(&coordinator, async || move_node(coordinator.node()).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_shutdown_releases_dropped_leases_and_stops_the_coordinator() {
    let coordinator = Coordinator::new(alone(Config::new(1), LockTable::default()).await);
    let lease = coordinator.lock("a", TTL).await.unwrap();
    let before = coordinator.status().commit;
    drop(lease);
    assert!(Handle::shutdown(&coordinator).now_or_never().is_none());
    assert!(coordinator.health().is_err_and(|why| why.is_stopped()));
    assert!(matches!(tokio::time::timeout(TTL, coordinator.stopped()).await, Ok(Stop::Shutdown)));
    assert!(coordinator.status().commit > before);
}

#[tokio::test(start_paused = true)]
async fn a_closed_transport_needs_a_restart() {
    let network = MemoryNetwork::new(1.into());
    let node = start(&network, config_alone(1), LockTable::default()).await;
    check_closed_transport(&node, async || network.crash(1.into())).await;
    let node = start(&network, config_alone(2), LockTable::default()).await;
    check_closed_transport(&Coordinator::new(node), async || network.crash(2.into())).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_on_a_closed_transport_runs_until_its_shutdown() {
    let network = MemoryNetwork::new(1.into());
    let node = start(&network, config_alone(1), LockTable::default()).await;
    let coordinator = Coordinator::new(node.clone());
    drop(coordinator.lock("a", TTL).await.unwrap());
    network.crash(1.into());
    assert!(matches!(Handle::stopped(&node).await, Stop::TransportClosed));
    drop(coordinator.lock("b", TTL).await.unwrap());
    assert!(node.stopped().now_or_never().is_none());
    assert!(matches!(Handle::shutdown(&coordinator).await, Stop::TransportClosed));
    assert!(matches!(node.stopped().now_or_never(), Some(StopReason::Shutdown)));
}

#[tokio::test(start_paused = true)]
async fn a_transport_that_closes_during_a_shutdown_is_not_the_reason() {
    let network = MemoryNetwork::new(1.into());
    let node = start(&network, config_alone(1), LockTable::default()).await;
    assert!(Handle::shutdown(&node).now_or_never().is_none());
    network.crash(1.into());
    assert!(matches!(Handle::stopped(&node).await, Stop::Shutdown));

    // This node drops the last reference to its transport.
    let node = alone(Config::new(1), LockTable::default()).await;
    node.shutdown().await;
    assert_eq!(node.health().unwrap_err().to_string(), "the node was shut down");
}

#[tokio::test(start_paused = true)]
async fn a_closed_transport_ends_the_waits_for_a_lock() {
    let (network, mut nodes) = (MemoryNetwork::new(1.into()), Vec::new());
    for id in 1..=3 {
        let config = Config::new(id).members([(1, ""), (2, ""), (3, "")]);
        nodes.push(Coordinator::new(start(&network, config, LockTable::default()).await));
    }
    let _held = nodes[0].lock("a", TTL).await.unwrap();
    let mut observer = nodes[2].observe("a");
    observer.next().await.unwrap();
    let close = async {
        tokio::time::sleep(TTL).await;
        network.crash(3.into());
    };
    let waits = async { tokio::join!(nodes[2].lock("a", TTL), observer.next(), close) };
    let (locked, observed, ()) = tokio::time::timeout(2 * TTL, waits).await.unwrap();
    assert_eq!(locked.unwrap_err(), LockError::Propose(ProposeError::Stopped));
    assert_eq!(observed, Err(LockError::Read(ReadError::Stopped)));
    assert!(tokio::time::timeout(TTL, nodes[2].lock("b", TTL)).await.unwrap().is_err());
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Panics;

impl SerdeStateMachine for Panics {
    type Command = u8;
    type Response = u8;

    fn apply(&mut self, _: u8, _: &ApplyContext) -> u8 {
        panic!("injected");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_can_be_downcast_to_its_stop_reason() {
    let node = alone(Config::new(1), Panics).await;
    let propose =
        async || assert_eq!(HasOutcome::outcome(&node.propose(1).await.unwrap_err()), Outcome::Unknown);
    let Stop::Failed(error) = check_stop(&node, propose).await else { panic!("not a failure") };
    assert!(matches!(error.downcast_ref(), Some(StopReason::StateMachine(_))), "{error}");
    assert!(node.health().is_err_and(|why| why.is_stopped() && why.to_string().contains("injected")));
}

#[test]
fn call_errors_have_outcomes() {
    let errors: [(&dyn HasOutcome, _); 4] = [
        (&ProposeError::ResponseLost, Outcome::Done),
        (&ReadError::TimedOut, Outcome::NotDone),
        (&AdminError::TimedOut, Outcome::Unknown),
        (&LockError::Full, Outcome::NotDone),
    ];
    errors.into_iter().for_each(|(error, outcome)| assert_eq!(error.outcome(), outcome));
}

fn members(list: &[(u64, &str)]) -> Value {
    list.iter().map(|(node, address)| json!({ "node": node, "address": address })).collect()
}

#[test]
fn config() {
    let required = json!({ "node": 1, "members": members(&[(1, "a:1"), (2, "b:1")]), "sleep_after": "10s" });
    for (field, rejected) in [
        ("heartbeat_interval", json!("250ms")),
        ("election_timeout_max", json!("250ms")),
        ("disk_stall_max", json!("250ms")),
        ("lease_drift_ppm", json!(250_001)),
        ("reads_max", json!(0)),
    ] {
        super::configs::check::<Config>(required.clone(), field, rejected);
    }
    let required = json!({ "node": 1, "seed": { "addresses": ["db:1"], "autopilot": { "voters": 5 } } });
    for (field, rejected) in [
        ("seed.size", json!(0)),
        ("seed.autopilot.voters", json!(16)),
        ("seed.autopilot.stable_after", json!("2s")),
        ("seed.autopilot.remove_after", json!("5s")),
    ] {
        super::configs::check::<Config>(required.clone(), field, rejected);
    }
}

#[test]
fn client_and_server_configs() {
    for (field, rejected) in [("timeout", json!("0ns")), ("calls_max", json!(0))] {
        super::configs::check::<ClientConfig>(json!({}), field, rejected);
    }
    for field in ["bytes_max", "subscriptions_max"] {
        super::configs::check::<ServerConfig>(json!({ "admin": true }), field, json!(0));
    }
}

#[test]
fn a_loaded_config_equals_the_built_one() {
    let list = [(1, "a:1"), (2, "b:1")];
    let mut with_addresses = Config::new(1);
    with_addresses.addresses.insert(1.into(), "a:1".into());
    let mut with_voters = Config::new(1);
    with_voters.bootstrap = Some([1u64, 2].into_iter().collect());
    for (fields, built) in [
        (json!({ "node": 1 }), Config::new(1)),
        (json!({ "node": 1, "members": members(&list) }), Config::new(1).members(list)),
        (json!({ "node": 3, "members": members(&list) }), Config::new(3).members(list)),
        (json!({ "node": 1, "bootstrap": [1, 2] }), with_voters.clone()),
        (json!({ "node": 1, "bootstrap": [1, 2], "bootstrap_requires_all": false }), with_voters),
        (json!({ "node": 1, "addresses": members(&list[..1]) }), with_addresses),
    ] {
        for fields in [fields, json!(built)] {
            let loaded: Config = serde_json::from_value(fields).unwrap();
            assert_eq!(format!("{loaded:?}"), format!("{built:?}"));
        }
    }
}

#[test]
fn a_saved_list_requires_all_members_after_a_rollback() {
    let loaded = json!({ "node": 1, "bootstrap": [1, 2, 3], "bootstrap_requires_all": false });
    let config: Config = serde_json::from_value(loaded).unwrap();
    assert_eq!(json!(config)["bootstrap_requires_all"], true);
}

#[test]
fn an_ambiguous_config_is_rejected() {
    let load = serde_json::from_value::<Config>;
    assert_eq!(load(json!({})).unwrap_err().to_string(), "missing field `node`");
    assert!(load(json!({ "node": 1, "members": [], "bootstrap": [1] })).is_err());
    let repeated = load(json!({ "node": 1, "members": members(&[(1, "a:1"), (1, "b:1")]) })).unwrap();
    assert_eq!(Checkable::check(&repeated).unwrap_err().field(), "addresses");

    let mut opaque = config_alone(1);
    opaque.bootstrap.as_mut().unwrap().voters.insert(1.into(), "value".into());
    assert!(serde_json::to_value(opaque).is_err());
}

/// The config of a cluster's only member, which forms it at once.
pub(super) fn config_alone(id: u64) -> Config {
    let mut config = Config::new(id).members([(id, "")]);
    config.bootstrap_wait = Duration::ZERO;
    config
}
