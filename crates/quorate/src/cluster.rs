#![doc = include_str!("../docs/cluster.md")]

// Rustdoc lists the methods of `Cluster` in the order of these modules. The blank lines keep rustfmt from
// sorting them.
mod node;

mod kinds;
mod stopping;

mod checks;
mod readiness;

mod handles;

mod calls;
#[cfg(feature = "kv-redb")]
mod jobs;
#[cfg(feature = "resilience-distributed")]
mod rate_limits;
mod routing;

#[cfg(feature = "kv-redb")]
mod backups;
mod operations;
mod status;

mod agreement;
mod deletion;

mod config;
mod settings;

mod admission;
mod bare;
mod client;
mod directory;
#[cfg(all(feature = "metrics", unix))]
mod disk_gauges;
mod error;
#[cfg(feature = "cluster-http")]
mod http;
mod kind;
mod lifecycle;
mod listening;
mod local;
mod manifest;
pub mod manual;
mod operator;
mod peers;
mod ready_members;
mod registry;
mod restore;
mod secrets;
mod service;
mod signals;
mod supervisor;
#[cfg(feature = "cluster-testing")]
mod testing;
mod volume;
mod wall_clock;

pub use quorate_driver::handle::{Handle, Replicated};
#[doc(inline)]
pub use quorate_driver::init::{InitError, Initialized};
#[cfg(feature = "kv-redb")]
#[doc(no_inline)]
pub use quorate_kv::lock::job::{Job, Run, TaskResult};

pub use self::agreement::Disagreement;
#[cfg(feature = "kv-redb")]
#[cfg_attr(docsrs, doc(cfg(feature = "kv-redb")))]
pub use self::backups::{Backup, Backups};
pub use self::client::Client;
pub use self::config::Config;
pub use self::error::Error;
#[cfg(feature = "redb")]
#[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
pub use self::kinds::leaderless::QuorumSettings;
pub use self::node::Cluster;
pub use self::registry::{Event, ServiceStatus, Status};
#[cfg(feature = "cluster-testing")]
#[cfg_attr(docsrs, doc(cfg(feature = "cluster-testing")))]
pub use self::testing::TestCluster;
