//! What a listing says about one lease.

use std::time::Duration;

use bytes::Bytes;

use super::wire::{Reader, Wire, wire_struct};
use crate::LeaseId;

/// A lease, from [`Kv::leases`](crate::Kv::leases).
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
#[non_exhaustive]
pub struct LeaseInfo {
    /// The ID, for [`Kv::revoke`](crate::Kv::revoke).
    pub id: LeaseId,
    /// The time to live that each renewal starts again.
    pub ttl: Duration,
    /// The time that was left at the store's latest write. [`Kv::time_to_live`](crate::Kv::time_to_live) is
    /// exact.
    pub remaining: Duration,
    /// The lease's first keys, in order: at most [`KEYS_MAX`](Self::KEYS_MAX).
    pub keys: Vec<Bytes>,
}

wire_struct!(LeaseInfo { id, ttl, remaining, keys });

impl LeaseInfo {
    /// The most keys that are listed for one lease.
    pub const KEYS_MAX: usize = 8;
}
