#![cfg_attr(feature = "registry", doc = include_str!("../README.md"))]
#![cfg_attr(
    not(feature = "registry"),
    doc = "Service discovery: register an instance under a lease, and watch a service as a stream of snapshots."
)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "balance")]
mod balance;
pub mod conformance;
mod discovery;
#[cfg(feature = "dns")]
mod dns;
mod error;
#[cfg(feature = "etcd")]
#[cfg_attr(docsrs, doc(cfg(feature = "etcd")))]
pub mod etcd;
mod failover;
mod fixed;
#[cfg(feature = "gossip")]
mod gossip;
pub mod handle;
mod instance;
pub mod manual;
pub mod provider;
mod publisher;
mod registration;
#[cfg(feature = "registry")]
#[cfg_attr(docsrs, doc(cfg(feature = "registry")))]
pub mod registry;
mod watch;
#[cfg(any(feature = "gossip", feature = "registry"))]
mod wire;

pub use discovery::Discovery;
#[cfg(feature = "dns")]
#[cfg_attr(docsrs, doc(cfg(feature = "dns")))]
pub use dns::Dns;
pub use error::Error;
pub use failover::FailoverWatch;
pub use fixed::Static;
#[cfg(feature = "gossip")]
#[cfg_attr(docsrs, doc(cfg(feature = "gossip")))]
pub use gossip::Gossip;
pub use instance::{Health, Instance};
pub use provider::Provider;
pub use quorate_driver::Handle;
pub use registration::Registration;
pub use watch::{Snapshot, Watch};
