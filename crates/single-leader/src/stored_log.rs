//! The node's own log: its index, its segments in storage, and how much of it is durable.

use std::collections::VecDeque;
use std::ops::Deref;

use bytes::{Bytes, BytesMut};
use quorate_core::Time;

use super::entry::Epoch;
use super::format::{STATE_BASE, Segments};
use super::log::{Base, Log, put_base};
use super::outbox::{Deferred, Outbox};

#[derive(Clone, Debug)]
pub(crate) struct StoredLog {
    index: Log,
    segments: Segments,
    tail_bytes_max: usize,
    durable: u64,
    /// The last index that a [`Deferred::LogSynced`] covers.
    flushed: u64,
    /// Counts truncations. A sync from an earlier generation says nothing about the current entries.
    generation: u64,
    /// A sample of indexes with the time of their flush, to estimate a follower's lag.
    flush_times: VecDeque<(u64, Time)>,
}

impl StoredLog {
    pub(crate) fn new(index: Log, segments: Segments, tail_bytes_max: usize) -> Self {
        let last = index.last().index;
        let flush_times = VecDeque::new();
        Self { index, segments, tail_bytes_max, durable: last, flushed: last, generation: 0, flush_times }
    }

    /// The last durable index.
    pub(crate) fn durable(&self) -> u64 {
        self.durable
    }

    /// When the entry after `index` was written, or somewhat later.
    pub(crate) fn written_after(&self, index: u64) -> Option<Time> {
        let next = self.flush_times.partition_point(|(other, _)| *other <= index);
        self.flush_times.get(next).map(|(_, at)| *at)
    }

    pub(crate) fn append(&mut self, out: &mut Outbox, epoch: Epoch, entry: Bytes) {
        let index = self.index.push(epoch, entry.clone(), self.tail_bytes_max);
        out.extend(self.segments.push(index, entry));
    }

    pub(crate) fn close_segment(&mut self, out: &mut Outbox) {
        out.extend(self.segments.close(self.index.last().index));
    }

    /// Counts the new entries as durable once the open batch is.
    pub(crate) fn await_sync(&mut self, out: &mut Outbox, now: Time) {
        let last = self.last().index;
        if last <= self.flushed {
            return;
        }
        self.flushed = last;
        self.await_sync_of(out, last);
        if self.flush_times.len() >= FLUSH_TIMES_MAX {
            let mut keep = [true, false].into_iter().cycle();
            self.flush_times.retain(|_| keep.next() == Some(true));
        }
        self.flush_times.push_back((last, now));
    }

    pub(crate) fn await_sync_of(&self, out: &mut Outbox, index: u64) {
        out.defer(Deferred::LogSynced { generation: self.generation, index });
    }

    pub(crate) fn synced(&mut self, generation: u64, index: u64) {
        if generation == self.generation {
            self.durable = self.durable.max(index);
        }
    }

    /// Drops the oldest durable entries. A follower that lacks them needs a state transfer.
    pub(crate) fn compact_while(&mut self, out: &mut Outbox, is_too_long: impl Fn(&Log) -> bool) {
        while is_too_long(&self.index) && self.base().index < self.durable {
            self.index.trim();
        }
        out.extend(self.segments.trim(self.index.base().index));
        self.write_base(out);
    }

    /// Drops the entries after `index`. `kept` are the earlier entries of the segment that is cut.
    pub(crate) fn truncate(&mut self, out: &mut Outbox, index: u64, kept: Vec<Bytes>) {
        out.extend(self.segments.truncate(index, kept));
        self.index.truncate(index);
        self.begin_generation();
    }

    /// Removes all segments from storage.
    pub(crate) fn remove_segments(&mut self, out: &mut Outbox) {
        out.extend(self.segments.trim(u64::MAX));
    }

    /// Starts an empty log after the caller has erased the log's keyspace.
    pub(crate) fn erased(&mut self, out: &mut Outbox) {
        self.segments = Segments::default();
        self.restart_at(out, Base::default(), 0);
    }

    /// Continues another node's log after `base`. The caller has removed any segments.
    pub(crate) fn restart_at(&mut self, out: &mut Outbox, base: Base, durable: u64) {
        self.index = Log::new(base);
        self.durable = durable;
        self.begin_generation();
        self.write_base(out);
    }

    pub(crate) fn write_base(&self, out: &mut Outbox) {
        let mut value = BytesMut::new();
        put_base(&mut value, &self.base_at(self.base().index));
        out.write_state(STATE_BASE, &value);
    }

    fn begin_generation(&mut self) {
        let last = self.last().index;
        self.generation += 1;
        self.flushed = last;
        self.durable = self.durable.min(last);
        self.flush_times.retain(|(index, _)| *index <= last);
    }
}

impl Deref for StoredLog {
    type Target = Log;

    fn deref(&self) -> &Log {
        &self.index
    }
}

/// At this size, every second sample is dropped.
const FLUSH_TIMES_MAX: usize = 4096;
