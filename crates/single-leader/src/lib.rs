//! Single-leader (primary-backup) replication: the leader accepts writes and streams its log to followers, which serve
//! reads.
//!
//! ```
//! use std::sync::Arc;
//! use quorate_transport::{ClusterId, NodeId};
//! use quorate_single_leader::{Config, Freshness, Promotion, Replica};
//! use quorate_single_leader::storage::MemoryStorage;
//! use quorate_transport::MemoryNetwork;
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let network = MemoryNetwork::new(ClusterId::new(1));
//! let join = |node| Arc::new(network.join(NodeId::new(node)));
//! // Use `founded_by` on the first start only: after a disk loss it would create a second log.
//! let config = |node: u64| Config::new(node, [1, 2]).founded_by(1);
//! let leader = Replica::start(join(1), MemoryStorage::drawn()?, config(1)).await?;
//! let replica = Replica::start(join(2), MemoryStorage::drawn()?, config(2)).await?;
//! let written = leader.put("key", "value").await?;
//! assert!(replica.fresh(Freshness::after(written)).get("key").await?.is_some());
//! replica.promote(Promotion::Lossless).await?;
//! # Ok(()) }
//! ```
//!
//! The records and the log share one [`Storage`](quorate_storage::Storage). The crate's `docs/operations.md` covers
//! bootstrap, backup and restore, corruption and upgrades.
//!
//! # Limits
//!
//! - There is no automatic failover. An operator or supervisor promotes a new leader. For leader election, use
//!   `quorate-raft`.
//! - A restarted node checks with its peers that its storage is not an older copy. While a peer is down, this can delay
//!   writes and promotions by five times the sum of [`Config::idle`] and [`Config::resend_after`].
//! - That check needs a reachable node that holds the later writes. Without one, a lossless promotion can lose them, or
//!   the logs fork ([`Event::Diverged`]). A backup made with [`Replica::backup`] has neither risk.
//! - Records are verified on access ([`Error::Corrupt`]) and repaired from a peer. There is no background scrub.
//!
//! # What a failover can lose
//!
//! | [`Acknowledge`] | A write returns when it is durable on | Acknowledged writes lost with the leader | With followers down |
//! |---|---|---|---|
//! | `Asynchronous` | the leader | the new leader's [`Lag`], and writes that a partitioned old leader still accepts; at most [`Config::exposed_max`] if the most advanced follower is promoted | writes continue |
//! | `SemiSynchronous(k)` | the leader and `k` followers | none with [`Promotion::Lossless`]; those that the new leader lacks with [`Promotion::Forced`] | below `k`, writes time out with an unknown outcome |
//! | `Synchronous` | all nodes | none | writes time out if any is down |
//!
//! A write that [overrides](Replica::acknowledged) the configured mode with a weaker one can be lost even in a lossless
//! promotion.
//!
//! Epochs fence the old leader: a node that has seen a newer epoch acknowledges nothing from an older one. When the old
//! leader returns, it finds where the logs diverge and refetches the keys of the lost writes. It then emits
//! [`Event::Lost`] for each and rolls them back.
//!
//! # Failed promotions
//!
//! A lossless promotion first checks with the peers that it can succeed, and otherwise changes nothing. If peers become
//! unreachable after that check, the group temporarily has no leader ([`Error::Leaderless`]).
//!
//! The old leader then tries to resume after five times the sum of [`Config::idle`] and [`Config::resend_after`]. The
//! failed candidate tries after ten times, and the other nodes later. These attempts are lossless too, and proceed only
//! if no reachable node has followed the new leader.
//!
//! # Reads
//!
//! A follower returns its local data unless [`Freshness`] requires a log position or a staleness bound. The bound is
//! measured from the follower's own requests, so it needs no synchronized clocks. A read that waits for a write lost in
//! a failover fails with [`Error::Lost`].
//!
//! The leader shows a write once it is acknowledged. Without followers it still serves reads, also after a failover,
//! except linearizable reads and keys with an unacknowledged write ([`Error::Unacknowledged`]). It tracks 8 MiB of such
//! keys; beyond that, all reads wait.
//!
//! # Costs and catch-up
//!
//! A write takes one sync on the leader, then one message and one sync per follower. Concurrent writes share them.
//! Followers pull one batch at a time, so a slow one builds no queue and does not delay the others. A batch is
//! resent only after the follower has shown that it was lost.
//!
//! A follower that falls behind the retained log ([`Config::log_bytes_max`]) does a full state transfer while writes
//! continue. Until that ends, it neither acknowledges writes nor serves reads. It keeps its old records until the new
//! ones are complete, so it needs disk space for both.
//!
//! A node with empty storage does the same. In addition, all other nodes that are not new must confirm the leader. A
//! dead node delays this until it returns, is replaced or is removed.
//!
//! # Changing members
//!
//! Restart the nodes one at a time with the new [`Config::members`], and promote none meanwhile.
//!
//! - To add members, restart the leader last, so that any successor knows the new nodes before their acknowledgements
//!   count. Then wait for [`Status::is_full`] on the new nodes: until then, a lossless promotion may lack peers.
//! - To remove members, restart the leader first. Then make one [`Acknowledge::Synchronous`] write, so that the
//!   remaining nodes hold all acknowledged writes, and restart the others.
//!
//! A lossless promotion of a node that lacks one of the leader's members fails with [`Error::Mismatch`].

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod config;
mod context;
mod election;
mod entry;
mod envelope;
mod error;
mod followers;
mod format;
mod handshake;
mod held;
mod io;
mod log;
mod message;
mod metadata;
mod node;
mod pull;
mod reads;
mod records;
mod repair;
#[cfg(feature = "driver")]
mod replica;
mod restart;
mod resync;
mod status;
mod stored_log;
mod sync_state;
mod tentative;
mod transfer;
pub mod wire;
mod writes;

pub use config::{Acknowledge, Config, Start};
pub use entry::{Change, Epoch, Mark};
pub use error::Error;
pub use io::{Event, Freshness, Input, Output, Promotion, RECORDS, Recovered, Reply, Request, RequestId};
pub use log::{Base, Run};
pub use message::{Body, Message, Wanted};
pub use node::Node;
pub use quorate_storage as storage;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use replica::{Replica, SINGLE_LEADER_PROTOCOL};
pub use status::{Lag, Status};

#[cfg(all(doctest, feature = "driver"))]
#[doc = include_str!("../README.md")]
struct Readme;
