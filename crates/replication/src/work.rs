//! Storage requests of the single-leader and multi-leader state machines.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::BootId;

use crate::io::WriteId;
use crate::key::{Key, KeyspaceId};
use crate::storage::{Scanned, Storage, StorageError, Write};

/// A [`Storage`] request from a single-leader or multi-leader node. Execute requests in order; reads must see earlier
/// writes.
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
    /// Executes the request without syncing. For [`Work::Persist`], call [`Storage::sync`] before reporting the result.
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
                let (mut records, mut bytes) = (Vec::new(), 0);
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

/// Gathers what one wake-up wants written into a single batch, and holds promises back until the write they depend on
/// is durable: there is no way to get at one before [`persisted`](Self::persisted) has passed its write.
#[derive(Clone, Debug)]
pub(crate) struct Stage<P> {
    boot: BootId,
    /// The sequence of the last batch that was sealed.
    sealed: u64,
    persisted: u64,
    /// Being gathered; its sequence will be `sealed + 1`.
    staged: Vec<Write>,
    promised: VecDeque<(u64, P)>,
}

impl<P> Stage<P> {
    pub(crate) fn new(boot: BootId) -> Self {
        Self { boot, sealed: 0, persisted: 0, staged: Vec::new(), promised: VecDeque::new() }
    }

    /// Adds to the batch that is being gathered.
    pub(crate) fn write(&mut self, write: Write) {
        self.staged.push(write);
    }

    /// Adds several writes to the batch.
    pub(crate) fn extend(&mut self, writes: impl IntoIterator<Item = Write>) {
        self.staged.extend(writes);
    }

    /// The sequence of the batch that holds the newest write.
    pub(crate) fn newest(&self) -> u64 {
        self.sealed + u64::from(!self.staged.is_empty())
    }

    pub(crate) fn is_durable(&self, sequence: u64) -> bool {
        sequence <= self.persisted
    }

    /// Holds something back until everything that was written so far is durable.
    pub(crate) fn promise(&mut self, promise: P) {
        self.promised.push_back((self.newest(), promise));
    }

    /// Hands the gathered batch out, if there is one.
    pub(crate) fn seal(&mut self) -> Option<Work> {
        if self.staged.is_empty() {
            return None;
        }
        self.sealed += 1;
        let id = WriteId { boot: self.boot, sequence: self.sealed };
        Some(Work::Persist { id, batch: std::mem::take(&mut self.staged) })
    }

    /// Takes a completion in. One that is none of this boot's writes changes nothing.
    pub(crate) fn persisted(&mut self, id: WriteId) {
        if id.boot == self.boot && id.sequence <= self.sealed {
            self.persisted = self.persisted.max(id.sequence);
        }
    }

    /// A promise whose write is durable.
    pub(crate) fn kept(&mut self) -> Option<P> {
        let (sequence, _) = self.promised.front()?;
        if *sequence > self.persisted {
            return None;
        }
        self.promised.pop_front().map(|(_, promise)| promise)
    }

    /// Whether there is a promise whose write is durable.
    pub(crate) fn has_kept(&self) -> bool {
        self.promised.front().is_some_and(|(sequence, _)| *sequence <= self.persisted)
    }

    /// How many promises wait.
    pub(crate) fn promised(&self) -> usize {
        self.promised.len()
    }
}
