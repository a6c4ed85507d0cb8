//! One leader takes the writes and streams them to replicas, which are read from.
//!
//! ```
//! use std::sync::Arc;
//! use quorate_core::{ClusterId, NodeId};
//! use quorate_replication::{MemoryStorage, single_leader::{Config, Freshness, Promotion, Replica}};
//! use quorate_transport::MemoryNetwork;
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let network = MemoryNetwork::new(ClusterId::new(1));
//! let join = |node| Arc::new(network.join(NodeId::new(node)));
//! // With `founded_by` at the first start only: a founder that has lost its storage would found another log.
//! let config = |node: u64| Config::new(node, [1, 2]).founded_by(1);
//! let leader = Replica::start(join(1), MemoryStorage::drawn()?, config(1)).await?;
//! let replica = Replica::start(join(2), MemoryStorage::drawn()?, config(2)).await?;
//! let written = leader.put("key", "value").await?;
//! assert!(replica.fresh(Freshness::after(written)).get("key").await?.is_some());
//! replica.promote(Promotion::Lossless).await?;
//! # Ok(()) }
//! ```
//!
//! The application's records and the log of changes lie in one [`Storage`](crate::Storage). Who leads is decided
//! outside: by an operator, or by a program that watches the nodes. If that must be decided without either, or nothing
//! may ever be lost, `quorate-raft` is the cure.
//!
//! # What a failover can lose
//!
//! | [`Acknowledge`] | a write is done when | what is lost if the leader dies | when replicas are missing |
//! |---|---|---|---|
//! | `Asynchronous` | the leader has it on disk | whatever the new leader hadn't got: its [`Lag`], and what a leader that is only cut off takes until it hears of the new one; at most [`Config::exposed_max`] writes, if the most advanced replica takes over | it goes on |
//! | `SemiSynchronous(k)` | k replicas have it on disk too | nothing, by [`Promotion::Lossless`]; by [`Promotion::Forced`] what the chosen one hadn't got | writes end as unknown, at their deadline, and then their keys can't be read at the leader; all others can |
//! | `Synchronous` | all have it | nothing, whoever takes over | the same, with the first that is missing |
//!
//! That is about writes that are acknowledged by the configured rule. One for which a weaker rule was
//! [chosen](Replica::acknowledged) can be lost as that rule says, in a lossless promotion too.
//!
//! `cargo test -p quorate-replication --test integration single_leader::failovers::what_a_failover -- --nocapture` measures it: sixty times
//! each, a leader that gets a write a millisecond dies, or is cut off from all but its clients, which go on; 100 ms
//! later one of two replicas takes over, the near one (half a millisecond away) or the far one (some 4 to 10 ms).
//!
//! | mode | the leader | who takes over | acknowledged | lost | at most at once |
//! |---|---|---|---|---|---|
//! | asynchronous | dies | the near one, forced | 5951 | 0 | 0 |
//! | asynchronous | dies | the far one, forced | 5951 | 389 | 17 |
//! | asynchronous | is cut off | the near one, forced | 24000 | 18066 | 377 |
//! | asynchronous, 10 exposed | is cut off | the near one, forced | 6421 | 487 | 10 |
//! | semi-synchronous, 1 of 2 | dies | the far one, forced | 5821 | 272 | 16 |
//! | semi-synchronous, 1 of 2 | dies | the far one, lossless | 5821 | 0 | 0 |
//! | semi-synchronous, 1 of 2 | is cut off | the far one, lossless | 5821 | 0 | 0 |
//! | synchronous | dies | the far one, forced | 4575 | 0 | 0 |
//!
//! An epoch fences the old leader: whoever has heard of a later one acknowledges nothing of an earlier. When the old
//! leader comes back, it finds where the logs part, hands out each write that was lost ([`Event::Lost`]), takes them
//! back, and fetches the keys they had changed.
//!
//! # Promotions that fail
//!
//! A lossless promotion first asks the others whether it can succeed, and changes nothing if it can't: the old leader goes
//! on. Only if others go out of reach in the moment between is there no leader for a while
//! ([`Error::Leaderless`]). Then the old one offers itself again, after five times [`Config::idle`] and
//! [`Config::resend_after`] together without a word of the new one; the node that has failed after ten times; and the
//! others later. They too lead only if nothing is lost by it, and if nobody whom they reach has followed the new one: a
//! leader that dies later is replaced by nobody but you.
//!
//! # Reads
//!
//! A replica answers with what it has, unless [`Freshness`] demands more: to see a certain write or an earlier read, or
//! to be no staler than some time. The bound needs no synchronized clocks: a replica knows when it asked, and the
//! leader how far it was then, and by whom it was still followed. A write that was lost in a failover is told from one
//! that is late ([`Error::Lost`]).
//!
//! The leader shows a write when its writer may hear that it is done. So a leader without replicas goes on to answer,
//! also after a failover, but for keys whose last write it could not have acknowledged ([`Error::Unacknowledged`]).
//! Linearizable reads stop with the writes. It remembers 8 MiB of such keys: with more, all
//! others wait too.
//!
//! # Costs and bounds
//!
//! A write takes one sync at the leader, then a message to each replica and a sync there; those that come in meanwhile
//! share the next. A replica asks for one batch at a time, so one that is slow holds up nobody and fills no queue. One
//! that was away for longer than the log ([`Config::log_bytes_max`]) fetches all records, part by part, while the log
//! goes on. Until it has them it neither counts nor is read, and what it had is gone: to lose another disk meanwhile is
//! to lose two. So does a node with a new storage; and its leader has to hear from all others, but for those that are
//! new too, that it still is the right one. A dead node delays that until it is back, replaced by one with a new
//! storage, or no member any more.
//!
//! All members are configured. To change them, restart the nodes with another configuration, one after another, and
//! promote none meanwhile. With more members, the leader comes last: before, it takes no word of the new ones, and
//! whoever might replace it must ask enough of them. With fewer, it comes first, and the others only when they have
//! caught up with it: what it had acknowledged with those that go is then on those that stay.

mod config;
mod entry;
mod error;
mod fill;
mod follow;
mod io;
mod lead;
mod log;
mod message;
mod node;
mod promote;
mod read;
mod reign;
#[cfg(feature = "driver")]
mod replica;
mod serve;
mod standing;
mod status;
mod tentative;
pub mod wire;

pub use config::{Acknowledge, Config, Start};
pub use entry::{Change, Epoch, Mark};
pub use error::Error;
pub use io::{Event, Freshness, Input, Output, Promotion, RECORDS, Recovered, Reply, Request, RequestId};
pub use log::{Base, Run};
pub use message::{Body, Message, Wanted};
pub use node::Node;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use replica::{Replica, SINGLE_LEADER_PROTOCOL};
pub use status::{Lag, Status};
