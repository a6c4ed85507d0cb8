//! The results of operations and queries, shared by both stores.

use bytes::Bytes;
use quorate_core::Outcome;

use super::Page;

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It was done.
    Done,
    /// There was no value, or the condition did not hold.
    Absent,
    /// The value that was there before.
    Value(Bytes),
    /// A count, a length or a sum.
    Integer(i64),
    /// Nothing was changed: the value is not a decimal integer of 64 bits.
    NotInteger,
    /// Nothing was changed: the sum does not fit in 64 bits.
    Overflow,
    /// Nothing was changed: the value would exceed [`VALUE_BYTES_MAX`](super::VALUE_BYTES_MAX).
    TooLong,
    /// Nothing was changed: the store would exceed [`STORE_BYTES_MAX`](super::STORE_BYTES_MAX).
    Full,
    /// The result of a read in a transaction.
    Found(Found),
    /// The read was skipped: earlier ones in its transaction returned
    /// [`READ_BYTES_MAX`](super::READ_BYTES_MAX).
    ReadLimit,
}

/// What a query found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// A value, if there is one.
    Value(Option<Bytes>),
    /// Several values.
    Values(Vec<Option<Bytes>>),
    /// A value or an error for each key.
    Each(Vec<Result<Option<Bytes>, Refused>>),
    /// A number.
    Integer(i64),
    /// Unfiltered keys and the pattern. Matching happens later, so that it does not block the store.
    Page(Page, Option<Bytes>),
}

impl Found {
    /// The memory that the result may keep alive, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let size = |bytes: Option<&Bytes>| size_of::<Bytes>() + bytes.map_or(0, Bytes::len);
        match self {
            Self::Value(value) => size(value.as_ref()),
            Self::Values(values) => values.iter().map(Option::as_ref).map(size).sum(),
            Self::Each(values) => values.iter().flatten().map(Option::as_ref).map(size).sum(),
            Self::Page(page, _) => page.keys.iter().map(Some).map(size).sum(),
            Self::Integer(_) => 0,
        }
    }
}

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Refused {
    /// Whether it took effect.
    pub outcome: Outcome,
    /// The failure category.
    pub obstacle: Obstacle,
    /// The error message.
    pub text: String,
}

/// The category of a request failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Too few nodes are reachable.
    Down,
    /// The cluster is overloaded or in transition.
    Busy,
    /// The key has several values, and one was wanted.
    Conflict,
    /// The store does not support the request.
    Unsuited,
}

impl Refused {
    /// A request that the store does not support, and that had no effect.
    pub fn unsuited(text: &str) -> Self {
        Self { outcome: Outcome::NotDone, obstacle: Obstacle::Unsuited, text: text.to_owned() }
    }
}
