//! One rate limit across all instances of a service, without a central store (feature `distributed`).
//!
//! Each key has an owner on a hash ring of the members. The other nodes lease permits from it in batches, so
//! most checks are local. The keys of a stopped or silent owner go to the next node on the ring. A key's
//! bucket moves with it, so a deploy or a change of members renews no quota. Only a node that reaches a
//! majority grants permits. In a partition, each node of the minority admits its share of the quota.
//!
//! Start one [`Limiters`] in each process, and get a [`DistributedLimiter`] from it for each quota. With the
//! `quorate` crate, `Cluster::rate_limiter` does both. The [manual](crate::manual::distributed) states the
//! worst excess.
//!
//! # Example
//!
//! ```
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//! use quorate_resilience::distributed::Limiters;
//! use quorate_resilience::rate_limit::Quota;
//! use quorate_transport::{ClusterId, MemoryNetwork, NodeId};
//!
//! let network = MemoryNetwork::new(ClusterId::new(1));
//! let quota = Quota::per_second(1, 2)?;
//! let start = |node| Limiters::start(Arc::new(network.join(NodeId::new(node))), [1, 2]);
//! let first = start(1)?.limiter("api", quota)?;
//! let second = start(2)?.limiter("api", quota)?;
//!
//! first.check("alice").await?;
//! second.check("alice").await?;
//! assert!(first.check("alice").await.is_err(), "the two nodes have used the burst");
//! # Ok(()) }
//! ```

mod bucket;
mod config;
mod error;
mod lease;
mod limiter;
mod limiters;
mod link;
mod majority;
mod members;
mod owner;
mod peers;
mod quotas;
mod registry;
mod scale;
mod shared;
mod state;
mod status;
mod table;
mod task;
mod wire;

pub use quorate_core::{Checkable, InvalidConfig, NodeId};
pub use quorate_driver::handle::{Handle, Stop};
pub use quorate_transport::{ProtocolId, Transport};

pub use self::config::Config;
pub use self::error::StartError;
#[cfg(feature = "http")]
pub(crate) use self::lease::Decision;
pub use self::limiter::DistributedLimiter;
pub use self::limiters::Limiters;
#[cfg(feature = "http")]
pub(crate) use self::state::Check;
pub use self::status::{Cause, Event, Problem, Status};

/// The protocol on which the nodes lease permits and move buckets.
pub const PROTOCOL: ProtocolId = ProtocolId::new(0x0070);
