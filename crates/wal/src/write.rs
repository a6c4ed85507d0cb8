use std::io;

use crate::disk::{Disk, File};
use crate::format::{GROUP_HEADER, GroupHeader, SegmentHeader, footprint};
use crate::prepare::Spare;
use crate::{Error, Log};

impl<D: Disk> Log<D> {
    /// Makes all staged changes durable with one write and one sync, however many streams they touch (group
    /// commit).
    ///
    /// A segment switch adds a sync, the new segment's header and a second group.
    ///
    /// # Errors
    /// As [`write`](Log::write) and [`sync`](Log::sync).
    #[doc(alias("flush", "group commit"))]
    pub fn commit(&mut self) -> Result<(), Error> {
        self.write()?;
        self.sync()
    }

    /// Writes the staged changes to the file without syncing them.
    ///
    /// It may also compact old segments, copying twice the staged bytes or 64 KiB, whichever is more, plus
    /// the rest of one old group. On a full disk it may copy a whole segment.
    ///
    /// # Errors
    /// After [`Error::Full`], the unwritten changes stay staged and the call can be repeated. After
    /// [`Error::Write`], [`Error::Deleted`] or [`Error::Failed`], the log must be reopened.
    pub fn write(&mut self) -> Result<(), Error> {
        self.alive()?;
        self.check_preparer()?;
        if self.stage.groups.is_empty() {
            return Ok(());
        }
        // If the lock file is gone, another process may be writing to the segments.
        self.sealed.files_present()?;
        if self.stage.refused_at.is_none() && self.stage.size > 0 {
            self.clean(CLEAN_BYTES.max(2 * self.stage.size));
        }
        self.write_groups()
    }

    /// Makes all written changes durable.
    ///
    /// # Errors
    /// [`Error::Write`], [`Error::Deleted`] or [`Error::Failed`]. A failed sync is not retried: the log must
    /// be reopened.
    #[doc(alias("fsync", "fdatasync"))]
    pub fn sync(&mut self) -> Result<(), Error> {
        self.alive()?;
        self.sync_head()?;
        self.prepare_ahead();
        Ok(())
    }

    /// Checks that compaction still works. Does no I/O.
    ///
    /// # Errors
    /// [`Error::Damaged`] once compaction has failed to read a live record. The log stays usable but grows
    /// until it is reopened, or the segment is [abandoned](Log::abandon_segment) and its records are removed.
    pub fn health(&self) -> Result<(), Error> {
        self.cleaner.refusal()
    }

    /// Commits and does optional idle-time work: compacts about 4 MiB, writes the
    /// [durability marker](Log::mark) and preallocates the next segment. It also [shrinks](Log::can_shrink)
    /// segments that have grown on demand.
    ///
    /// Normally costs at most two syncs, plus the preallocation on a disk that is not
    /// [`concurrent`](Disk::concurrent).
    ///
    /// # Errors
    /// As [`commit`](Log::commit) and [`health`](Log::health).
    #[doc(alias = "compaction")]
    pub fn maintain(&mut self) -> Result<(), Error> {
        self.commit()?;
        if self.has_oversized_segments() {
            self.grow_segments_on_demand()?;
        }
        self.record_end_if_concurrent();
        if self.stage.groups.is_empty() && (self.unmarked || self.cleaning_is_due()) {
            self.stage_group(0)?;
            self.clean(MAINTAIN_BYTES);
            self.write_groups()?;
            self.sync_head()?;
        }
        if !self.disk.concurrent() {
            self.prepare_inline()?;
        }
        self.prepare_ahead();
        self.health()
    }

    /// Writes a durability marker, so that recovery reports corruption of the last commit instead of
    /// discarding it as a torn tail.
    ///
    /// Use it at shutdown where [`close`](Log::close) cannot consume the log. It costs one small write and a
    /// sync. It does nothing if the marker exists, if changes are staged or unsynced, or if the segment has
    /// no room.
    ///
    /// # Errors
    /// As [`sync`](Log::sync).
    pub fn mark(&mut self) -> Result<(), Error> {
        self.alive()?;
        self.record_end_if_concurrent();
        let head = self.segment(self.head);
        let settled = self.stage.groups.is_empty() && self.durable == self.written;
        if !self.unmarked || !settled || head.end as usize + footprint(0) > head.length as usize {
            return Ok(());
        }
        self.stage_group(0)?;
        self.write_groups()?;
        self.sync_head()
    }

    /// Commits, writes the [durability marker](Log::mark) if the disk has room for it, and closes the log.
    ///
    /// Dropping the log instead discards staged changes and writes no marker.
    ///
    /// # Errors
    /// As [`commit`](Log::commit).
    pub fn close(mut self) -> Result<(), Error> {
        self.commit()?;
        self.record_end_if_concurrent();
        if self.unmarked {
            self.stage_group(0)?;
            self.write_groups()?;
            self.sync_head()?;
        }
        Ok(())
    }

    pub(crate) fn alive(&self) -> Result<(), Error> {
        if self.ended.get() { Err(Error::Failed) } else { Ok(()) }
    }

    pub(crate) fn write_groups(&mut self) -> Result<(), Error> {
        while let Some(segment) = self.stage.groups.front().map(|group| group.segment) {
            match self.enter(segment).and_then(|()| self.check_reserve()) {
                // Groups without records can wait for space: opening and closing must work on a full disk.
                Err(Error::Full { .. }) if self.stage.size == 0 => break,
                Err(error) => {
                    self.stage.refused_at.get_or_insert(self.stage.size);
                    return Err(error);
                }
                Ok(()) => {}
            }
            let Some(mut group) = self.stage.groups.pop_front() else { break };
            let length = group.bytes.len() - GROUP_HEADER;
            let retired = self.retiring.iter().rev().find(|(_, since)| *since <= group.sequence);
            let header = GroupHeader {
                sequence: group.sequence,
                synced: self.durable,
                epoch: self.epoch,
                first_live: retired.map_or(self.first_live, |(segment, _)| segment + 1),
                previous: self.chain,
                length: length as u32,
                count: group.count,
                digest: group.digest,
            }
            .encode(group.salt);
            group.bytes[..GROUP_HEADER].copy_from_slice(&header);
            let written = match &self.segment(segment).file {
                Some((_, file)) => file.write_at(&group.bytes, group.offset.into()),
                None => Err(io::Error::other("the segment has no file")),
            };
            self.finally("write to", segment, written)?;
            self.chain = crc32c::crc32c(&header);
            self.written = group.sequence;
            self.unmarked = group.count > 0;
            if self.unmarked {
                self.last_with_records = group.sequence;
            }
            self.stage.size -= length;
            if group.bytes.capacity() <= BUFFER_KEPT {
                self.stage.buffer = group.bytes;
            }
            if group.sequence == self.stage.epoch_group {
                self.sync_head()?;
            }
        }
        self.stage.refused_at = None;
        Ok(())
    }

    pub(crate) fn sync_head(&mut self) -> Result<(), Error> {
        if self.durable == self.written {
            return Ok(());
        }
        let synced = match &self.segment(self.head).file {
            Some((_, file)) => file.sync(),
            None => Err(io::Error::other("the segment has no file")),
        };
        self.finally("sync", self.head, synced)?;
        self.sealed.files_present()?;
        self.durable = self.written;
        self.record_newest();
        while self.retiring.front().is_some_and(|(_, since)| *since <= self.durable) {
            self.retiring.pop_front();
            if let Some(segment) = self.segments.pop_front() {
                self.first_live = segment.sequence + 1;
                if let Some((name, file)) = segment.file {
                    let spare = Spare { name, file, length: segment.length };
                    if self.abandoned.remove(&spare.name) {
                        self.delete_damaged(spare)?
                    } else {
                        self.recycle(spare)
                    }
                }
            }
        }
        Ok(())
    }

    /// Switches to a planned segment. Earlier groups are synced first, so recovery can treat a gap before its
    /// header as corruption.
    fn enter(&mut self, sequence: u32) -> Result<(), Error> {
        if sequence == self.head {
            return Ok(());
        }
        self.sync_head()?;
        let spare = self.file_for(sequence)?;
        let length = spare.length;
        self.segment_mut(sequence).length = length;
        let header = SegmentHeader {
            store: self.store,
            sequence,
            length,
            first_group: self.written + 1,
            first_live: self.first_live,
            epoch: self.epoch,
            chain: self.chain,
        };
        let written = spare.file.write_at(&header.encode(), 0);
        self.segment_mut(sequence).file = Some((spare.name, spare.file));
        self.finally("write to", sequence, written)?;
        self.head = sequence;
        self.grow_segments_if_needed();
        self.drop_useless_spares();
        if !self.disk.concurrent() && self.reserve.is_some() {
            self.fill_reserve()?;
        }
        Ok(())
    }

    /// Stops the log if a write or sync failed.
    fn finally(&mut self, action: &'static str, segment: u32, result: io::Result<()>) -> Result<(), Error> {
        result.map_err(|error| {
            self.ended.set();
            Error::write(action, self.segment(segment).name(), error)
        })
    }
}

/// The minimum compaction budget of a write, beyond what is staged.
const CLEAN_BYTES: usize = 64 << 10;
const MAINTAIN_BYTES: usize = 4 << 20;
const BUFFER_KEPT: usize = 4 << 20;
