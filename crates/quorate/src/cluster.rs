#![doc = include_str!("../docs/cluster.md")]

mod admission;
mod agreement;
mod client;
mod config;
mod directory;
mod error;
#[cfg(feature = "cluster-http")]
mod http;
#[cfg(feature = "redb")]
mod leaderless;
mod node;
mod registry;
mod secrets;
mod services;
mod settings;
mod signals;

pub use quorate_driver::handle::{Handle, Replicated};

pub use self::client::Client;
pub use self::config::Config;
pub use self::error::Error;
pub use self::node::Cluster;
pub use self::registry::{Event, ServiceStatus, Status};
