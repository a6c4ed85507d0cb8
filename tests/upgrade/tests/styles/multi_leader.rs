//! Three sites in a line are upgraded one at a time, while all of them write and delete.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId};
use quorate_transport::MemoryNetwork;
use tokio::time::sleep;

enum Site {
    Released(released::multi_leader::Site),
    Current(current::multi_leader::Site),
}

/// Evaluates an expression with the site of either version.
macro_rules! either {
    ($site:expr, $name:ident => $body:expr) => {
        match $site {
            Site::Released($name) => $body,
            Site::Current($name) => $body,
        }
    };
}

macro_rules! start {
    ($version:ident, $network:expr, $data:expr, $node:expr) => {{
        let links = (1..=3u64).filter(|other| other.abs_diff($node) == 1);
        let mut config = links.fold($version::multi_leader::Config::new($node), |config, to| config.link(to));
        // Sites that were away resynchronize, in several pages.
        (config.removed_max, config.batch_bytes_max) = (0, 4096);
        (config.idle, config.resend_after) = (Duration::from_millis(100), Duration::from_millis(100));
        let storage = $version::Redb::open($data.join(format!("{}.redb", $node))).unwrap();
        $version::multi_leader::Site::start(Arc::new($network.join(NodeId::new($node))), storage, config)
            .await
    }};
}

#[derive(Default)]
struct Model {
    round: u64,
    values: BTreeMap<String, Option<Bytes>>,
}

impl Model {
    /// Each site adds two keys, and deletes the oldest key that it has.
    async fn write(&mut self, sites: &BTreeMap<u64, Site>) {
        self.round += 1;
        for (node, site) in sites {
            for (key, value) in self.values.iter_mut().filter(|(_, value)| value.is_some()) {
                if either!(site, site => site.get(key.clone()).await.unwrap()).is_some() {
                    either!(site, site => site.delete(key.clone()).await.unwrap());
                    *value = None;
                    break;
                }
            }
            for bytes in [10, 3000] {
                let (key, value) = (format!("{:02}/{node}/{bytes}", self.round), Bytes::from(vec![7; bytes]));
                either!(site, site => site.put(key.clone(), value.clone()).await.unwrap());
                self.values.insert(key, Some(value));
            }
        }
    }

    async fn check(&self, sites: &BTreeMap<u64, Site>) {
        sleep(Duration::from_secs(5)).await;
        for (node, site) in sites {
            for (key, value) in &self.values {
                let read = either!(site, site => site.get(key.clone()).await.unwrap());
                assert!(read == *value, "round {}: {key} at site {node}", self.round);
            }
        }
    }
}

async fn released_cluster(network: &MemoryNetwork, data: &Path, model: &mut Model) -> BTreeMap<u64, Site> {
    let mut sites = BTreeMap::new();
    for node in 1..=3 {
        sites.insert(node, Site::Released(start!(released, network, data, node).unwrap()));
    }
    for _ in 0..2 {
        model.write(&sites).await;
        model.check(&sites).await;
    }
    sites
}

async fn stop(sites: &mut BTreeMap<u64, Site>, node: u64) {
    either!(sites.remove(&node).unwrap(), site => drop(site.shutdown().await));
}

#[tokio::test(start_paused = true)]
async fn sites_replicate_throughout_a_rolling_upgrade() {
    for order in [[1, 2, 3], [2, 3, 1]] {
        let (network, data) = (MemoryNetwork::new(ClusterId::new(1)), tempfile::tempdir().unwrap());
        let (data, mut model) = (data.path(), Model::default());
        let mut sites = released_cluster(&network, data, &mut model).await;
        for node in order {
            stop(&mut sites, node).await;
            model.write(&sites).await;
            sleep(Duration::from_secs(2)).await;
            model.write(&sites).await;
            sites.insert(node, Site::Current(start!(current, network, data, node).unwrap()));
            model.check(&sites).await;
            // Large replies are lost, in both directions.
            network.isolate(NodeId::new(2));
            model.write(&sites).await;
            sleep(Duration::from_secs(1)).await;
            network.mend_all();
            model.check(&sites).await;
        }
        stop(&mut sites, 1).await;
        assert_eq!(start!(released, network, data, 1).is_ok(), crate::CAN_DOWNGRADE);
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_released_file_is_restored_among_released_sites() {
    let (network, data) = (MemoryNetwork::new(ClusterId::new(1)), tempfile::tempdir().unwrap());
    let (data, mut model) = (data.path(), Model::default());
    let mut sites = released_cluster(&network, data, &mut model).await;
    stop(&mut sites, 1).await;
    std::fs::copy(data.join("1.redb"), data.join("copy")).unwrap();
    sites.insert(1, Site::Released(start!(released, network, data, 1).unwrap()));
    model.write(&sites).await;
    model.check(&sites).await;
    stop(&mut sites, 1).await;
    std::fs::copy(data.join("copy"), data.join("1.redb")).unwrap();
    network.isolate(NodeId::new(1));
    sites.insert(1, Site::Current(start!(current, network, data, 1).unwrap()));
    model.write(&sites).await;
    network.mend_all();
    model.check(&sites).await;
}

#[tokio::test(start_paused = true)]
async fn a_released_file_of_another_cluster_is_refused_after_the_upgrade() {
    let [production, staging] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let network = MemoryNetwork::new(ClusterId::new(1));
    for data in [&production, &staging] {
        let mut sites = released_cluster(&network, data.path(), &mut Model::default()).await;
        for node in 1..=3 {
            stop(&mut sites, node).await;
        }
    }
    let one = start!(current, network, production.path(), 1).unwrap();
    let stranger = start!(current, network, staging.path(), 2).unwrap();
    stranger.put("foreign", "value").await.unwrap();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(one.get("foreign").await, Ok(None));
}
