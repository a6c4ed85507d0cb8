//! Single-leader and multi-leader replication.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Checkable, ClusterId, HasOutcome, NodeId, Outcome};
use quorate_driver::Handle;
use quorate_multi_leader::{self as multi_leader, Conflicts, Scope, Seen, Site};
use quorate_single_leader::{self as single_leader, Acknowledge, Promotion, Replica};
use quorate_storage::MemoryStorage;
use quorate_transport::MemoryNetwork;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::configs;
use super::contract::{check, check_closed_transport, check_lag};
use super::recorder::{check_gauges_cleared, with_metrics};

const CLUSTER: ClusterId = ClusterId::new(1);

async fn replica(network: &MemoryNetwork, node: u64, members: &[u64]) -> Replica {
    let config = single_leader::Config::new(node, members.iter().copied()).founded_by(1);
    let storage = MemoryStorage::new(u128::from(node).into());
    Replica::start(Arc::new(network.join(node.into())), storage, config).await.unwrap()
}

/// Waits on the status stream alone, which must also wake for a change of health.
async fn until_health(handle: &impl Handle, is_healthy: bool) {
    let mut changes = handle.watch();
    let reached = async { while changes.next().await.is_some() && handle.health().is_ok() != is_healthy {} };
    timeout(Duration::from_secs(10), reached).await.unwrap();
    assert_eq!(handle.health().is_ok(), is_healthy);
}

#[tokio::test(start_paused = true)]
async fn single_leader() {
    with_metrics("single_leader", async {
        let network = MemoryNetwork::new(CLUSTER);
        let nodes = [replica(&network, 1, &[1, 2]).await, replica(&network, 2, &[1, 2]).await];
        let mut turn = 0;
        let mut switch_over = async || {
            turn += 1;
            nodes[turn % 2].promote(Promotion::Forced).await.unwrap();
            sleep(Duration::from_millis(1)).await;
        };
        check_lag(&nodes[0], &mut switch_over).await;
        check(&nodes[0], switch_over).await;
        assert_eq!(HasOutcome::outcome(&nodes[0].put("k", "v").await.unwrap_err()), Outcome::NotDone);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_leader_and_follower_are_unhealthy_until_it_heals() {
    let (network, one, two) = (MemoryNetwork::new(CLUSTER), NodeId::new(1), NodeId::new(2));
    let nodes = [replica(&network, 1, &[1, 2]).await, replica(&network, 2, &[1, 2]).await];
    for is_connected in [true, false, true] {
        if is_connected {
            network.heal(one, two);
        } else {
            network.cut(one, two);
        }
        for node in &nodes {
            until_health(node, is_connected).await;
            assert!(!node.health().is_err_and(|why| why.is_stopped()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn multi_leader() {
    with_metrics("multi_leader", async {
        let transport = Arc::new(MemoryNetwork::new(CLUSTER).join(1.into()));
        // The site is healthy although its peer is down.
        let config = multi_leader::Config::new(1).conflicts(Conflicts::LastWriter).link(2);
        let site = Site::start(transport, MemoryStorage::new(1.into()), config).await.unwrap();
        site.put("k", "v").await.unwrap();
        let conflict = async || site.put_over("k", "v", &Seen::default()).await.unwrap();
        check_lag(&site, conflict).await;
        check(&site, conflict).await;
        assert_eq!(HasOutcome::outcome(&site.put("k", "v").await.unwrap_err()), Outcome::NotDone);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_clears_the_gauges() {
    let network = MemoryNetwork::new(CLUSTER);
    check_gauges_cleared("quorate_single_leader_is_leader", replica(&network, 1, &[1])).await;
    let (transport, storage) = (Arc::new(network.join(2.into())), MemoryStorage::new(2.into()));
    let site = async {
        Site::start(transport, storage, multi_leader::Config::new(2).conflicts(Conflicts::LastWriter).link(3))
            .await
            .unwrap()
    };
    check_gauges_cleared("quorate_multi_leader_healthy", site).await;
}

#[tokio::test(start_paused = true)]
async fn a_closed_transport_needs_a_restart() {
    let network = MemoryNetwork::new(CLUSTER);
    let nodes = [replica(&network, 1, &[1, 2]).await, replica(&network, 2, &[1, 2]).await];
    check_closed_transport(&nodes[0], async || network.crash(1.into())).await;

    // A site without links sends nothing.
    let (transport, storage) = (Arc::new(network.join(3.into())), MemoryStorage::new(3.into()));
    let site = Site::start(transport, storage, multi_leader::Config::new(3).conflicts(Conflicts::LastWriter))
        .await
        .unwrap();
    check_closed_transport(&site, async || network.crash(3.into())).await;

    let (transport, storage) = (Arc::new(network.join(4.into())), MemoryStorage::new(4.into()));
    let site = Site::start(
        transport,
        storage,
        multi_leader::Config::new(4).conflicts(Conflicts::LastWriter).link(3),
    )
    .await
    .unwrap();
    network.crash(4.into());
    sleep(Duration::from_secs(5)).await;
    assert!(site.put("k", "v").await.is_ok(), "local calls still work");
}

#[test]
fn an_initial_leader_must_be_a_member() {
    let config = single_leader::Config::new(1, [1, 2]).founded_by(9);
    assert_eq!(config.check().unwrap_err().field(), "start");
}

#[test]
fn the_documented_config_files_load() {
    let file = |page: &'static str| page.split("```").find_map(|block| block.strip_prefix("toml")).unwrap();
    let page = include_str!("../../crates/single-leader/docs/operations.md");
    assert_eq!(toml::from_str::<single_leader::Config>(file(page)).unwrap().check(), Ok(()));

    let page = include_str!("../../crates/multi-leader/docs/operations.md");
    let config: multi_leader::Config = toml::from_str(file(page)).unwrap();
    assert_eq!(config.check(), Ok(()));
    assert!(config.links.values().eq(&[Scope::everything(), Scope::prefixes(["eu/", "shared/"])]));
}

#[test]
fn single_leader_config() {
    let fields =
        json!({ "node": 1, "members": [1, 2, 3], "start": { "found": { "leader": 1 } }, "idle": "250ms" });
    configs::check::<single_leader::Config>(fields.clone(), "batch_bytes_max", json!(1));
    let config: single_leader::Config = serde_json::from_value(fields).unwrap();
    assert_eq!(
        (config.acknowledge, config.idle),
        (Acknowledge::SemiSynchronous(1), Duration::from_millis(250))
    );
    assert!(serde_json::from_value::<single_leader::Config>(json!({ "members": [1] })).is_err());
}

#[test]
fn multi_leader_config() {
    let links = json!({ "2": ["eu/", "eu/at/"], "3": [""], "4": [[255]] });
    let fields = json!({ "node": 1, "links": links, "conflicts": "keep" });
    configs::check::<multi_leader::Config>(fields.clone(), "versions_max", json!(0));
    let config: multi_leader::Config = serde_json::from_value(fields).unwrap();
    let scopes = [Scope::prefixes(["eu/"]), Scope::everything(), Scope::prefixes([vec![255]])];
    assert!(config.links.values().eq(&scopes));
    assert_eq!(json!(config)["links"]["2"], json!(["eu/"]));
    let without_policy: multi_leader::Config = serde_json::from_value(json!({ "node": 1 })).unwrap();
    assert_eq!(without_policy.check().unwrap_err().field(), "conflicts");
    assert!(serde_json::to_value(config.conflicts(Conflicts::Merge(|one, _| one.to_vec().into()))).is_err());
}
