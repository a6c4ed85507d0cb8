//! Gossip cluster membership and failure detection: SWIM with Lifeguard, as a sans-IO core and a Tokio driver.
//! A node starts with the address of one seed, learns the other members, and is dropped when it dies.
//!
//! | Task | Use |
//! |---|---|
//! | Join a cluster over a [`Transport`](quorate_transport::Transport) | [`Membership`], [`Config`] |
//! | Feed a hash ring or a load balancer | [`Membership::watch`] |
//! | React to single changes | [`Membership::events`] |
//! | Skip suspected nodes in other quorate crates | [`Liveness`], which `Membership` implements |
//! | Run the protocol in a simulator or another runtime | [`swim`] |
//!
//! The crate's `README.md` lists limits and guarantees. See also `docs/operations.md` and `docs/design.md`.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), quorate_membership::Error> {
//! use std::{sync::Arc, time::Duration};
//! use quorate_membership::{Config, Membership, NodeId};
//! use quorate_transport::{ClusterId, MemoryNetwork};
//!
//! let network = MemoryNetwork::new(ClusterId::new(1));
//! let config = Config::default().with_seeds(["memory:1"]);
//! let first = Membership::start(Arc::new(network.join(NodeId::new(1))), config.clone())?;
//! let second = Membership::start(Arc::new(network.join(NodeId::new(2))), config)?;
//!
//! second.joined(Duration::from_secs(10)).await?;
//! assert_eq!(second.members().len(), 2);
//! second.leave().await?;
//! assert_eq!(first.members().len(), 1);
//! # Ok(()) }
//! ```

#![forbid(unsafe_code)]

mod config;
mod error;
mod host;
mod member;
mod membership;
mod network;
pub mod swim;

pub use config::{Config, METADATA_MAX};
pub use error::{Error, SeedError};
pub use member::{Event, Member, Members};
pub use membership::Membership;
pub use network::PROTOCOL;
pub use quorate_core::{Liveness, NodeId};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
#[doc = include_str!("../docs/routing.md")]
struct Pages;
