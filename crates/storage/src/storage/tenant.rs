use std::fmt;

use bytes::Bytes;

use crate::{StateName, StorageError};

/// The replication style whose data a [`Storage`](crate::Storage) holds.
///
/// Styles cannot share storage. Each uses its own range of metadata names, which identifies it at startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Tenant {
    /// A leaderless node.
    Quorums,
    /// A single-leader node.
    SingleLeader,
    /// A multi-leader site.
    MultiLeader,
}

impl Tenant {
    /// Refuses storage that holds another style's metadata.
    #[doc(hidden)]
    pub fn check(self, states: &[(StateName, Bytes)]) -> Result<(), StorageError> {
        let mut tenants = states.iter().filter_map(|(name, _)| Self::of(*name));
        match tenants.find(|tenant| *tenant != self) {
            Some(other) => Err(StorageError::Taken(other)),
            None => Ok(()),
        }
    }

    /// The style that uses a metadata name, given by its upper byte.
    const fn of(name: StateName) -> Option<Self> {
        match name.0 >> 8 {
            0 => Some(Self::Quorums),
            1 => Some(Self::SingleLeader),
            2 => Some(Self::MultiLeader),
            _ => None,
        }
    }
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Quorums => "a leaderless store",
            Self::SingleLeader => "a single-leader replica",
            Self::MultiLeader => "a multi-leader site",
        })
    }
}
