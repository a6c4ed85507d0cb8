//! The in-memory log index: epoch boundaries, entry offsets and a cache of recent entries.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::entry::{Epoch, Mark, put_epoch, put_mark, read_epoch, read_mark, read_number};

/// The start of an epoch in the log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Run {
    /// The epoch.
    pub(crate) epoch: Epoch,
    /// The index of its first entry.
    pub(crate) first: u64,
}

/// The compacted prefix of a log, whose effects remain only in the records.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Base {
    /// The last compacted entry; [`Mark::ZERO`] if there is none.
    pub(crate) mark: Mark,
    /// The total size of the compacted entries in bytes.
    pub(crate) offset: u64,
    /// The latest 64 epochs of the compacted entries.
    pub(crate) runs: Vec<Run>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    base: Mark,
    base_offset: u64,
    /// The epochs, including those of compacted entries.
    runs: Vec<Run>,
    /// The end offset of each retained entry.
    ends: VecDeque<u64>,
    /// The newest entries.
    tail: VecDeque<Bytes>,
    tail_bytes: usize,
}

impl Log {
    pub(crate) fn new(base: Base) -> Self {
        let Base { mark, offset, runs } = base;
        Self { base: mark, base_offset: offset, runs, ..Self::default() }
    }

    /// The last compacted entry.
    pub(crate) fn base(&self) -> Mark {
        self.base
    }

    /// A description of a log that begins after the given entry.
    pub(crate) fn base_at(&self, index: u64) -> Base {
        let index = index.clamp(self.base.index, self.last().index);
        let past = self.runs.partition_point(|run| run.first <= index);
        let runs = self.runs[past.saturating_sub(PAST_RUNS_MAX)..past].to_vec();
        Base { mark: self.mark_at(index), offset: self.offset_at(index), runs }
    }

    pub(crate) fn last(&self) -> Mark {
        self.mark_at(self.base.index + self.ends.len() as u64)
    }

    /// The position of a retained entry, or the base for an earlier index.
    pub(crate) fn mark_at(&self, index: u64) -> Mark {
        match self.epoch_at(index) {
            Some(epoch) if index > self.base.index => Mark { epoch, index },
            _ => self.base,
        }
    }

    /// The total size of the entries up to `index`.
    pub(crate) fn offset_at(&self, index: u64) -> u64 {
        let Some(place) = index.checked_sub(self.base.index + 1) else { return self.base_offset };
        self.ends.get(place as usize).or(self.ends.back()).copied().unwrap_or(self.base_offset)
    }

    /// The total size of the retained entries.
    pub(crate) fn bytes(&self) -> u64 {
        self.ends.back().map_or(0, |end| end - self.base_offset)
    }

    /// Whether the entry is or was in this log. One from before the oldest known epoch counts as contained.
    pub(crate) fn contains(&self, mark: Mark) -> bool {
        mark.index <= self.last().index
            && (mark.index == 0 || self.epoch_at(mark.index).is_none_or(|epoch| epoch == mark.epoch))
    }

    /// The last position that this log can share with one that contains `mark`.
    pub(crate) fn agree(&self, mark: Mark) -> Mark {
        let next = self.runs.partition_point(|run| run.epoch <= mark.epoch);
        let end = self.runs.get(next).map_or(self.last().index, |run| run.first - 1);
        let index = end.min(mark.index);
        match self.epoch_at(index) {
            Some(epoch) if index > 0 => Mark { epoch, index },
            _ => Mark::ZERO,
        }
    }

    /// The last entry that this log has in common with one that ends at `base`, as far as the epochs of both
    /// are known.
    pub(crate) fn common(&self, base: &Base) -> Mark {
        let theirs = Self::new(base.clone());
        let mut mark = self.last();
        loop {
            let there = theirs.agree(mark);
            mark = self.agree(there);
            if mark == there {
                return mark;
            }
        }
    }

    /// Whether the start of each epoch is known, back to the first entry.
    pub(crate) fn is_known(&self) -> bool {
        self.runs.first().map_or(self.last().index == 0, |run| run.first == 1)
    }

    /// Appends an entry and caches it.
    pub(crate) fn push(&mut self, epoch: Epoch, entry: Bytes, tail_bytes_max: usize) -> u64 {
        let index = self.push_known(epoch, entry.len());
        self.tail_bytes += entry.len();
        self.tail.push_back(entry);
        while self.tail_bytes > tail_bytes_max {
            let Some(oldest) = self.tail.pop_front() else { break };
            self.tail_bytes -= oldest.len();
        }
        index
    }

    /// Appends an entry without caching it.
    pub(crate) fn push_known(&mut self, epoch: Epoch, len: usize) -> u64 {
        let end = self.ends.back().copied().unwrap_or(self.base_offset) + len as u64;
        let index = self.base.index + self.ends.len() as u64 + 1;
        self.ends.push_back(end);
        if self.runs.last().is_none_or(|run| run.epoch != epoch) {
            self.runs.push(Run { epoch, first: index });
        }
        index
    }

    /// Drops the oldest entry.
    pub(crate) fn trim(&mut self) {
        let index = self.base.index + 1;
        let epoch = self.epoch_at(index).unwrap_or(self.base.epoch);
        let Some(offset) = self.ends.pop_front() else { return };
        self.base_offset = offset;
        self.base = Mark { epoch, index };
        if self.tail.len() > self.ends.len() {
            self.tail_bytes -= self.tail.pop_front().map_or(0, |entry| entry.len());
        }
        // Bounds the history of epochs.
        let past = self.runs.partition_point(|run| run.first <= index);
        self.runs.drain(..past.saturating_sub(PAST_RUNS_MAX));
    }

    /// Drops everything after `index`, which is not before the base.
    pub(crate) fn truncate(&mut self, index: u64) {
        let kept = (index - self.base.index) as usize;
        while self.ends.len() > kept {
            self.ends.pop_back();
            self.tail_bytes -= self.tail.pop_back().map_or(0, |entry| entry.len());
        }
        self.runs.retain(|run| run.first <= index);
    }

    /// Returns one batch of the entries in `first..=last`, if they are cached.
    pub(crate) fn recent(&self, first: u64, last: u64, bytes_max: usize) -> Option<Vec<Bytes>> {
        let tail_first = self.last().index + 1 - self.tail.len() as u64;
        let skipped = first.checked_sub(tail_first)? as usize;
        let wanted = last.saturating_sub(first) as usize + 1;
        Some(batch(self.tail.iter().skip(skipped).take(wanted).cloned(), bytes_max))
    }

    /// Returns `None` for an index before the oldest known epoch.
    pub(crate) fn epoch_at(&self, index: u64) -> Option<Epoch> {
        let next = self.runs.partition_point(|run| run.first <= index);
        next.checked_sub(1).map(|place| self.runs[place].epoch)
    }
}

impl Hash for Log {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.base, self.base_offset, &self.runs, &self.ends).hash(state);
    }
}

/// The entries that fit in one message, and at least one.
pub(crate) fn batch(entries: impl Iterator<Item = Bytes>, bytes_max: usize) -> Vec<Bytes> {
    let mut bytes = 0;
    let fits = |entry: &Bytes| {
        let is_first = bytes == 0;
        // Each entry has a length prefix.
        bytes += 4 + entry.len();
        is_first || bytes <= bytes_max
    };
    entries.take_while(fits).collect()
}

pub(crate) fn put_base(out: &mut BytesMut, base: &Base) {
    put_mark(out, base.mark);
    out.put_u64_le(base.offset);
    out.put_u32_le(base.runs.len() as u32);
    for run in &base.runs {
        put_epoch(out, run.epoch);
        out.put_u64_le(run.first);
    }
}

pub(crate) fn read_base(reader: &mut Reader) -> Result<Base, WireError> {
    let mark = read_mark(reader)?;
    let offset = read_number(reader)?;
    let mut runs: Vec<Run> = Vec::new();
    for _ in 0..reader.count(32)? {
        let run = Run { epoch: read_epoch(reader)?, first: reader.u64()? };
        let follows = runs.last().is_none_or(|last| last.epoch < run.epoch && last.first < run.first);
        if !follows || run.first == 0 || run.first > mark.index {
            return Err(WireError::Field("order of epochs"));
        }
        runs.push(run);
    }
    Ok(Base { mark, offset, runs })
}

/// How many epochs of compacted entries are kept.
const PAST_RUNS_MAX: usize = 64;
