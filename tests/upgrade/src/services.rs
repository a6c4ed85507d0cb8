//! The workloads of each kind of service in a `Cluster`.

pub(crate) mod calls;
pub(crate) mod kv;
pub(crate) mod leaderless;
mod registry;
pub(crate) mod shards;
pub(crate) mod state_machine;
