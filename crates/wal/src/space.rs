//! Where segment files come from and go to: spares, new files, and the reserve for a full disk.
//!
//! Removing records is itself a write. One file, the reserve, is therefore kept for writes that retire a
//! segment, and that segment's file becomes the next reserve. While there is no such file, the second half of
//! the current segment serves as the reserve.

use quorate_core::Outcome;

use crate::config::FIRST_SEGMENT;
use crate::disk::Disk;
use crate::error::is_full;
use crate::log::Segment;
use crate::prepare::Spare;
use crate::{Error, Log};

impl<D: Disk> Log<D> {
    /// Stops writing to a segment file in which a [scrub](Log::scrub) has found damage. Returns whether the
    /// file is in use.
    ///
    /// An unused file is deleted at once. One in use is deleted when it retires, so remove the records that
    /// were written before this call, and call [`maintain`](Log::maintain). The log then opens again. Other
    /// names are ignored.
    ///
    /// # Errors
    /// As [`commit`](Log::commit). After [`Error::Full`], the log stays in its current segment.
    #[doc(alias("roll", "rotate"))]
    pub fn abandon_segment(&mut self, file: &str) -> Result<bool, Error> {
        self.commit()?;
        let unused =
            self.spares.iter().position(|spare| spare.name == file).map(|at| self.spares.swap_remove(at));
        if let Some(spare) = unused.or_else(|| self.reserve.take_if(|spare| spare.name == file)) {
            self.delete_damaged(spare)?;
        }
        if self.segment(self.head).name() == file {
            self.switch_segment()?;
        }
        let is_in_use = self.segments.iter().any(|segment| segment.name() == file);
        if is_in_use {
            self.abandoned.insert(file.to_owned());
        }
        Ok(is_in_use)
    }

    /// Applies a lower [`segment_bytes`](crate::Config::segment_bytes) now, instead of when the current
    /// segment is full.
    ///
    /// It commits, leaves the current segment if that is larger, and replaces a larger reserve. A large
    /// segment is deleted when it retires.
    ///
    /// # Errors
    /// As [`commit`](Log::commit). After [`Error::Full`], the log keeps its large files and the call can be
    /// repeated.
    pub fn shrink(&mut self) -> Result<(), Error> {
        self.commit()?;
        let length = self.config.segment_bytes;
        if self.segment(self.head).length > length {
            self.switch_segment()?;
        }
        self.await_preparer()?;
        if self.reserve_length() > length {
            let spare = self.take_or_prepare(length)?.ok_or(full(length))?;
            if let Some(large) = self.reserve.replace(spare) {
                self.preparer.delete(large);
            }
        }
        Ok(())
    }

    /// Lets the segments follow the size of the log, so that a small log takes little disk and a large one
    /// few files.
    ///
    /// Segments then have 4 MiB, and four times as much whenever the live records exceed eight segments, up
    /// to [`segment_bytes`](crate::Config::segment_bytes). They shrink at this call and in
    /// [`maintain`](Log::maintain). Make the call after each opening. A larger record still fits.
    ///
    /// # Errors
    /// As [`shrink`](Log::shrink).
    pub fn grow_segments_on_demand(&mut self) -> Result<(), Error> {
        let max = *self.segment_bytes_max.get_or_insert(self.config.segment_bytes);
        self.config.segment_bytes = max.min(ON_DEMAND_SEGMENT_MIN);
        self.grow_segments_if_needed();
        self.shrink()?;
        self.drop_useless_spares();
        // A few live records must not keep a large file. They are copied once, so a large record does not
        // move for ever.
        let is_large = |segment: &&Segment<_>| segment.length > self.config.segment_bytes;
        if let Some(newest) = self.segments.iter().rfind(is_large) {
            self.evacuate_through = newest.sequence;
        }
        Ok(())
    }

    /// Whether [`maintain`](Log::maintain) would go on to replace segments that have
    /// [grown on demand](Log::grow_segments_on_demand) by smaller ones. Does no I/O.
    ///
    /// Shrinking copies the live records, so wait until this has held for a while if the log often grows
    /// again.
    pub fn can_shrink(&self) -> bool {
        self.has_oversized_segments() || self.first_live <= self.evacuate_through
    }

    /// Whether the live records would fit the next smaller length of segments that grow on demand.
    pub(crate) fn has_oversized_segments(&self) -> bool {
        let Some(max) = self.segment_bytes_max else { return false };
        self.grown_length(max.min(ON_DEMAND_SEGMENT_MIN), max) < self.config.segment_bytes
    }

    /// It runs when a segment begins, which leaves the background thread time to prepare the next in its new
    /// length.
    pub(crate) fn grow_segments_if_needed(&mut self) {
        let Some(max) = self.segment_bytes_max else { return };
        self.config.segment_bytes = self.grown_length(self.config.segment_bytes, max);
    }

    /// The first length from `length` on that suits the live records.
    fn grown_length(&self, mut length: u32, max: u32) -> u32 {
        let live: u64 = self.segments.iter().map(|segment| segment.live()).sum();
        while length < max && live > ON_DEMAND_SEGMENTS * u64::from(length) {
            length = max.min(length.saturating_mul(4));
        }
        length
    }

    /// Leaves the current segment before it is full. All changes must be committed.
    fn switch_segment(&mut self) -> Result<(), Error> {
        self.await_preparer()?;
        let length = self.next_length();
        let spare = self.take_or_prepare(length)?.ok_or(full(length))?;
        self.spares.push(spare);
        // A full disk can have left an empty group staged for the next segment.
        if self.segments.back().is_some_and(|last| last.sequence == self.head) {
            self.plan_segment(0)?;
            self.stage_group(0)?;
        }
        self.commit()
    }

    /// The deletion is durable, because a damaged header would keep the log from opening.
    pub(crate) fn delete_damaged(&mut self, spare: Spare<D::File>) -> Result<(), Error> {
        let name = spare.name.clone();
        self.preparer.delete(spare);
        self.disk.sync_directory().map_err(|error| {
            self.ended.set();
            Error::write("delete", &name, error)
        })
    }

    /// Finds a file for a planned segment. On a full disk it may not have the planned length.
    pub(crate) fn file_for(&mut self, sequence: u32) -> Result<Spare<D::File>, Error> {
        let planned = self.segment(sequence).length;
        let end = self.segment(sequence).end;
        if !self.has_spare(planned) {
            self.await_preparer()?;
        }
        let mut length = planned;
        while length >= end.max(FIRST_SEGMENT).min(planned) {
            if let Some(spare) = self.take_or_prepare(length)? {
                return Ok(spare);
            }
            length = (length / 2).next_multiple_of(512);
        }
        if let Some(at) = self.spares.iter().position(|spare| spare.length >= end) {
            return Ok(self.spares.swap_remove(at));
        }
        let allowed = self.retire_within(sequence, self.reserve_length());
        self.reserve.take_if(|_| allowed).ok_or(full(planned))
    }

    /// Fails if writing what is staged for the current segment would leave no room to remove records later.
    pub(crate) fn check_reserve(&mut self) -> Result<(), Error> {
        if self.reserve.is_some() || !self.head_is_half_full() || self.retires_in(self.head) {
            return Ok(());
        }
        self.await_preparer()?;
        self.fill_reserve()?;
        let length = self.segment(self.head).length;
        // A log with a single file has nothing to retire, so holding space back would gain nothing.
        let allowed =
            self.reserve.is_some() || self.first_live == self.head || self.retire_within(self.head, length);
        if allowed { Ok(()) } else { Err(full(length)) }
    }

    /// Makes the reserve as long as the current segment, if the disk has room.
    pub(crate) fn fill_reserve(&mut self) -> Result<(), Error> {
        let length = self.segment(self.head).length;
        if self.reserve_length() < length {
            if let Some(spare) = self.take_or_prepare(length)? {
                self.recycle(spare);
            }
        }
        Ok(())
    }

    /// Prepares the next segment once this one is half full, for disks that allow no background thread.
    pub(crate) fn prepare_inline(&mut self) -> Result<(), Error> {
        let length = self.next_length();
        if self.head_is_half_full()
            && self.spares.len() < self.config.spare_segments
            && !self.has_spare(length)
        {
            let spare = self.take_or_prepare(length)?.ok_or(full(length))?;
            self.keep(spare);
        }
        Ok(())
    }

    /// Has the background thread prepare the next segment once this one is half full, or else a longer
    /// reserve.
    pub(crate) fn prepare_ahead(&mut self) {
        if !self.disk.concurrent() {
            return;
        }
        if let Some(spare) = self.preparer.reap() {
            self.keep(spare);
        }
        let current = self.segment(self.head).length;
        let next = self.next_length();
        if self.head_is_half_full() && !self.has_spare(next) {
            self.preparer.start(next);
        } else if self.reserve_length() < current {
            self.preparer.start(current);
        }
    }

    /// Stops the log if the background thread hit an I/O error.
    pub(crate) fn check_preparer(&mut self) -> Result<(), Error> {
        self.preparer.failure().map_or(Ok(()), |error| Err(self.preparation_failed(error)))
    }

    /// Keeps an unused file as the reserve or as a spare, or deletes it.
    pub(crate) fn recycle(&mut self, spare: Spare<D::File>) {
        let Some(spare) = self.offer_as_reserve(spare) else { return };
        if spare.length == self.config.segment_bytes && self.spares.len() < self.config.spare_segments {
            self.spares.push(spare);
        } else {
            self.preparer.delete(spare);
        }
    }

    /// Deletes spares of a length that no segment will have. A large record can change which length comes
    /// next.
    pub(crate) fn drop_useless_spares(&mut self) {
        let useful = [self.next_length(), self.config.segment_bytes];
        self.drop_spares_except(&useful);
    }

    /// Deletes the spares that have none of these lengths.
    pub(crate) fn drop_spares_except(&mut self, lengths: &[u32]) {
        for spare in std::mem::take(&mut self.spares) {
            if lengths.contains(&spare.length) {
                self.spares.push(spare)
            } else {
                self.preparer.delete(spare)
            }
        }
    }

    /// Keeps a newly prepared file.
    fn keep(&mut self, spare: Spare<D::File>) {
        let spare = self.offer_as_reserve(spare);
        self.spares.extend(spare);
        self.drop_useless_spares();
    }

    /// Replaces a missing or short reserve with a longer file. Returns the file that is left over.
    fn offer_as_reserve(&mut self, spare: Spare<D::File>) -> Option<Spare<D::File>> {
        let wanted = self.segment(self.head).length;
        let oversized = spare.length > wanted.max(self.config.segment_bytes);
        if !oversized && self.reserve_length() < wanted.min(spare.length) {
            return self.reserve.replace(spare);
        }
        Some(spare)
    }

    fn await_preparer(&mut self) -> Result<(), Error> {
        if let Some(spare) = self.preparer.finish() {
            self.keep(spare);
        }
        self.check_preparer()
    }

    /// A spare or a new file of this length, or `None` if the disk is full.
    fn take_or_prepare(&mut self, length: u32) -> Result<Option<Spare<D::File>>, Error> {
        if let Some(at) = self.spares.iter().position(|spare| spare.length == length) {
            return Ok(Some(self.spares.swap_remove(at)));
        }
        match self.preparer.prepare(length) {
            Ok(spare) => Ok(Some(spare)),
            Err(error) if is_full(&error) => Ok(None),
            Err(error) => Err(self.preparation_failed(error)),
        }
    }

    fn preparation_failed(&self, error: std::io::Error) -> Error {
        self.ended.set();
        Error::write("prepare", "a segment", error)
    }

    fn reserve_length(&self) -> u32 {
        self.reserve.as_ref().map_or(0, |reserve| reserve.length)
    }

    fn head_is_half_full(&self) -> bool {
        let head = self.segment(self.head);
        head.end > head.length / 2
    }

    fn next_length(&self) -> u32 {
        self.config.segment_length(self.head.saturating_add(1), 0)
    }

    fn has_spare(&self, length: u32) -> bool {
        self.spares.iter().any(|spare| spare.length == length)
    }
}

fn full(bytes: u32) -> Error {
    Error::Full { bytes: bytes.into(), outcome: Outcome::Unknown }
}

const ON_DEMAND_SEGMENT_MIN: u32 = 4 << 20;
/// Segments grow once the live records would fill this many.
const ON_DEMAND_SEGMENTS: u64 = 8;
