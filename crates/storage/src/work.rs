//! Storage requests of the single-leader and multi-leader state machines.

use bytes::Bytes;

use crate::io::WriteId;
use crate::{Key, KeyspaceId};
use crate::{Scanned, Storage, StorageError, Write};

/// A [`Storage`] request from a single-leader or multi-leader node. Execute requests in order; reads must see
/// earlier writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Write the batch, sync, then report [`Finished::Persisted`]. Stop the node on failure.
    Persist {
        /// The ID to report on completion.
        id: WriteId,
        /// The writes to apply atomically.
        batch: Vec<Write>,
    },
    /// Read records and report [`Finished::Read`].
    Read {
        /// An ID that the reply repeats.
        id: ReadId,
        /// The keys.
        keys: Vec<Key>,
        /// The size limit for keys and records, in bytes. The first record is returned even if it is larger.
        bytes_max: usize,
    },
    /// Scan part of a keyspace and report [`Finished::Scanned`].
    Scan {
        /// An ID that the reply repeats.
        id: ReadId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The first key, inclusive.
        from: Bytes,
        /// The size limit in bytes. The first record is returned even if it is larger.
        bytes_max: usize,
    },
}

/// The result of a [`Work`] request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finished {
    /// This write and all earlier ones are durable. It is enough to report the newest.
    Persisted(WriteId),
    /// The result of a [`Work::Read`].
    Read {
        /// Copied from the request.
        id: ReadId,
        /// The records in request order, up to the size limit.
        records: Vec<Option<Bytes>>,
    },
    /// The result of a [`Work::Scan`].
    Scanned {
        /// Copied from the request.
        id: ReadId,
        /// The records.
        scanned: Scanned,
    },
}

/// Identifies a storage read within a process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReadId(pub u64);

impl Work {
    /// Executes the request without syncing. For [`Work::Persist`], call [`Storage::sync`] before reporting
    /// the result.
    ///
    /// # Errors
    ///
    /// Returns the storage's error. The driver must then stop the node.
    pub fn carry_out(self, storage: &mut dyn Storage) -> Result<Finished, StorageError> {
        Ok(match self {
            Self::Persist { id, batch } => {
                storage.write(&batch)?;
                Finished::Persisted(id)
            }
            Self::Read { id, keys, bytes_max } => {
                let mut records = Vec::new();
                let mut bytes = 0;
                for key in &keys {
                    let record = storage.get(key)?;
                    bytes += key.bytes.len() + record.as_ref().map_or(0, Bytes::len);
                    if bytes > bytes_max && !records.is_empty() {
                        break;
                    }
                    records.push(record);
                }
                Finished::Read { id, records }
            }
            Self::Scan { id, keyspace, from, bytes_max } => {
                Finished::Scanned { id, scanned: storage.scan(keyspace, &from, bytes_max)? }
            }
        })
    }
}
