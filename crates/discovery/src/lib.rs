//! Service discovery: register an instance under a lease, and watch a service as a stream of snapshots.
//!
//! [`Discovery`] gives one API over all providers.
//!
//! | Provider | Feature | Registers | Source |
//! |---|---|---|---|
//! | [`Static`] | | no | lists that the program sets |
//! | `Dns` | `dns` | no | A, AAAA and SRV records |
//! | `Gossip` | `gossip` (default) | yes | the metadata of `quorate-membership` |
//! | `registry::Client` | `registry` (default) | yes | a registry embedded in your processes, on Raft |
//! | `etcd::Etcd` | `etcd` | yes | etcd |
//!
//! With the `balance` feature, `balancer.follow(watch)` feeds a `quorate-balance` load balancer.
//!
//! ```
//! use quorate_discovery::{Discovery, Health, Instance, Static};
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), quorate_discovery::Error> {
//!
//! let (a, b) = (Instance::new("a", "10.0.0.1:80"), Instance::new("b", "10.0.0.2:80"));
//! let lists = Static::new();
//! lists.set("orders", [a.clone(), b.clone()])?;
//!
//! let mut watch = Discovery::new(lists.clone()).watch("orders")?;
//! assert_eq!(watch.next().await.unwrap().ready().count(), 2);
//!
//! lists.set("orders", [a, b.with_health(Health::Draining)])?;
//! assert_eq!(watch.next().await.unwrap().ready().count(), 1);
//! # Ok(()) }
//! ```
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
mod fixed;
#[cfg(feature = "gossip")]
mod gossip;
mod instance;
pub mod provider;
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
pub use fixed::Static;
#[cfg(feature = "gossip")]
#[cfg_attr(docsrs, doc(cfg(feature = "gossip")))]
pub use gossip::Gossip;
pub use instance::{Health, Instance};
pub use provider::Provider;
pub use registration::Registration;
pub use watch::{Snapshot, Watch};

#[cfg(all(doctest, feature = "registry"))]
#[doc = include_str!("../README.md")]
#[doc = include_str!("../docs/operations.md")]
struct Pages;
