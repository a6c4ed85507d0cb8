//! Input and output types that the three state machines share.

use bytes::Bytes;
use quorate_core::{BootId, StoreId};

use crate::storage::StateName;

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

/// The stored state from which a node starts.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The store ID.
    pub store: StoreId,
    /// All metadata entries, in any order.
    pub states: Vec<(StateName, Bytes)>,
}
