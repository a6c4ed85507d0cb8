//! Beside a release that has no sets, maps, counters or values with a time to live.

use std::sync::Arc;
use std::time::Duration;

use current::quorum::error::{Error, StoreError};
use current::quorum::{Keyspace, Store};
use quorate_transport::MemoryNetwork;

use crate::styles::leaderless::{new, old};

#[tokio::test(start_paused = true)]
async fn data_types_and_expiry_are_refused_until_all_members_are_upgraded() {
    let network = MemoryNetwork::new(1.into());
    let directory = tempfile::tempdir().unwrap();
    let file = |node: u64| directory.path().join(node.to_string());
    let mut olds = Vec::new();
    for node in 1..=4 {
        olds.push(old::start(&network, &file(node), node, true).await);
    }
    for store in &olds {
        store.filled().await.unwrap();
    }
    let mut news = Vec::new();
    for (step, node) in (0..).zip((1..=4).rev()) {
        old::step(&olds[0], step).await;
        olds.pop().unwrap().shutdown().await;
        let config = new::config(node, false).keyspace("carts".into(), Keyspace::SET);
        let storage = current::Redb::open(file(node)).unwrap();
        let store = Store::start(Arc::new(network.join(node.into())), storage, config).await.unwrap();
        store.filled().await.unwrap();
        news.push(store);

        let sessions =
            news[0].last_writer(current::KeyspaceId::new(1)).unwrap().within(Duration::from_secs(30));
        let expiring = sessions.put_with_ttl("session", "ada", Duration::from_secs(3600)).await;
        let added = news[0].set("carts").unwrap().add("ada", "book").await;
        for result in [expiring, added] {
            let is_refused = matches!(result, Err(StoreError::Failed(Error::Unsupported { .. })));
            assert!(if olds.is_empty() { result.is_ok() } else { is_refused }, "{result:?}");
        }
    }
    new::step(&news[3], 4).await;
    assert!(news[3].set("carts").unwrap().get("ada").await.unwrap().contains("book"));
}
