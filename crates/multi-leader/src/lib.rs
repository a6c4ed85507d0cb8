//! Multi-leader (active-active) replication: each site accepts writes and replicates them asynchronously.
//!
//! ```
//! use std::sync::Arc;
//! use quorate_transport::{ClusterId, NodeId};
//! use quorate_multi_leader::{Config, Site};
//! use quorate_multi_leader::storage::MemoryStorage;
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
//! - Under last-writer-wins, a delete beats an earlier put however late that arrives. A late copy of a deleted version
//!   does not restore it under any policy.
//! - Clocks only decide conflicts, and a wrong one blocks no link. One that is ahead causes [`Event::Ahead`]. Under
//!   last-writer-wins, sites correct for errors above a minute (or [`Config::drift_max`], if greater), and a timestamp
//!   that far in the future on both ends of a link loses its conflicts.
//! - A site that restarts on empty storage, a [backup](Site::backup) or an older copy of its file gets back the writes
//!   that other sites hold. Its new writes are distinct from them, and deleted keys stay deleted.
//! - A site refuses the storage of another node or conflict policy. It replicates nothing with a site of another
//!   cluster unless the operator [merges](Site::merge_with) them.
//! - Records, index entries and metadata have checksums. A corrupt record is repaired once all linked sites have
//!   answered. Until then, reads of it fail, and this site forwards neither that key nor later changes.
//! - A slow link does not cause data in flight to be sent again.
//!
//! # Limits
//!
//! - There is no order across keys, and a client that switches sites can read older values. A restored site serves
//!   old values until it has [caught up](Site::catch_up_with).
//! - Under last-writer-wins, no tombstone is evicted while a site within 16 links is unreachable, whatever
//!   [`Config::removed_max`] is. An evicted delete cannot beat a put from further away, from a site that is linked
//!   later, or from a restored disk that was its only copy.
//! - Clock errors below a minute decide conflicts. So does a future timestamp that real time has passed before the
//!   conflict is seen. With siblings, a wrong clock loses no value but changes their order.
//! - Sites recognize another cluster only if both have met a site with the other's node ID. A site that has met none
//!   joins the first cluster that it hears.
//! - Sites of version 0.1.0 interoperate, but are not checked and give none of the guarantees for restores, evicted
//!   tombstones, wrong clocks or checksums.
//!
//! `docs/operations.md` in the crate's source has the operating procedures.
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
//! A write takes one sync at each site. A site indexes its keys by latest change, at about 35 bytes plus the key on
//! disk and 20 to 40 bytes in memory. It reads that index at startup, before it serves requests. A peer's position in
//! the index survives restarts of both sites.
//!
//! A peer that misses an evicted tombstone does one full resynchronization, even while writes and deletes continue. The
//! sender holds its keys in memory meanwhile.
//!
//! Each start of a site that is followed by a write adds about 20 bytes to the version vector in pulls and replies, and
//! to the records that it writes. A vector holds 65,535 such entries.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod apply;
mod audit;
mod catch_up;
mod config;
mod conflicts;
mod epochs;
mod error;
mod evict;
mod header;
mod horizon;
mod index;
mod io;
mod knowledge;
mod mend;
mod message;
mod metadata;
mod node;
mod pull;
mod record;
mod recovery;
mod resend;
mod roster;
mod scope;
mod serve;
#[cfg(feature = "driver")]
mod site;
mod stamp;
mod turn;
pub mod wire;

pub use config::Config;
pub use conflicts::{Conflicts, ResolveFn};
pub use error::Error;
pub use io::{Context, Event, Input, Output, Recovered, Reply, Request, RequestId, Seen};
pub use message::{Message, Place};
pub use metadata::change_conflicts;
pub use node::{Lag, Node, Status};
pub use quorate_storage as storage;
pub use record::{Record, Version};
pub use scope::Scope;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use site::{MULTI_LEADER_PROTOCOL, Site};

#[cfg(all(doctest, feature = "driver"))]
#[doc = include_str!("../README.md")]
struct Readme;
