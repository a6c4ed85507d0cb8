//! The store's limits, and how much of them it uses.

use crate::Revision;
use crate::types::wire::{Reader, Wire, wire_struct};

/// The store's capacity. It is replicated: change it with [`Kv::set_limits`](crate::Kv::set_limits).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct Limits {
    /// The most bytes of current keys and values, plus 128 for each key and lease. At the limit, only writes
    /// that do not grow the store succeed. Default 2 GiB.
    pub bytes_max: u64,
    /// The most bytes of history, for watches and scans of earlier revisions. A change counts its key, its
    /// old and its new value, and about 128 more. The oldest revisions are dropped first. Default 64 MiB.
    /// [`Store::with_history_age`](crate::Store::with_history_age) also drops them by age.
    pub history_bytes_max: u64,
}

wire_struct!(Limits { bytes_max, history_bytes_max });

impl Limits {
    /// Sets [`bytes_max`](Self::bytes_max).
    #[must_use]
    pub fn with_bytes_max(self, bytes_max: u64) -> Self {
        Self { bytes_max, ..self }
    }

    /// Sets [`history_bytes_max`](Self::history_bytes_max).
    #[must_use]
    pub fn with_history_bytes_max(self, history_bytes_max: u64) -> Self {
        Self { history_bytes_max, ..self }
    }
}

/// Replicas replay their logs with these, so they cannot change.
impl Default for Limits {
    fn default() -> Self {
        Self { bytes_max: 2 << 30, history_bytes_max: 64 << 20 }
    }
}

/// The store's revision and size, from [`Kv::usage`](crate::Kv::usage).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
#[non_exhaustive]
pub struct Usage {
    /// The current revision.
    pub revision: Revision,
    /// The oldest revision that can be scanned or watched.
    pub oldest_revision: Revision,
    /// The number of keys.
    pub keys: u64,
    /// The number of leases.
    pub leases: u64,
    /// What counts against [`Limits::bytes_max`].
    pub bytes: u64,
    /// What counts against [`Limits::history_bytes_max`].
    pub history_bytes: u64,
    /// The limits in force.
    pub limits: Limits,
}

wire_struct!(Usage { revision, oldest_revision, keys, leases, bytes, history_bytes, limits });
