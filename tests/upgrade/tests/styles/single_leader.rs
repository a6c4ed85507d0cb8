//! Released and current single-leader nodes in one group, on `Redb` files.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId};
use quorate_transport::MemoryNetwork;

#[derive(Clone, Copy)]
enum Version {
    Released,
    Current,
}

enum Node {
    Released(released::single_leader::Replica),
    Current(current::single_leader::Replica),
}

/// Runs the same code on either version, with its `single_leader` module as `api`.
macro_rules! on {
    ($node:expr, |$replica:ident, $api:ident| $body:expr) => {
        match $node {
            Node::Released($replica) => {
                #[allow(unused_imports)]
                use released::single_leader as $api;
                $body
            }
            Node::Current($replica) => {
                #[allow(unused_imports)]
                use current::single_leader as $api;
                $body
            }
        }
    };
}

struct Group {
    directory: tempfile::TempDir,
    network: MemoryNetwork,
    nodes: BTreeMap<u64, Node>,
    written: u32,
}

impl Group {
    async fn released() -> Self {
        let (directory, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new(ClusterId::new(1)));
        let mut group = Self { directory, network, nodes: BTreeMap::new(), written: 0 };
        for node in 1..=3 {
            group.start(node, Version::Released).await;
        }
        group.write_and_check(1).await;
        group
    }

    fn file(&self, node: u64) -> PathBuf {
        self.directory.path().join(node.to_string())
    }

    async fn stop(&mut self, node: u64) {
        if let Some(node) = self.nodes.remove(&node) {
            on!(node, |replica, api| drop(replica.shutdown().await));
        }
    }

    async fn start(&mut self, node: u64, version: Version) {
        self.stop(node).await;
        let transport = Arc::new(self.network.join(NodeId::new(node)));
        macro_rules! start {
            ($version:ident) => {{
                let mut config = $version::single_leader::Config::new(node, 1..=3);
                // A short log, so that empty storage needs a state transfer.
                config.log_bytes_max = 1024;
                let config = if self.written == 0 { config.founded_by(1) } else { config };
                let storage = $version::Redb::open(self.file(node)).unwrap();
                $version::single_leader::Replica::start(transport, storage, config).await.unwrap()
            }};
        }
        let started = match version {
            Version::Released => Node::Released(start!(released)),
            Version::Current => Node::Current(start!(current)),
        };
        self.nodes.insert(node, started);
    }

    async fn promote(&mut self, node: u64) {
        on!(&self.nodes[&node], |replica, api| _ = replica.promote(api::Promotion::Lossless).await.unwrap());
        self.write_and_check(node).await;
    }

    /// Writes ten keys, then reads all keys so far on each node.
    async fn write_and_check(&mut self, leader: u64) {
        for _ in 0..10 {
            let key = self.written.to_string();
            on!(&self.nodes[&leader], |replica, api| _ = replica.put(key.clone(), key).await.unwrap());
            self.written += 1;
        }
        let keys: Vec<Bytes> = (0..self.written).map(|key| key.to_string().into()).collect();
        for node in self.nodes.values() {
            let values = on!(node, |replica, api| {
                replica.fresh(api::Freshness::within(Duration::ZERO)).read(keys.clone()).await.unwrap().0
            });
            assert_eq!(values, keys.iter().cloned().map(Some).collect::<Vec<_>>());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_is_upgraded_one_node_at_a_time() {
    for order in [[1, 2, 3], [2, 1, 3], [3, 2, 1]] {
        let mut group = Group::released().await;
        for node in order {
            group.start(node, Version::Current).await;
            group.write_and_check(1).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn failover_and_state_transfer_work_between_versions() {
    let mut group = Group::released().await;
    group.start(2, Version::Current).await;
    for (leader, version) in [(2, Version::Released), (1, Version::Current)] {
        group.promote(leader).await;
        group.stop(3).await;
        std::fs::remove_file(group.file(3)).unwrap();
        group.start(3, version).await;
        group.write_and_check(leader).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_on_an_older_copy_catches_up_from_released_followers() {
    let mut group = Group::released().await;
    group.stop(1).await;
    let old = std::fs::read(group.file(1)).unwrap();
    group.start(1, Version::Current).await;
    group.write_and_check(1).await;
    group.stop(1).await;
    std::fs::write(group.file(1), old).unwrap();
    group.start(1, Version::Current).await;
    group.write_and_check(1).await;
}

#[tokio::test(start_paused = true)]
async fn the_release_opens_an_upgraded_file_only_if_it_knows_the_format() {
    use released::single_leader::{Config, Replica};
    let mut group = Group::released().await;
    group.start(2, Version::Current).await;
    group.write_and_check(1).await;
    group.stop(2).await;
    let (transport, storage) =
        (Arc::new(group.network.join(NodeId::new(2))), released::Redb::open(group.file(2)));
    let started = Replica::start(transport, storage.unwrap(), Config::new(2, 1..=3)).await;
    assert_eq!(started.is_ok(), crate::CAN_DOWNGRADE);
}
