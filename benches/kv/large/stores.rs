//! What the benchmark of a large store needs from each contender.

use quorate_kv::Kv;

use crate::etcd::Connection;
use crate::failover::Cluster;
use crate::failover::etcd::Members;
use crate::load::Client;
use crate::node::Nodes;

pub(super) trait LargeStore: Cluster {
    type LoadClient: Client;

    fn load_client(&self, leader: usize) -> Self::LoadClient;
    /// Drops the history, unless the store does that by itself.
    async fn compact(&self, leader: usize);
    fn disk_mib(&self, node: usize) -> f64;
    fn kill_and_restart_all(&mut self);
}

impl LargeStore for Nodes {
    type LoadClient = Kv;

    fn load_client(&self, leader: usize) -> Kv {
        self.connect(leader)
    }

    async fn compact(&self, _: usize) {}

    fn disk_mib(&self, node: usize) -> f64 {
        self.disk_mib(node, "")
    }

    fn kill_and_restart_all(&mut self) {
        self.restart_all();
    }
}

impl LargeStore for Members {
    type LoadClient = Connection;

    fn load_client(&self, leader: usize) -> Connection {
        self.connect_to(leader)
    }

    async fn compact(&self, leader: usize) {
        let mut connection = self.connect_to(leader);
        let status = connection.call::<Status>("/etcdserverpb.Maintenance/Status", ()).await;
        let revision = status.expect("the leader answers").header.expect("it has a header").revision;
        let compacted =
            connection.call::<()>("/etcdserverpb.KV/Compact", CompactionRequest { revision }).await;
        compacted.expect("the compaction starts");
    }

    fn disk_mib(&self, node: usize) -> f64 {
        crate::node::disk_mib(&self.directory_of(node), "")
    }

    fn kill_and_restart_all(&mut self) {
        self.restart_all();
    }
}

// The fields of etcd's `rpc.proto` that are used here.

#[derive(prost::Message)]
struct Status {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
}

#[derive(prost::Message)]
struct Header {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(prost::Message)]
struct CompactionRequest {
    #[prost(int64, tag = "1")]
    revision: i64,
}
