//! The leaderless store.

use std::sync::Arc;
use std::time::Duration;

use quorate_quorum::config::Start;
use quorate_quorum::view::{Member, View};
use quorate_quorum::{ClusterId, Config, Handle, Keyspace, KeyspaceId, MemoryStorage, NodeId, Store};
use quorate_transport::MemoryNetwork;
use serde_json::json;
use tokio::time::sleep;

use super::contract::{check, check_closed_transport, check_lag};
use super::recorder::{check_gauges_cleared, with_metrics};

async fn start(network: &MemoryNetwork, node: u64, view: View, start: Start) -> Store {
    let config =
        Config { start, ..Config::new(node.into(), view) }.keyspace(KeyspaceId::new(1), Keyspace::CAUSAL);
    Store::start(Arc::new(network.join(node.into())), MemoryStorage::random().unwrap(), config).await.unwrap()
}

fn view(nodes: u64) -> View {
    View::new(3, (1..=nodes).map(Member::from))
}

#[tokio::test(start_paused = true)]
async fn store() {
    with_metrics("quorum", async {
        let store = start(&MemoryNetwork::new(ClusterId::new(1)), 1, view(1), Start::Found).await;
        let change_the_view = async || {
            let replicas = if store.view().replicas == 3 { 2 } else { 3 };
            store.set_replicas(replicas).await.unwrap();
        };
        check_lag(&store, &change_the_view).await;
        check(&store, change_the_view).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_store_is_unhealthy_while_catching_up_misconfigured_or_removed() {
    let reason = async |store: &Store| {
        sleep(Duration::from_secs(5)).await;
        store.health().err().map(|why| why.to_string()).unwrap_or_default()
    };
    let network = MemoryNetwork::new(ClusterId::new(1));
    let joining = start(&network, 1, view(2), Start::Join).await;
    assert!(reason(&joining).await.contains("state transfer"));
    let misconfigured = start(&network, 2, View { replicas: 2, ..view(2) }, Start::Found).await;
    assert!(reason(&misconfigured).await.contains("differs"));

    let network = MemoryNetwork::new(ClusterId::new(1));
    let staying = start(&network, 1, view(2), Start::Found).await;
    let leaving = start(&network, 2, view(2), Start::Found).await;
    assert_eq!(reason(&leaving).await, "");
    staying.remove_node(NodeId::new(2)).await.unwrap();
    assert!(reason(&leaving).await.contains("not a member"));
    assert_eq!(reason(&staying).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_reports_no_replaced_storage() {
    let (network, mut nodes) = (MemoryNetwork::new(ClusterId::new(1)), Vec::new());
    for node in 1..=3 {
        let store = start(&network, node, view(3), Start::Found).await;
        nodes.push((Handle::events(&store), store));
    }
    sleep(Duration::from_secs(10)).await;
    for (mut events, store) in nodes {
        assert_eq!(store.health(), Ok(()));
        store.shutdown().await;
        while let Some(event) = events.next().await {
            assert!(!matches!(event, Ok(quorate_quorum::status::Event::Replaced { .. })), "{event:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_clears_the_gauges() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    check_gauges_cleared("quorate_quorum_caught_up", start(&network, 1, view(1), Start::Found)).await;
}

#[tokio::test(start_paused = true)]
async fn a_closed_transport_needs_a_restart() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let store = start(&network, 1, view(1), Start::Found).await;
    check_closed_transport(&store, async || network.crash(1.into())).await;
}

#[test]
fn config() {
    let required = json!({ "node": 1, "view": view(3) });
    super::configs::check::<Config>(required.clone(), "siblings_max", json!(0));
    let mut full = required.clone();
    full["keyspaces"] = json!({ "1": "last_writer" });
    full["ask"] = json!({ "enough": { "hedge": { "after": "5ms" } } });
    full["anti_entropy"] = json!(null);
    super::configs::check::<Config>(full.clone(), "drift_max", json!("7200s"));

    let load = |fields| serde_json::from_value::<Config>(fields).unwrap();
    assert!(load(required).anti_entropy.is_some() && load(full).anti_entropy.is_none());
    let wide = View::new(9, (1..=9).map(Member::from));
    assert_eq!(json!(load(json!({ "node": 1, "view": wide }))), json!(Config::new(1.into(), wide)));
}
