use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::error::WireError;
use quorate_storage::internal::keys::after;
use quorate_storage::internal::wire::{Reader, ReaderExt};
use quorate_storage::{Key, KeyspaceId};

use super::format::{CHECKSUMS, RECORDS, STAGED};
use super::message::{FETCH_KEYS_MAX, Fetched, Wanted};

/// How far a node is from being caught up. Only one that has caught up serves reads and counts for
/// acknowledgements and promotions.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum SyncState {
    /// The records match the log, and include all that the node has ever acknowledged.
    CaughtUp,
    /// The records match the log, but earlier storage may have acknowledged more: up to `through`, once
    /// known.
    New { through: Option<u64> },
    /// The data is unusable and is being erased.
    Clearing,
    /// A state transfer has reached `cursor`. The records reflect indexes up to `through`.
    Transferring { cursor: Bytes, through: u64 },
    /// Lost entries changed these keys. Those from `next` on are still to be fetched. The fetched ones are
    /// correct once the log reaches `through`.
    Refetching { keys: BTreeSet<Bytes>, next: Option<Bytes>, through: u64 },
    /// All records are here, and are correct once the log reaches `through`.
    Replaying { through: u64 },
    /// The staged records are complete and match the log. This keyspace is being emptied: first the old
    /// records and their checksums, if all are replaced, then the staged ones, which move into place.
    Installing { keyspace: KeyspaceId },
}

impl SyncState {
    /// Starts to refetch `keys`.
    pub(crate) const fn refetching(keys: BTreeSet<Bytes>) -> Self {
        Self::Refetching { keys, next: Some(Bytes::new()), through: 0 }
    }

    pub(crate) const fn is_installing(&self) -> bool {
        matches!(self, Self::Installing { .. })
    }

    /// The index at which the records are right, once nothing is left to fetch.
    pub(crate) const fn through(&self) -> Option<u64> {
        match self {
            Self::New { through } => *through,
            Self::Replaying { through } | Self::Refetching { next: None, through, .. } => Some(*through),
            _ => None,
        }
    }

    /// Discards the progress, because fetched records may reflect entries that the new leader lacks.
    pub(crate) fn new_epoch(&mut self) {
        match self {
            Self::Refetching { keys, .. } => *self = Self::refetching(std::mem::take(keys)),
            Self::Transferring { .. } | Self::Replaying { .. } => *self = Self::Clearing,
            Self::New { through } => *through = None,
            _ => {}
        }
    }

    /// The records to request next.
    pub(crate) fn wanted(&self, bytes_max: usize) -> Option<Wanted> {
        match self {
            Self::Transferring { cursor, .. } => Some(Wanted::From(cursor.clone())),
            Self::Refetching { keys, next: Some(next), .. } => {
                let mut bytes = 0;
                let fits = |key: &&Bytes| {
                    bytes += key.len();
                    bytes <= Key::BYTES_MAX.max(bytes_max)
                };
                Some(Wanted::Keys(
                    keys.range(next.clone()..).take(FETCH_KEYS_MAX).take_while(fits).cloned().collect(),
                ))
            }
            _ => None,
        }
    }

    /// Moves past a fetched page.
    pub(crate) fn advance(&mut self, page: &Fetched) {
        match self {
            Self::Transferring { through, .. } => {
                let through = page.through.max(*through);
                *self = page
                    .next
                    .clone()
                    .map_or(Self::Replaying { through }, |cursor| Self::Transferring { cursor, through });
            }
            Self::Refetching { keys, next, through } => {
                // The page holds a prefix of the requested keys.
                let last = page.records.last().map(|(key, _)| after(key));
                let resume = last.max(page.corrupt.last().map(|(key, _)| after(key))).or(next.take());
                *next = resume.filter(|resume| keys.range(resume.clone()..).next().is_some());
                *through = page.through.max(*through);
            }
            _ => {}
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Self::CaughtUp => out.put_u8(1),
            Self::New { through } => {
                out.put_u8(2);
                out.put_u64_le(through.unwrap_or(u64::MAX));
            }
            Self::Clearing => out.put_u8(3),
            Self::Transferring { cursor, through } => {
                out.put_u8(4);
                out.put_u64_le(*through);
                out.put_slice(cursor);
            }
            // The progress is not stored.
            Self::Refetching { keys, .. } => {
                out.put_u8(5);
                for key in keys {
                    out.put_u32_le(key.len() as u32);
                    out.put_slice(key);
                }
            }
            Self::Replaying { through } => {
                out.put_u8(6);
                out.put_u64_le(*through);
            }
            Self::Installing { keyspace } => out.put_slice(&[7, keyspace.get() as u8]),
        }
        out.freeze()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes.clone());
        let state = match reader.u8()? {
            1 => Self::CaughtUp,
            2 => Self::New { through: Some(reader.u64()?).filter(|through| *through != u64::MAX) },
            3 => Self::Clearing,
            4 => Self::Transferring { through: reader.u64()?, cursor: reader.rest() },
            5 => {
                let mut keys = BTreeSet::new();
                while !reader.is_empty() {
                    let length = reader.length()?;
                    keys.insert(reader.bytes(length)?);
                }
                Self::refetching(keys)
            }
            6 => Self::Replaying { through: reader.u64()? },
            7 => match KeyspaceId::new(reader.u8()?.into()) {
                keyspace @ (RECORDS | CHECKSUMS | STAGED) => Self::Installing { keyspace },
                _ => return Err(WireError::Field("keyspace")),
            },
            _ => return Err(WireError::Field("standing")),
        };
        reader.finish()?;
        Ok(state)
    }
}
