//! The version of one key in a session token.

use std::fmt;

use quorate_core::StoreId;

use crate::types::version::{Seen, Stamp};

/// A version. Its `Ord` is arbitrary, and only lets dependencies be compared.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum VersionOf {
    Stamp(Stamp),
    Dots(Vec<(StoreId, u64)>),
}

impl VersionOf {
    pub(super) fn of(seen: &Seen) -> Option<Self> {
        match seen {
            Seen::Nothing => None,
            Seen::Stamp(stamp) => Some(Self::Stamp(*stamp)),
            Seen::Dots(dots) => Some(Self::Dots(dots.iter().collect())),
        }
    }

    /// Whether `other` includes this version.
    pub(super) fn is_within(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Stamp(this), Self::Stamp(other)) => this <= other,
            (Self::Dots(this), Self::Dots(other)) => this.iter().all(|(store, count)| {
                let found = other.binary_search_by_key(store, |(store, _)| *store);
                found.is_ok_and(|at| other[at].1 >= *count)
            }),
            _ => false,
        }
    }

    pub(super) fn join(&mut self, other: Self) {
        match (self, other) {
            (Self::Stamp(this), Self::Stamp(other)) => *this = (*this).max(other),
            (Self::Dots(this), Self::Dots(other)) => {
                for (store, count) in other {
                    match this.binary_search_by_key(&store, |(store, _)| *store) {
                        Ok(at) => this[at].1 = this[at].1.max(count),
                        Err(at) => this.insert(at, (store, count)),
                    }
                }
            }
            // After a hash collision across modes, or in a recreated keyspace, the new version wins.
            (this, other) => *this = other,
        }
    }
}

impl fmt::Debug for VersionOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stamp(stamp) => write!(f, "{stamp:?}"),
            Self::Dots(dots) => write!(f, "{dots:?}"),
        }
    }
}
