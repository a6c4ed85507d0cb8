//! The operations of the log.

use std::cmp::Ordering;

use bytes::Bytes;

use super::{Query, cost};

/// Operations applied together, in order. Pipelined writes form one batch, so they cost one log entry and one
/// consensus round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch(pub Vec<Op>);

/// One step of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Sets a key.
    Set {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
        /// The condition for setting it.
        condition: Condition,
        /// Whether to return the previous value.
        previous: Previous,
        /// What happens to the key's expiry.
        expiry: Expiry,
    },
    /// Sets several keys, or none of them.
    SetMany(Vec<(Bytes, Bytes)>),
    /// Removes keys.
    Delete(Vec<Bytes>),
    /// Adds to a decimal integer; an absent key counts as zero.
    Add {
        /// The key.
        key: Bytes,
        /// The amount to add.
        delta: i64,
    },
    /// Appends to a value; an absent key counts as empty.
    Append {
        /// The key.
        key: Bytes,
        /// The bytes to append.
        value: Bytes,
    },
    /// Removes every key.
    Clear,
    /// Sets a key's expiry. A deadline that has passed removes the key.
    Expire {
        /// The key.
        key: Bytes,
        /// The new deadline.
        deadline: Deadline,
        /// Whether the key must have an expiry (XX), or none (NX).
        condition: Condition,
        /// How the new deadline must compare with the old one (GT, LT). No expiry counts as infinite.
        order: Option<Ordering>,
    },
    /// Removes a key's expiry.
    Persist(Bytes),
    /// A read between the writes of a transaction.
    Read(Query),
    /// Skips the rest of the batch unless the store has room for this many bytes.
    Reserve(u64),
    /// Frees up to [`SWEEP_KEYS_MAX`](super::SWEEP_KEYS_MAX) expired keys, and answers how many.
    Sweep,
}

impl Op {
    /// The most bytes that it can add to the store.
    pub fn growth_max(&self) -> u64 {
        match self {
            Self::Set { key, value, .. } | Self::Append { key, value } => cost(key.len(), value.len()),
            Self::SetMany(pairs) => pairs.iter().map(|(key, value)| cost(key.len(), value.len())).sum(),
            Self::Add { key, .. } => cost(key.len(), "-9223372036854775808".len()),
            _ => 0,
        }
    }

    /// Its equivalent for a store in which no key expires, if it has one.
    pub fn without_expiry(self) -> Option<Self> {
        match self {
            Self::Set { key, value, condition, previous, expiry: Expiry::Never | Expiry::Keep } => {
                Some(Self::Set { key, value, condition, previous, expiry: Expiry::Never })
            }
            op @ (Self::SetMany(_)
            | Self::Delete(_)
            | Self::Add { .. }
            | Self::Append { .. }
            | Self::Clear) => Some(op),
            _ => None,
        }
    }
}

/// When a key is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// In any case.
    Always,
    /// If there is no such key.
    Absent,
    /// If there is one already.
    Present,
}

impl Condition {
    /// Whether it holds for something that exists, or does not.
    pub const fn holds(self, exists: bool) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => !exists,
            Self::Present => exists,
        }
    }
}

/// Whether a set returns the previous value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Previous {
    /// Returns only whether the key was set.
    Keep,
    /// Returns the previous value.
    Tell,
}

/// What a set does with the key's expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Removes it.
    Never,
    /// Keeps it (KEEPTTL).
    Keep,
    /// Replaces it.
    Set(Deadline),
}

/// When a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// This many milliseconds after the leader's stamp on the batch.
    After(i64),
    /// At this Unix time, in milliseconds.
    At(i64),
}

impl Deadline {
    pub(super) fn resolve(self, now: u64) -> u64 {
        let at = match self {
            Self::After(millis) => millis.saturating_add_unsigned(now),
            Self::At(at) => at,
        };
        u64::try_from(at).unwrap_or(0)
    }
}
