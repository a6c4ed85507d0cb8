use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::KeyspaceId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};

use super::io::{CHECKSUMS, RECORDS, STAGED};

/// What a node lacks. Only a full one is read from, counts for acknowledgements and promotions, and can lead.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Standing {
    /// Nothing: its records are exactly what its log makes, and include all that the node has ever acknowledged.
    Full,
    /// The storage is new. Its records are exact, but an earlier one may have acknowledged more: up to this index, once
    /// known.
    New { through: Option<u64> },
    /// What it has can't be used, and is being removed.
    Clearing,
    /// It fetches all records, and has those before this key. They are as of some entry up to `through`.
    Filling { cursor: Bytes, through: u64 },
    /// These keys had their values from entries that were lost. From `next` on they are still to be fetched; without
    /// it, all are here, and right once the log has come to `through`. Should the leader be replaced before, all are
    /// fetched anew.
    Mending { keys: BTreeSet<Bytes>, next: Option<Bytes>, through: u64 },
    /// It has all records, which are right once its log has come so far.
    Settling { through: u64 },
    /// The staged records are complete and match the log. This keyspace is being emptied: first the old records and
    /// their checksums, if all are replaced, then the staged ones, which move into place.
    Installing { keyspace: KeyspaceId },
}

impl Standing {
    /// With all of these keys still to be fetched.
    pub(crate) const fn mending(keys: BTreeSet<Bytes>) -> Self {
        Self::Mending { keys, next: Some(Bytes::new()), through: 0 }
    }

    pub(crate) const fn is_installing(&self) -> bool {
        matches!(self, Self::Installing { .. })
    }

    /// The index at which the records are right, once nothing is left to fetch.
    pub(crate) const fn through(&self) -> Option<u64> {
        match self {
            Self::New { through } => *through,
            Self::Settling { through } | Self::Mending { next: None, through, .. } => Some(*through),
            _ => None,
        }
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Self::Full => out.put_u8(1),
            Self::New { through } => {
                out.put_u8(2);
                out.put_u64_le(through.unwrap_or(u64::MAX));
            }
            Self::Clearing => out.put_u8(3),
            Self::Filling { cursor, through } => {
                out.put_u8(4);
                out.put_u64_le(*through);
                out.put_slice(cursor);
            }
            // How far it is isn't kept.
            Self::Mending { keys, .. } => {
                out.put_u8(5);
                for key in keys {
                    out.put_u32_le(key.len() as u32);
                    out.put_slice(key);
                }
            }
            Self::Settling { through } => {
                out.put_u8(6);
                out.put_u64_le(*through);
            }
            Self::Installing { keyspace } => out.put_slice(&[7, keyspace.get() as u8]),
        }
        out.freeze()
    }

    pub(crate) fn from_bytes(bytes: &Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes.clone());
        let standing = match reader.u8()? {
            1 => Self::Full,
            2 => Self::New { through: Some(reader.u64()?).filter(|through| *through != u64::MAX) },
            3 => Self::Clearing,
            4 => Self::Filling { through: reader.u64()?, cursor: reader.rest() },
            5 => {
                let mut keys = BTreeSet::new();
                while !reader.is_empty() {
                    let length = reader.length()?;
                    keys.insert(reader.bytes(length)?);
                }
                Self::mending(keys)
            }
            6 => Self::Settling { through: reader.u64()? },
            7 => match KeyspaceId::new(reader.u8()?.into()) {
                keyspace @ (RECORDS | CHECKSUMS | STAGED) => Self::Installing { keyspace },
                _ => return Err(WireError::Field("keyspace")),
            },
            _ => return Err(WireError::Field("standing")),
        };
        reader.finish()?;
        Ok(standing)
    }
}
