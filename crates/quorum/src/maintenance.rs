//! The background work that makes the replicas converge, and removes what they need no longer.
//!
//! A replica can miss a write in several ways, and each has its remedy:
//!
//! | The replica | Remedy |
//! |---|---|
//! | was down for a short time | hinted handoff and read repair, in [`replication`](crate::replication) |
//! | lacks any write, even of a key that is never read | [`anti_entropy`] (Dynamo, section 4.7) |
//! | is new, or has lost its disk | [`state_transfer`] (section 4.9) |
//! | has a corrupt record | [`record_repair`] |
//!
//! | Garbage | Removed by |
//! |---|---|
//! | tombstones past the grace period | [`tombstone_purge`] |
//! | expired values, and the metadata of sets, maps and counters | [`cleanup`] |
//! | keys that have moved to other nodes | [`storage_scan`] |
//!
//! Keys wait for their turn in a bounded [`schedule`], and the [`sweep`] finds those that did not fit.
//! `procedure` takes an operator's membership change or repair through its steps.

pub(crate) mod anti_entropy;
pub(crate) mod cleanup;
pub(crate) mod procedure;
pub(crate) mod record_repair;
mod schedule;
pub(crate) mod state_transfer;
pub(crate) mod storage_scan;
pub(crate) mod sweep;
pub(crate) mod tombstone_purge;
