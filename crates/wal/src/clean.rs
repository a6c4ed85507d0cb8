use crate::disk::Disk;
use crate::error::COMPACTION_FAILED;
use crate::format::{GROUP_HEADER, Kind, SEGMENT_HEADER, footprint};
use crate::scan::{Window, records, verified};
use crate::stage::SLOT;
use crate::stream::{Bounds, Place};
use crate::{Error, Log, StreamId};

/// The progress of compacting the oldest segment.
#[derive(Debug, Default)]
pub(crate) struct Cleaner {
    segment: u32,
    /// Cursors: the records before this offset, and the states and bounds of the streams before this one,
    /// have been moved.
    offset: u32,
    stream: StreamId,
    /// Why records could not be moved. Compaction stops from then on.
    blocked: Option<(String, u64, &'static str)>,
}

impl Cleaner {
    pub(crate) fn refusal(&self) -> Result<(), Error> {
        match &self.blocked {
            Some((file, offset, reason)) => Err(Error::damaged(file.as_str(), *offset, reason)),
            None => Ok(()),
        }
    }

    fn turn_to(&mut self, segment: u32) {
        if self.segment != segment {
            *self = Self { segment, offset: SEGMENT_HEADER, stream: StreamId::default(), blocked: None };
        }
    }
}

/// Compaction. The [design](crate::manual::design) gives the rules and their reasons.
impl<D: Disk> Log<D> {
    /// Copies up to about `budget` bytes, after the staged records. A group must be staged.
    pub(crate) fn clean(&mut self, mut budget: usize) {
        while let Some(segment) = self.oldest() {
            if self.is_emptied_for_damage(segment) {
                // States and bounds are copied from memory.
                self.cleaner.blocked = None;
            }
            if self.segment(segment).live() == 0 {
                let Some(group) = self.stage.groups.back() else { return };
                self.retiring.push_back((segment, group.sequence));
                continue;
            }
            if budget == 0 || !self.may_empty(segment) {
                return;
            }
            match self.move_live(segment, budget) {
                0 => return,
                bytes => budget = budget.saturating_sub(bytes),
            }
        }
    }

    /// Whether a segment retires once the groups staged for segment `target` are durable.
    pub(crate) fn retires_in(&self, target: u32) -> bool {
        let last = self.stage.groups.iter().rfind(|group| group.segment == target);
        self.retiring.front().zip(last).is_some_and(|((_, since), last)| *since <= last.sequence)
    }

    /// For a full disk: tries to retire old segments by writing at most `length` bytes of segment `target`,
    /// staged groups included. All earlier segments must be written. Returns whether at least one retires.
    pub(crate) fn retire_within(&mut self, target: u32, length: u32) -> bool {
        if self.segment(target).end > length {
            return false;
        }
        for oldest in self.first_unretired()..target {
            if self.segment(oldest).live() > 0
                && self.retiring.is_empty()
                && self.may_evacuate(oldest, target, length)
            {
                self.segment_mut(target).length = length;
                while self.segment(oldest).live() > 0 && self.move_live(oldest, usize::MAX) > 0 {}
            }
            let Some(last) = self.stage.groups.back().filter(|_| self.segment(oldest).live() == 0) else {
                break;
            };
            self.retiring.push_back((oldest, last.sequence));
        }
        self.retires_in(target)
    }

    /// Whether the live data of `oldest` fits in `target`, and copying leads to a segment that is a quarter
    /// dead. Without the second condition, a full log would copy a whole segment for each record that is
    /// removed.
    fn may_evacuate(&self, oldest: u32, target: u32, length: u32) -> bool {
        let is_last = self.segments.back().is_some_and(|last| last.sequence == target);
        let needed = self.segment(target).end as usize + footprint(self.segment(oldest).live() as usize);
        let mut older = (oldest..target).map(|sequence| self.segment(sequence));
        let pays = older.any(|segment| 4 * segment.live() <= 3 * u64::from(segment.end - SEGMENT_HEADER));
        self.cleaner.blocked.is_none() && is_last && needed <= length as usize && pays
    }

    /// Stages copies of about `budget` live bytes of a segment. Returns the cost, or zero if nothing can be
    /// copied.
    fn move_live(&mut self, segment: u32, budget: usize) -> usize {
        self.cleaner.turn_to(segment);
        let moved = match self.segment(segment).live_records {
            0 => self.move_slots(segment, budget),
            _ => self.move_records(segment, budget),
        };
        moved.unwrap_or_else(|error| {
            let corrupt = "compaction cannot read live records, which are corrupt, so no space is freed";
            let reason = if error.is_corruption() { corrupt } else { COMPACTION_FAILED };
            self.cleaner.blocked =
                Some((self.segment(segment).name().to_owned(), self.cleaner.offset.into(), reason));
            0
        })
    }

    pub(crate) fn cleaning_is_due(&self) -> bool {
        self.oldest().is_some_and(|oldest| self.segment(oldest).live() == 0 || self.may_empty(oldest))
    }

    /// Whether copying a segment's live data is worth its cost.
    fn may_empty(&self, segment: u32) -> bool {
        let oldest = self.segment(segment);
        let few = oldest.live_records == 0 && 2 * oldest.live_slots <= u64::from(oldest.end - SEGMENT_HEADER);
        let is_due = few || segment <= self.evacuate_through || self.is_crowded();
        self.is_emptied_for_damage(segment) || (self.cleaner.blocked.is_none() && is_due)
    }

    /// Whether only states and bounds keep a segment, and thereby an abandoned one, from retiring.
    fn is_emptied_for_damage(&self, segment: u32) -> bool {
        !self.abandoned.is_empty() && self.segment(segment).live_records == 0
    }

    /// The oldest segment that is neither being written nor retiring.
    fn oldest(&self) -> Option<u32> {
        Some(self.first_unretired()).filter(|oldest| *oldest < self.head)
    }

    fn first_unretired(&self) -> u32 {
        self.retiring.back().map_or(self.first_live, |(segment, _)| segment + 1)
    }

    fn is_crowded(&self) -> bool {
        let closed = self.segments.iter().filter(|segment| segment.sequence < self.head);
        let (used, live) = closed.fold((0, 0), |(used, live), segment| {
            (used + u64::from(segment.end - SEGMENT_HEADER), live + segment.live())
        });
        used.saturating_sub(live) > live.max(2 * u64::from(self.config.segment_bytes))
    }

    /// Rewrites the states and bounds that are in `segment`, and returns the cost. It can resume at the last
    /// stream, because no stream is ever added to an old segment.
    ///
    /// Checking a stream costs [`LOOK`] bytes, so that a million streams are not scanned in one call.
    fn move_slots(&mut self, segment: u32, budget: usize) -> Result<usize, Error> {
        let mut cost = 0;
        let mut next = Some(self.cleaner.stream);
        while let Some((id, known)) = next.and_then(|from| self.streams.range(from..).next()) {
            let id = *id;
            if cost >= budget {
                break;
            }
            cost += LOOK;
            next = id.get().checked_add(1).map(StreamId::new);
            self.cleaner.stream = next.unwrap_or(id);
            let range = known.range();
            let bounds = known.bounds;
            let state = known.state.as_ref().filter(|(_, place)| place.segment == segment).cloned();
            if bounds.is_some_and(|bounds| bounds.segment == segment) {
                let next = range.end.to_le_bytes();
                let place = self.stage_record(Kind::Bounds, id, range.start, &[&next])?;
                self.set_bounds(id, Bounds { first: range.start, segment: place.segment });
                cost += SLOT as usize;
            }
            if let Some((state, old)) = state {
                let place = self.stage_record(Kind::State, id, 0, &[&state])?;
                self.segment_mut(old.segment).live_slots -= old.size();
                self.segment_mut(place.segment).live_slots += place.size();
                if let Some(known) = self.streams.get_mut(&id) {
                    known.state = Some((state, place));
                }
                cost += place.size() as usize;
            }
        }
        Ok(cost)
    }

    /// Copies the live records of `segment`, resuming at the last offset. Returns the cost.
    ///
    /// Bytes read cost a sixteenth, so that a segment with few live records is not read in one call.
    fn move_records(&mut self, segment: u32, budget: usize) -> Result<usize, Error> {
        let mut cost = 0;
        while cost < budget && self.cleaner.offset < self.segment(segment).end {
            let (group, salt) = {
                let source = self.segment(segment);
                let Some((name, file)) = &source.file else { return Err(Error::Failed) };
                let read = |error| Error::read("read", name.as_str(), error);
                let mut window = Window::exact(file);
                let group = verified(&mut window, self.cleaner.offset, source.length, source.salt);
                let Some((_, body)) = group.map_err(read)? else {
                    let at = self.cleaner.offset.into();
                    return Err(Error::damaged(name.as_str(), at, "a group failed verification"));
                };
                (bytes::Bytes::copy_from_slice(body), source.salt)
            };
            let start = self.cleaner.offset + GROUP_HEADER as u32;
            for (offset, record) in records(&group, start, salt) {
                let here = Place { segment, offset, length: record.payload.len() as u32 };
                let id = StreamId::new(record.stream);
                let index = record.index;
                let live = matches!(record.kind, Kind::Append | Kind::Moved)
                    && self.streams.get(&id).and_then(|known| known.place(index)) == Some(here);
                if live {
                    self.move_record(id, index, record.payload, here)?;
                    cost += record.size();
                }
            }
            let taken = footprint(group.len());
            self.cleaner.offset += taken as u32;
            cost += taken.div_ceil(16);
        }
        let source = self.segment(segment);
        if self.cleaner.offset >= source.end && source.live_records > 0 {
            // All records were scanned, so the count and the index disagree. That is a bug, not corruption.
            debug_assert!(false, "segment {segment} has live records that are not in it");
            return Err(Error::damaged(source.name(), source.end.into(), "live records are not in it"));
        }
        Ok(cost)
    }

    fn move_record(&mut self, id: StreamId, index: u64, payload: &[u8], old: Place) -> Result<(), Error> {
        let place = self.stage_record(Kind::Moved, id, index, &[payload])?;
        self.segment_mut(old.segment).live_records -= old.size();
        self.segment_mut(place.segment).live_records += place.size();
        if let Some(known) = self.streams.get_mut(&id) {
            let at = (index - known.range().start) as usize;
            known.records[at] = place;
        }
        Ok(())
    }
}

/// The cost, in bytes, of checking whether a stream is in a segment.
const LOOK: usize = 4;
