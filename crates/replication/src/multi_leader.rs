//! Multi-leader (active-active) replication: each site accepts writes and replicates them asynchronously.
//!
//! ```
//! use std::sync::Arc;
//! use quorate_replication::{ClusterId, NodeId};
//! use quorate_replication::{MemoryStorage, multi_leader::{Config, Site}};
//! use quorate_transport::MemoryNetwork;
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let network = MemoryNetwork::new(ClusterId::new(1));
//! let join = |node| Arc::new(network.join(NodeId::new(node)));
//! let vienna = Site::start(join(1), MemoryStorage::drawn()?, Config::new(1).link(2)).await?;
//! let lima = Site::start(join(2), MemoryStorage::drawn()?, Config::new(2).link(1)).await?;
//! vienna.put("key", "value").await?;
//! lima.until(|status| status.changes > 0).await?;
//! assert_eq!(lima.get("key").await?.as_deref(), Some(&b"value"[..]));
//! # Ok(()) }
//! ```
//!
//! # Guarantees
//!
//! - A site serves requests without contacting others. An acknowledged write is durable there, and eventually reaches
//!   the sites connected to it by a path of links.
//! - Sites that received the same writes hold the same records, regardless of order and duplicates, so they converge
//!   after a partition.
//! - A write replaces the versions that it has seen. [`Conflicts`] resolves concurrent writes, by default with
//!   last-writer-wins.
//! - Clocks only decide conflicts. A site whose clock is ahead wins them and causes [`Event::Ahead`], but blocks no
//!   link. Timestamps recover when the clock is corrected.
//! - A late copy of a deleted version does not restore it.
//! - A record that cannot be decoded is repaired once all linked sites have answered. Until then, this site forwards
//!   neither that key nor later changes.
//! - A site that restarts with empty storage gets its replicated writes back. Its new store ID keeps new writes
//!   distinct from them.
//!
//! # Limits
//!
//! - There is no order across keys, and a client that switches sites can read older values.
//! - Do not restore a site from a backup or reuse its store ID. Peers would take its first new writes for ones they
//!   already hold ([`Event::Rewound`]).
//! - After a tombstone is evicted ([`Config::removed_max`]), a concurrent put can win over the delete despite an
//!   earlier timestamp.
//! - Records have no checksum, so corruption within a value goes undetected unless the storage reports it.
//!
//! # Topologies
//!
//! Sites forward what they receive, so a ring, star, line or mesh all work. Each pull request carries a version vector,
//! and the peer omits the writes that it covers, except deletes. This prevents loops. More links tolerate more
//! failures, but can deliver a change twice.
//!
//! # Filters
//!
//! A link can be limited to key [prefixes](Scope), separately for each direction. Neither writes nor deletes of other
//! keys cross it. A site holds the union of what its links deliver and can forward only that: if A sends B only `eu/`
//! keys, C cannot get A's other keys through B. Widening a filter resends all matching records.
//!
//! # Costs
//!
//! A write takes one sync at each site. A site indexes its keys by latest change, at about 30 bytes plus the key. A
//! peer's position in that index survives restarts of both sites.
//!
//! A peer that misses more than [`Config::removed_max`] deletes does one full resynchronization, even while writes and
//! deletes continue. Each store ID that ever wrote a record adds about 25 bytes to it.

mod config;
mod conflicts;
mod error;
mod io;
mod knowledge;
mod mend;
mod message;
mod node;
mod pull;
mod record;
mod scope;
mod serve;
#[cfg(feature = "driver")]
mod site;
mod turn;
pub mod wire;

pub use config::Config;
pub use conflicts::{Conflicts, ResolveFn};
pub use error::Error;
pub use io::{Context, Event, Input, Output, Recovered, Reply, Request, RequestId, Seen};
pub use message::{Message, Place};
pub use node::{Lag, Node, Status};
pub use record::{Record, Version};
pub use scope::Scope;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use site::{MULTI_LEADER_PROTOCOL, Site};
