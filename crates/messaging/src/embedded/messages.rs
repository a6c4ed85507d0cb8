use bytes::Bytes;

use super::format::{Entry, RELOCATED, decode, encode, require_format_2};
use super::sparse::{Sparse, weight};
use super::store::{Reader, Store, read_one};
use crate::error::Result;

/// A topic's retained messages: a range of its stream, and older ones that were relocated so that the range
/// can advance.
pub(super) struct Messages {
    pub(super) stream: u64,
    /// The start of the range. The store catches up in `trim`.
    pub(super) first: u64,
    pub(super) relocated: Sparse,
    /// The size of the messages in the range.
    range_bytes: u64,
    head: Reader,
    /// The relocated message that `peek` read last.
    peeked: Option<(u64, Bytes)>,
}

impl Messages {
    pub(super) fn new(store: &dyn Store, stream: u64) -> Self {
        Self {
            stream,
            first: store.range(stream).start,
            relocated: Sparse::new(stream + RELOCATED),
            range_bytes: 0,
            head: Reader::new(stream),
            peeked: None,
        }
    }

    /// Indexes the relocated messages, including those that are finished but still stored.
    pub(super) fn load_relocated(&mut self, store: &dyn Store) -> Result<()> {
        let mut reader = Reader::new(self.relocated.stream);
        for index in store.range(self.relocated.stream) {
            let record = reader.get(store, index)?;
            let ((sequence, entry), _) = decode::<(u64, Entry)>(&record)?;
            // A crash can keep a copy and lose the removal of the original.
            if sequence < self.first {
                self.relocated.insert(index, sequence, entry.size);
            }
        }
        Ok(())
    }

    pub(super) fn end(&self, store: &dyn Store) -> u64 {
        store.range(self.stream).end
    }

    pub(super) fn len(&self, store: &dyn Store) -> u64 {
        self.end(store) - self.first + self.relocated.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.range_bytes + self.relocated.bytes()
    }

    pub(super) fn range_weight(&self, store: &dyn Store) -> u64 {
        weight(self.end(store) - self.first, self.range_bytes)
    }

    pub(super) fn oldest(&self) -> u64 {
        self.relocated.ids_after(0).next().unwrap_or(self.first)
    }

    pub(super) fn read(&self, store: &dyn Store, sequence: u64) -> Result<Bytes> {
        match self.relocated.get(store, sequence)? {
            Some(record) => Ok(record.slice_ref(decode::<u64>(&record)?.1)),
            None => read_one(store, self.stream, sequence),
        }
    }

    /// Reads the oldest message or the first of the range, which is cheap to repeat. `None` if the range is
    /// empty.
    pub(super) fn peek(&mut self, store: &dyn Store, sequence: u64) -> Result<Option<Bytes>> {
        if sequence >= self.first {
            return (sequence < self.end(store)).then(|| self.head.get(store, sequence)).transpose();
        }
        if self.peeked.as_ref().is_none_or(|(peeked, _)| *peeked != sequence) {
            self.peeked = Some((sequence, self.read(store, sequence)?));
        }
        Ok(self.peeked.as_ref().map(|(_, record)| record.clone()))
    }

    /// Accounts for a message that was appended or recovered.
    pub(super) fn observe(&mut self, size: u64) {
        self.range_bytes += size;
    }

    /// Removes a relocated message or the first of the range.
    pub(super) fn remove(&mut self, sequence: u64, size: u64) {
        if self.relocated.remove(sequence).is_none() {
            self.range_bytes -= size;
            self.first += 1;
        }
    }

    /// Moves the first message out of the range.
    pub(super) fn relocate(&mut self, store: &mut dyn Store, record: &[u8], size: u64) -> Result<()> {
        let sequence = self.first;
        require_format_2(store)?;
        let index = store.append(self.relocated.stream, &[&encode(&sequence)?, record])?;
        self.remove(sequence, size);
        self.relocated.insert(index, sequence, size);
        Ok(())
    }

    pub(super) fn trim(&mut self, store: &mut dyn Store) -> Result<()> {
        store.remove_prefix(self.stream, self.first)?;
        self.relocated.compact(store, |_, record| Ok(record))
    }
}
