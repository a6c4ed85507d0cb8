use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use quorate_core::text::pad;

use crate::format::{Kind, RECORD_HEADER, Record, u64_at};

/// Identifies one sequence of records in a log, such as a Raft group or a queue. The caller chooses the
/// number.
///
/// ```
/// use quorate_wal::{Config, Log, SimulatedDisk, StreamId};
///
/// let (orders, payments) = (StreamId::new(1), StreamId::new(2));
/// let mut log = Log::with_disk(SimulatedDisk::new(1), Config::with_segment_bytes(4096))?;
/// log.append(orders, 1, b"first order")?;
/// log.append(orders, 2, b"second order")?;
/// log.append(payments, 1, b"first payment")?; // Each stream has its own indices.
/// log.commit()?;
/// assert_eq!((log.range(orders), log.range(payments)), (1..3, 1..2));
/// # Ok::<(), quorate_wal::Error>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(transparent))]
pub struct StreamId(u64);

impl StreamId {
    /// Wraps a number.
    pub const fn new(id: u64) -> Self {
        Self(id)
    }

    /// The number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl From<u64> for StreamId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

quorate_core::numeric_id!(StreamId(u64), radix 10, label "stream ");

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("stream {}", self.0))
    }
}

impl fmt::Debug for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StreamId({})", self.0)
    }
}

/// A record's location. It takes only twelve bytes, because each record of the log has one in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    pub(crate) segment: u32,
    pub(crate) offset: u32,
    /// Bytes of payload.
    pub(crate) length: u32,
}

impl Place {
    /// Bytes of the record with its header.
    pub(crate) fn size(self) -> u64 {
        RECORD_HEADER as u64 + u64::from(self.length)
    }
}

/// A stream's in-memory index.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    /// The first index, and the segment of the last record that gives the stream's bounds explicitly. `None`
    /// for a stream that has only a state.
    pub(crate) bounds: Option<Bounds>,
    pub(crate) records: VecDeque<Place>,
    pub(crate) state: Option<(Bytes, Place)>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) first: u64,
    pub(crate) segment: u32,
}

impl Stream {
    pub(crate) fn range(&self) -> Range<u64> {
        match self.bounds {
            Some(bounds) => bounds.first..bounds.first + self.records.len() as u64,
            None => 0..0,
        }
    }

    /// Shrinks the allocation once three quarters are unused. The earlier removals amortise the cost.
    pub(crate) fn shrink(&mut self) {
        let length = self.records.len();
        if self.records.capacity() > 4 * length.max(16) {
            self.records.shrink_to(2 * length);
        }
    }

    pub(crate) fn place(&self, index: u64) -> Option<Place> {
        let at = index.checked_sub(self.bounds?.first)?;
        self.records.get(usize::try_from(at).ok()?).copied()
    }
}

/// A stream during replay. Unlike a [`Stream`], it may be incomplete: the records before the oldest segment
/// are gone, and the live ones among them arrive later as copies.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    first: Option<u64>,
    next: Option<u64>,
    bounds_segment: u32,
    /// Copies of records older than `tail`.
    moved: BTreeMap<u64, Place>,
    /// The index of the front of `tail`, if it has one.
    base: u64,
    tail: VecDeque<Place>,
    state: Option<(Bytes, Place)>,
}

impl Replayed {
    /// Applies the next record. Fails with a reason if it cannot follow the earlier ones.
    pub(crate) fn apply(&mut self, record: &Record<'_>, place: Place) -> Result<(), &'static str> {
        let index = record.index;
        match record.kind {
            Kind::Append => self.append(index, place),
            Kind::Moved => self.moved(index, place),
            Kind::Truncate => self.truncate(index),
            Kind::RemovePrefix => self.remove_prefix(index),
            Kind::State => {
                self.state = Some((Bytes::copy_from_slice(record.payload), place));
                Ok(())
            }
            Kind::Reset => {
                self.moved.clear();
                self.tail.clear();
                self.first = Some(index);
                self.next = Some(index);
                self.bounds_segment = place.segment;
                Ok(())
            }
            Kind::Bounds => self.bounds(index, record.payload, place),
            Kind::Remove => {
                *self = Self::default();
                Ok(())
            }
        }
    }

    /// Whether the stream has been removed entirely.
    pub(crate) fn is_gone(&self) -> bool {
        self.first.is_none() && self.next.is_none() && self.moved.is_empty() && self.state.is_none()
    }

    /// Finishes the replay. Fails with a reason if part of the stream is missing.
    pub(crate) fn finish(self) -> Result<Stream, &'static str> {
        let (Some(first), Some(next)) = (self.first, self.next) else {
            let untouched = self.next.is_none() && self.moved.is_empty() && self.first.is_none();
            return if untouched {
                Ok(Stream { state: self.state, ..Stream::default() })
            } else {
                Err("a stream's bounds are missing")
            };
        };
        let mut expected = first;
        for &index in self.moved.keys() {
            if index != expected {
                return Err("records of a stream are missing");
            }
            expected += 1;
        }
        if !self.tail.is_empty() && self.base != expected {
            return Err("records of a stream are missing");
        }
        expected += self.tail.len() as u64;
        if expected != next {
            return Err("records of a stream are missing");
        }
        // The tail is reused, because a copy would double the memory of a long stream.
        let mut records = self.tail;
        self.moved.into_values().rev().for_each(|place| records.push_front(place));
        let bounds = Some(Bounds { first, segment: self.bounds_segment });
        Ok(Stream { bounds, records, state: self.state })
    }

    fn append(&mut self, index: u64, place: Place) -> Result<(), &'static str> {
        if self.next.is_some_and(|next| next != index) {
            return Err("record indexes are not consecutive");
        }
        let next = index.checked_add(1).ok_or("an index is too large")?;
        if self.tail.is_empty() {
            self.base = index;
        }
        self.tail.push_back(place);
        self.next = Some(next);
        Ok(())
    }

    fn moved(&mut self, index: u64, place: Place) -> Result<(), &'static str> {
        let outside = index == u64::MAX
            || self.next.is_some_and(|next| index >= next)
            || self.first.is_some_and(|first| index < first);
        if outside {
            return Err("a copied record lies outside of its stream");
        }
        match index.checked_sub(self.base) {
            Some(at) if !self.tail.is_empty() => match self.tail.get_mut(at as usize) {
                Some(old) => *old = place,
                None => return Err("a copied record lies outside of its stream"),
            },
            _ => {
                self.moved.insert(index, place);
            }
        }
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> Result<(), &'static str> {
        if self.next.is_some_and(|next| from > next) || self.first.is_some_and(|first| from < first) {
            return Err("a truncation lies outside of its stream");
        }
        self.moved.split_off(&from);
        self.tail.truncate(usize::try_from(from.saturating_sub(self.base)).unwrap_or(usize::MAX));
        self.next = Some(from);
        Ok(())
    }

    fn remove_prefix(&mut self, before: u64) -> Result<(), &'static str> {
        if self.next.is_some_and(|next| before > next) || self.first.is_some_and(|first| before < first) {
            return Err("a prefix removal lies outside of its stream");
        }
        self.moved = self.moved.split_off(&before);
        let gone = usize::try_from(before.saturating_sub(self.base)).unwrap_or(usize::MAX);
        let gone = gone.min(self.tail.len());
        self.tail.drain(..gone);
        self.base += gone as u64;
        self.first = Some(before);
        Ok(())
    }

    fn bounds(&mut self, first: u64, payload: &[u8], place: Place) -> Result<(), &'static str> {
        if payload.len() != 8 {
            return Err("a bounds record has the wrong length");
        }
        let next = u64_at(payload, 0);
        let agrees = self.first.is_none_or(|known| known == first)
            && self.next.is_none_or(|known| known == next)
            && first <= next;
        if !agrees {
            return Err("a stream's bounds contradict its records");
        }
        self.remove_prefix(first)?;
        self.first = Some(first);
        self.next = Some(next);
        self.bounds_segment = place.segment;
        Ok(())
    }
}
