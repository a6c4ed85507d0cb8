//! Numbered streams of records, in memory or in a log.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use crate::error::{Error, Result};

/// A crash keeps a prefix of the changes that includes the committed ones. [`Error::Storage`] is final.
pub(super) trait Store: Send {
    /// The indices of a stream's records. A new stream starts at 1.
    fn range(&self, stream: u64) -> Range<u64>;

    /// The first records of a range: as many as one read fetches cheaply, and at least one.
    fn read(&self, stream: u64, range: Range<u64>) -> Result<Vec<(u64, Bytes)>>;

    /// Appends the concatenation of `parts` and returns its index.
    fn append(&mut self, stream: u64, parts: &[&[u8]]) -> Result<u64>;

    fn remove_prefix(&mut self, stream: u64, before: u64) -> Result<()>;

    fn remove_stream(&mut self, stream: u64) -> Result<()>;

    /// The streams that survived a restart, with their states.
    fn recovered(&self) -> BTreeMap<u64, Option<Bytes>> {
        BTreeMap::new()
    }

    fn state(&self, _stream: u64) -> Option<Bytes> {
        None
    }

    fn set_state(&mut self, _stream: u64, _state: &[u8]) -> Result<()> {
        Ok(())
    }

    /// Makes the changes durable. After [`Error::DiskFull`], they stay staged for the next call.
    fn commit(&mut self) -> Result<()> {
        Ok(())
    }

    /// Checks that the store still has its files, and marks its last commit as complete.
    fn check(&mut self) -> Result<()> {
        Ok(())
    }

    /// Commits for the last time.
    fn close(&mut self) -> Result<()> {
        Ok(())
    }

    /// Whether more may be staged before the next commit. On a full disk, what is staged has to stay small
    /// enough for the log's reserve, so only removals are staged without asking.
    fn has_room(&self) -> bool {
        true
    }

    /// Like `has_room`, for copies that let older records go. They have an allowance on a full disk too.
    fn may_compact(&self) -> bool {
        true
    }

    /// The weight of dead records in one stream that is not worth a compaction.
    fn garbage_allowed(&self) -> u64 {
        256 << 10
    }

    fn record_bytes_max(&self) -> usize {
        usize::MAX
    }
}

#[derive(Default)]
pub(super) struct MemoryStore {
    /// The number of removed records, and the rest.
    streams: BTreeMap<u64, (u64, VecDeque<Bytes>)>,
}

impl Store for MemoryStore {
    fn range(&self, stream: u64) -> Range<u64> {
        let (removed, kept) =
            self.streams.get(&stream).map_or((0, 0), |(removed, kept)| (*removed, kept.len()));
        removed + 1..removed + 1 + kept as u64
    }

    fn read(&self, stream: u64, range: Range<u64>) -> Result<Vec<(u64, Bytes)>> {
        let Some((removed, kept)) = self.streams.get(&stream) else { return Ok(Vec::new()) };
        let record = kept.get((range.start - removed - 1) as usize);
        Ok(record.map(|record| (range.start, record.clone())).into_iter().collect())
    }

    fn append(&mut self, stream: u64, parts: &[&[u8]]) -> Result<u64> {
        let (removed, kept) = self.streams.entry(stream).or_default();
        kept.push_back(parts.concat().into());
        Ok(*removed + kept.len() as u64)
    }

    fn remove_prefix(&mut self, stream: u64, before: u64) -> Result<()> {
        let (removed, kept) = self.streams.entry(stream).or_default();
        let count = before.saturating_sub(*removed + 1);
        kept.drain(..count as usize);
        *removed += count;
        Ok(())
    }

    fn remove_stream(&mut self, stream: u64) -> Result<()> {
        self.streams.remove(&stream);
        Ok(())
    }
}

/// Reads ahead in one stream, for a caller that moves forward.
pub(super) struct Reader {
    stream: u64,
    ahead: VecDeque<(u64, Bytes)>,
}

impl Reader {
    pub(super) fn new(stream: u64) -> Self {
        Self { stream, ahead: VecDeque::new() }
    }

    pub(super) fn get(&mut self, store: &dyn Store, index: u64) -> Result<Bytes> {
        while self.ahead.front().is_some_and(|(front, _)| *front != index) {
            self.ahead.pop_front();
        }
        if self.ahead.is_empty() {
            self.ahead = store.read(self.stream, index..u64::MAX)?.into();
        }
        record(self.ahead.front(), self.stream, index)
    }
}

pub(super) fn read_one(store: &dyn Store, stream: u64, index: u64) -> Result<Bytes> {
    record(store.read(stream, index..index + 1)?.first(), stream, index)
}

fn record(found: Option<&(u64, Bytes)>, stream: u64, index: u64) -> Result<Bytes> {
    match found {
        Some((at, bytes)) if *at == index => Ok(bytes.clone()),
        _ => Err(Error::storage(format!("record {index} of stream {stream} is missing"))),
    }
}
