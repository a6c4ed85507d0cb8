//! The background work that keeps the replicas equal: anti-entropy, state transfer and the removal of garbage.

pub(crate) mod anti_entropy;
pub(crate) mod cleanup;
#[cfg(feature = "procedures")]
pub(crate) mod procedure;
pub(crate) mod record_repair;
mod schedule;
pub(crate) mod state_transfer;
pub(crate) mod storage_scan;
pub(crate) mod sweep;
pub(crate) mod tombstone_purge;
