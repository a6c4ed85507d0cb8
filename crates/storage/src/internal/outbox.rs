//! The output queue of the single-leader and multi-leader state machines.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::BootId;

use crate::internal::checksum::Location;
use crate::internal::keys::after;
use crate::io::WriteId;
use crate::io::{Finished, ReadId, Work};
use crate::{Key, KeyspaceId};
use crate::{Scanned, StateName, Write};

/// Queues a node's outputs `O`, collects its writes into atomic batches, and tracks its storage requests.
///
/// A deferred action `D` is released only once all writes before it are durable. Each read has a purpose `P`,
/// which is returned with its result.
#[derive(Clone, Debug)]
pub struct Outbox<O, D, P> {
    boot: BootId,
    outputs: VecDeque<O>,
    work: fn(Work) -> O,
    /// The open batch. Its sequence number will be `flushed + 1`.
    batch: Vec<Write>,
    flushed: u64,
    durable: u64,
    deferred: VecDeque<(u64, D)>,
    reads: BTreeMap<ReadId, P>,
    last_read: u64,
}

/// The result of a storage read.
#[derive(Clone, Debug)]
pub enum ReadResult {
    /// The result of [`Read::Keys`].
    Records(Vec<Option<Bytes>>),
    /// The result of [`Read::Scan`].
    Page(Scanned),
}

/// What to read.
#[derive(Clone, Debug)]
pub enum Read {
    /// These records.
    Keys(Vec<Key>),
    /// One page of a keyspace, from this key.
    Scan(KeyspaceId, Bytes),
}

impl Read {
    /// Reads keys of one keyspace.
    pub fn keys(keyspace: KeyspaceId, keys: impl IntoIterator<Item = Bytes>) -> Self {
        Self::Keys(keys.into_iter().map(|key| Key::new(keyspace, key)).collect())
    }
}

impl<O, D, P> Outbox<O, D, P> {
    /// `work` wraps a storage request in an output.
    pub fn new(boot: BootId, work: fn(Work) -> O) -> Self {
        Self {
            boot,
            outputs: VecDeque::new(),
            work,
            batch: Vec::new(),
            flushed: 0,
            durable: 0,
            deferred: VecDeque::new(),
            reads: BTreeMap::new(),
            last_read: 0,
        }
    }

    /// Queues an output.
    pub fn push(&mut self, output: O) {
        self.outputs.push_back(output);
    }

    /// Takes the oldest output.
    pub fn pop(&mut self) -> Option<O> {
        self.outputs.pop_front()
    }

    /// Adds a write to the open batch.
    pub fn write(&mut self, write: Write) {
        self.batch.push(write);
    }

    /// Adds writes to the open batch.
    pub fn extend(&mut self, writes: impl IntoIterator<Item = Write>) {
        self.batch.extend(writes);
    }

    /// Writes a metadata entry with its checksum.
    pub fn write_state(&mut self, name: StateName, value: &[u8]) {
        self.write(Write::State { name, value: Location::from(name).protect(value) });
    }

    /// Removes a record.
    pub fn remove(&mut self, keyspace: KeyspaceId, key: Bytes) {
        self.write(Write::Record { key: Key::new(keyspace, key), record: None });
    }

    /// Queues the open batch, unless it is empty.
    pub fn flush(&mut self) {
        if !self.batch.is_empty() {
            self.flushed += 1;
            let id = WriteId { boot: self.boot, sequence: self.flushed };
            let batch = std::mem::take(&mut self.batch);
            self.push((self.work)(Work::Persist { id, batch }));
        }
    }

    /// The sequence number of the batch that holds the newest write.
    pub fn newest_batch(&self) -> u64 {
        self.flushed + u64::from(!self.batch.is_empty())
    }

    /// Whether the batch with this sequence number is durable.
    pub fn is_durable(&self, batch: u64) -> bool {
        batch <= self.durable
    }

    /// Holds an action back until all earlier writes are durable.
    pub fn defer(&mut self, action: D) {
        self.deferred.push_back((self.newest_batch(), action));
    }

    /// The number of deferred actions.
    pub fn deferred(&self) -> usize {
        self.deferred.len()
    }

    /// Whether a deferred action can be released.
    pub fn has_ready(&self) -> bool {
        self.deferred.front().is_some_and(|(batch, _)| self.is_durable(*batch))
    }

    /// Releases the oldest deferred action, if its writes are durable.
    pub fn next_ready(&mut self) -> Option<D> {
        self.has_ready().then(|| self.deferred.pop_front()).flatten().map(|(_, action)| action)
    }

    /// Queues a read of about `bytes_max` bytes, which sees all earlier writes.
    pub fn read(&mut self, purpose: P, read: Read, bytes_max: usize) -> ReadId {
        self.flush();
        self.last_read += 1;
        let id = ReadId(self.last_read);
        self.reads.insert(id, purpose);
        self.push((self.work)(match read {
            Read::Keys(keys) => Work::Read { id, keys, bytes_max },
            Read::Scan(keyspace, from) => Work::Scan { id, keyspace, from, bytes_max },
        }));
        id
    }

    /// The purpose of the read that was queued after `id`, unless it has completed.
    pub fn purpose_after(&mut self, id: ReadId) -> Option<&mut P> {
        self.reads.get_mut(&ReadId(id.0 + 1))
    }

    /// Records a completion, and returns it if it is a read. Unknown IDs are ignored.
    pub fn finished(&mut self, finished: Finished) -> Option<(ReadId, P, ReadResult)> {
        let (id, result) = match finished {
            Finished::Read { id, records } => (id, ReadResult::Records(records)),
            Finished::Scanned { id, scanned } => (id, ReadResult::Page(scanned)),
            Finished::Persisted(id) => {
                if id.boot == self.boot && id.sequence <= self.flushed {
                    self.durable = self.durable.max(id.sequence);
                }
                return None;
            }
        };
        Some((id, self.reads.remove(&id)?, result))
    }
}

/// The key at which a scan continues, unless this page was its last.
pub fn next_page(page: &Scanned) -> Option<Bytes> {
    page.records.last().filter(|_| !page.ended).map(|(key, _)| after(key))
}

/// Encodes a number as a key, so that keys sort like their numbers.
pub fn number_key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Decodes a [`number_key`].
pub fn key_number(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.try_into().ok()?))
}
