//! [deleting]: manual::deleting
//! [embedding]: manual::embedding
//! [network]: manual::network
//! [resizing]: manual::resizing
//! [secrets]: manual::secrets
//!
#![doc = include_str!("../docs/cluster.md")]

mod admission;
mod agreement;
#[cfg(feature = "kv-redb")]
mod backups;
mod calls;
mod client;
mod config;
mod directory;
mod error;
mod handles;
#[cfg(feature = "cluster-http")]
mod http;
#[cfg(feature = "kv-redb")]
mod jobs;
#[cfg(feature = "redb")]
mod leaderless;
mod lifecycle;
mod local;
pub mod manual;
mod node;
mod registry;
mod secrets;
mod services;
mod settings;
mod signals;
mod state_machine;
mod stopping;
mod supervisor;
#[cfg(feature = "cluster-testing")]
mod testing;

pub use quorate_driver::handle::{Handle, Replicated};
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
pub use self::node::Cluster;
pub use self::registry::{Event, ServiceStatus, Status};
#[cfg(feature = "cluster-testing")]
#[cfg_attr(docsrs, doc(cfg(feature = "cluster-testing")))]
pub use self::testing::TestCluster;
