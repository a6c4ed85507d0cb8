//! The services of the application. To add one, write a file like these and list it in `SERVICES`.

mod added;
mod calls;
mod commands;
mod discovery;
mod jobs;
mod kv;
mod leaderless;
mod locks;
mod rate_limit;
mod sharded;
mod state_machine;

use quorate::cluster::{Client, Cluster};
use quorate::kv::Kv;

pub use self::added::ADDED_SERVICE;
pub use self::leaderless::STORE;
use crate::Result;
use crate::workload::{Access, Node, Release, Service};

/// The services that one node has started.
pub struct Application {
    /// The store in which jobs run.
    pub kv: Kv,
    /// The embedded handles.
    pub accesses: Vec<Access>,
}

/// In the order in which a node starts them.
const SERVICES: &[&dyn Service] = &[
    &kv::Store,
    &state_machine::Machine,
    &sharded::Sharded,
    &discovery::Registry,
    &added::Cache,
    &leaderless::Leaderless,
    &locks::Locks,
    &jobs::Jobs,
    &rate_limit::RateLimit,
    &calls::Calls,
];

/// Starts all services of a release on a node.
pub async fn start(cluster: &Cluster, release: Release) -> Result<Application> {
    start_services(cluster, release, true).await
}

/// Like [`start`], for the program before it gained the leaderless store.
pub async fn start_without_store(cluster: &Cluster, release: Release) -> Result<Application> {
    start_services(cluster, release, false).await
}

async fn start_services(cluster: &Cluster, release: Release, has_store: bool) -> Result<Application> {
    let node = Node { cluster, release, has_store, kv: Kv::clone(&*cluster.kv("kv").await?) };
    let mut accesses = Vec::new();
    for service in SERVICES {
        accesses.extend(service.start(&node).await?);
    }
    Ok(Application { kv: node.kv, accesses })
}

/// Returns a remote client's handles of all services.
pub fn connect(client: &Client) -> Result<Vec<Access>> {
    let mut accesses = Vec::new();
    for service in SERVICES {
        accesses.extend(service.connect(client)?);
    }
    Ok(accesses)
}
