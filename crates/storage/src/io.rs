//! Inputs and outputs that the sans-IO state machines of the replication styles share.

use quorate_core::BootId;

pub use crate::work::{Finished, ReadId, Work};

/// The priority of a message, which selects its transport lane.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Urgency {
    /// Latency-sensitive traffic.
    Normal,
    /// Background data transfer.
    Bulk,
}

/// Identifies a storage write. Completions from an earlier process incarnation do not match it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WriteId {
    /// The process incarnation.
    pub boot: BootId,
    /// The sequence number, starting at 1.
    pub sequence: u64,
}
