use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use quorate_core::StoreId;

use crate::claim::Ended;
use crate::clean::Cleaner;
#[cfg(any(unix, windows))]
use crate::directory::Directory;
use crate::disk::{Claim, Disk, read_full};
use crate::format::{GROUP_HEADER, Kind, Record};
use crate::prepare::{Preparer, Spare};
use crate::stage::Stage;
use crate::stream::{Place, Stream};
use crate::{Config, Error, Sealed, StreamId};

/// A write-ahead log that holds many streams of records.
///
/// Changes are first *staged* in a memory buffer, where reads already see them. [`write`](Log::write) writes
/// the buffer to the file, [`sync`](Log::sync) makes what was written durable, and [`commit`](Log::commit)
/// does both. These calls block.
///
/// The changes staged between two writes form a *group*, which a crash keeps or loses as a whole. A batch
/// that crosses a segment boundary is split into several groups, so **a commit is not a transaction**.
/// Recovery yields a prefix of the groups that includes the synced ones.
///
/// A failed write or sync stops the log, and so does the loss of a file: see [`Error::Write`] and
/// [`Error::Deleted`]. A full disk does not: see [`Error::Full`].
///
/// ```
/// # use quorate_wal::{Config, Log, SimulatedDisk};
/// # let mut log = Log::with_disk(SimulatedDisk::new(1), Config::default())?;
/// let stream = quorate_wal::StreamId::new(1);
/// log.append(stream, 1, b"entry")?;
/// log.set_state(stream, b"term 3")?;
/// log.commit()?;
/// assert_eq!(log.range(stream), 1..2);
/// assert_eq!(log.state(stream), Some("term 3".into()));
/// # Ok::<(), quorate_wal::Error>(())
/// ```
#[derive(Debug)]
#[doc(alias("wal", "write-ahead log", "journal"))]
pub struct Log<#[cfg(any(unix, windows))] D: Disk = Directory, #[cfg(not(any(unix, windows)))] D: Disk> {
    pub(crate) disk: D,
    pub(crate) config: Config,
    /// While segments grow on demand: the configured size. `config` then has the present one.
    pub(crate) segment_bytes_max: Option<u32>,
    /// Compaction empties the segments up to this number, because the log has shrunk. Zero if it has not.
    pub(crate) evacuate_through: u32,
    pub(crate) store: StoreId,
    pub(crate) sealed: Sealed<D>,
    pub(crate) streams: BTreeMap<StreamId, Stream>,
    /// Oldest first, without a gap. The last may be planned: staged for, but without a file yet.
    pub(crate) segments: VecDeque<Segment<D::File>>,
    pub(crate) spares: Vec<Spare<D::File>>,
    /// A spare that only a write which retires a segment may use.
    pub(crate) reserve: Option<Spare<D::File>>,
    pub(crate) preparer: Preparer<D>,
    pub(crate) stage: Stage,
    /// The segment of the last written group.
    pub(crate) head: u32,
    /// The segment that was last recorded as the newest, or zero.
    pub(crate) newest: u32,
    /// The last group that has records, and the last that was recorded as durable; or zero.
    pub(crate) last_with_records: u64,
    pub(crate) recorded_end: u64,
    pub(crate) chain: u32,
    pub(crate) epoch: u64,
    /// The last group that is written, and the last that is durable.
    pub(crate) written: u64,
    pub(crate) durable: u64,
    /// Whether a group with records was written after the last durability marker.
    pub(crate) unmarked: bool,
    /// The oldest segment that is still needed, according to the durable groups.
    pub(crate) first_live: u32,
    /// Segments without live data, each with the group that must be durable before it retires.
    pub(crate) retiring: VecDeque<(u32, u64)>,
    pub(crate) cleaner: Cleaner,
    /// The files of live segments that are damaged, and must not be reused.
    pub(crate) abandoned: BTreeSet<String>,
    pub(crate) ended: Ended,
    /// Dropped last, after all of this log's threads have stopped writing.
    pub(crate) _claim: Claim,
}

/// A segment that is live.
#[derive(Debug)]
pub(crate) struct Segment<F> {
    pub(crate) sequence: u32,
    pub(crate) length: u32,
    pub(crate) salt: u32,
    /// The offset of its next group, including staged groups.
    pub(crate) end: u32,
    /// Bytes of live records, and of live states and bounds.
    pub(crate) live_records: u64,
    pub(crate) live_slots: u64,
    pub(crate) file: Option<(String, F)>,
}

#[cfg(any(unix, windows))]
impl Log<Directory> {
    /// Opens or creates the log in a directory, with the default [`Config`].
    ///
    /// # Errors
    /// As [`with_disk`](Log::with_disk).
    pub fn open(path: impl AsRef<std::path::Path>) -> Result<Self, Error> {
        Self::open_with(path, Config::default())
    }

    /// Opens or creates the log in a directory.
    ///
    /// # Errors
    /// As [`with_disk`](Log::with_disk).
    pub fn open_with(path: impl AsRef<std::path::Path>, config: Config) -> Result<Self, Error> {
        Self::open_path(path.as_ref(), config)
    }

    /// It is not generic, so that the recovery of a directory is compiled in this crate.
    fn open_path(path: &std::path::Path, config: Config) -> Result<Self, Error> {
        config.validate()?;
        match Directory::open(path) {
            Ok(directory) => Self::with_disk(directory, config),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(Error::Locked),
            Err(error) => Err(Error::read("open", path.to_string_lossy(), error)),
        }
    }
}

impl<D: Disk> Log<D> {
    /// Opens or creates the log on any [`Disk`].
    ///
    /// Recovery reads the live segments, discards a torn tail (the remains of unsynced writes) and makes the
    /// recovered records durable. An existing log opens even if the disk is full.
    ///
    /// # Errors
    /// - [`Error::Config`], [`Error::Locked`] or [`Error::Read`]; no data was changed.
    /// - [`Error::Damaged`], [`Error::SegmentLength`], [`Error::SegmentMissing`], [`Error::SegmentTwice`],
    ///   [`Error::Foreign`], [`Error::StoreMissing`] or [`Error::Version`] for an invalid directory; no data
    ///   was changed.
    /// - [`Error::Full`] if there is no room to create a log.
    /// - [`Error::Write`] or [`Error::Seal`] if a write or sync fails.
    pub fn with_disk(disk: D, config: Config) -> Result<Self, Error> {
        crate::recover::open(disk, config)
    }

    /// The ID that the log got when it was created. It lasts as long as the log's files.
    pub fn store_id(&self) -> StoreId {
        self.store
    }

    /// A handle to the log's atomically replaced files, usable from another thread.
    ///
    /// The handle may outlive the log. A [`Directory`] stays locked until the last handle is dropped.
    pub fn sealed(&self) -> Sealed<D> {
        self.sealed.clone()
    }

    /// Atomically replaces a file, as [`Sealed::write`] does. On a full disk, it deletes spare segments and
    /// tries again.
    ///
    /// # Errors
    /// As [`Sealed::write`].
    pub fn write_sealed(&mut self, name: &str, contents: &[u8]) -> Result<(), Error> {
        match self.sealed.write(name, contents) {
            Err(Error::Full { .. }) if !self.spares.is_empty() => {
                self.drop_spares_except(&[]);
                self.sealed.write(name, contents)
            }
            written => written,
        }
    }

    /// The contents of a sealed file: [`Sealed::read`].
    ///
    /// # Errors
    /// As [`Sealed::read`].
    pub fn read_sealed(&self, name: &str) -> Result<Option<Bytes>, Error> {
        self.sealed.read(name)
    }

    /// Removes a sealed file, durably: [`Sealed::remove`].
    ///
    /// # Errors
    /// As [`Sealed::remove`].
    pub fn remove_sealed(&mut self, name: &str) -> Result<bool, Error> {
        self.sealed.remove(name)
    }

    /// The names of all sealed files: [`Sealed::list`].
    ///
    /// # Errors
    /// As [`Sealed::list`].
    pub fn list_sealed(&self) -> Result<Vec<String>, Error> {
        self.sealed.list()
    }

    /// The streams, in order.
    pub fn streams(&self) -> impl Iterator<Item = StreamId> + '_ {
        self.streams.keys().copied()
    }

    /// The indices that a stream holds, including staged changes. `0..0` for an unknown stream or one with
    /// only a state.
    pub fn range(&self, stream: StreamId) -> Range<u64> {
        self.streams.get(&stream).map_or(0..0, Stream::range)
    }

    /// The stream's state, if one was set.
    pub fn state(&self, stream: StreamId) -> Option<Bytes> {
        Some(self.streams.get(&stream)?.state.as_ref()?.0.clone())
    }

    /// The number of the last written group. Groups count from 1 over the life of the log.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// The number of the last durable group.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// The size of the live segment files in bytes, excluding spares, the reserve and sealed files.
    pub fn disk_bytes(&self) -> u64 {
        self.segments.iter().filter(|segment| segment.file.is_some()).map(|s| u64::from(s.length)).sum()
    }

    /// Returns the index and payload of a stream's records in `from..to`, up to `bytes_max` bytes of payload.
    /// The first record is returned even if it is larger.
    ///
    /// Staged and unsynced records are included. Adjacent records are fetched with one read and share one
    /// buffer.
    ///
    /// ```
    /// # use quorate_wal::{Config, Log, SimulatedDisk};
    /// # let mut log = Log::with_disk(SimulatedDisk::new(1), Config::default())?;
    /// let stream = quorate_wal::StreamId::new(1);
    /// log.append(stream, 1, b"one")?;
    /// log.append(stream, 2, b"two")?;
    /// assert_eq!(log.read(stream, 2, u64::MAX, 1 << 20)?, [(2, "two".into())]);
    /// # Ok::<(), quorate_wal::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Damaged`] for a checksum mismatch, or [`Error::Read`] for an I/O error. The log stays usable.
    pub fn read(
        &self,
        stream: StreamId,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<(u64, Bytes)>, Error> {
        let Some(known) = self.streams.get(&stream) else { return Ok(Vec::new()) };
        let range = known.range();
        let mut wanted = Vec::new();
        let mut bytes = 0;
        for index in from.max(range.start)..to.min(range.end) {
            let Some(place) = known.place(index) else { break };
            bytes += place.length as usize;
            if bytes > bytes_max && !wanted.is_empty() {
                break;
            }
            wanted.push((index, place));
        }
        let mut found = Vec::with_capacity(wanted.len());
        let mut rest = &wanted[..];
        while !rest.is_empty() {
            let run = self.run_length(rest);
            self.read_run(stream, &rest[..run], &mut found)?;
            rest = &rest[run..];
        }
        Ok(found)
    }

    /// How many of these records one read can fetch. They must ascend within one segment, be separated only
    /// by group headers, and be all in the file or all in one staged group.
    fn run_length(&self, places: &[(u64, Place)]) -> usize {
        let near = |pair: &[(u64, Place)]| {
            let before = pair[0].1;
            let after = pair[1].1;
            let end = u64::from(before.offset) + before.size();
            let gap = u64::from(after.offset).checked_sub(end);
            before.segment == after.segment
                && gap.is_some_and(|gap| gap <= GAP_MAX)
                && self.stage.group_of(before) == self.stage.group_of(after)
        };
        1 + places.windows(2).take_while(|pair| near(pair)).count()
    }

    fn read_run(
        &self,
        stream: StreamId,
        run: &[(u64, Place)],
        found: &mut Vec<(u64, Bytes)>,
    ) -> Result<(), Error> {
        let (Some((_, first)), Some((_, last))) = (run.first(), run.last()) else { return Ok(()) };
        let segment = self.segment(first.segment);
        let length = (u64::from(last.offset) + last.size() - u64::from(first.offset)) as usize;
        let bytes = match self.stage.bytes(*first, length) {
            Some(staged) => Bytes::copy_from_slice(staged),
            None => segment.read(first.offset, length)?,
        };
        for (index, place) in run {
            let at = (place.offset - first.offset) as usize;
            let record = Record::decode(&bytes[at..], segment.salt).filter(|record| {
                matches!(record.kind, Kind::Append | Kind::Moved)
                    && (record.stream, record.index) == (stream.get(), *index)
                    && record.payload.len() == place.length as usize
            });
            let Some(record) = record else {
                return Err(Error::damaged(
                    segment.name(),
                    place.offset.into(),
                    "a record failed verification",
                ));
            };
            found.push((*index, bytes.slice_ref(record.payload)));
        }
        Ok(())
    }

    pub(crate) fn segment(&self, sequence: u32) -> &Segment<D::File> {
        &self.segments[self.segment_at(sequence)]
    }

    pub(crate) fn segment_mut(&mut self, sequence: u32) -> &mut Segment<D::File> {
        let at = self.segment_at(sequence);
        &mut self.segments[at]
    }

    /// Live segments are numbered without a gap, and the index refers to live ones only.
    fn segment_at(&self, sequence: u32) -> usize {
        let first = self.segments.front().map_or(0, |segment| segment.sequence);
        assert!(sequence >= first, "segment {sequence} was recycled while something in it was live");
        (sequence - first) as usize
    }
}

impl<F: crate::disk::File> Segment<F> {
    pub(crate) fn name(&self) -> &str {
        self.file.as_ref().map_or("a planned segment", |(name, _)| name)
    }

    pub(crate) fn read(&self, offset: u32, length: usize) -> Result<Bytes, Error> {
        let Some((name, file)) = &self.file else {
            return Err(Error::damaged(self.name(), offset.into(), "a record has no file"));
        };
        let mut bytes = vec![0; length];
        let count = read_full(file, &mut bytes, offset.into())
            .map_err(|error| Error::read("read", name.as_str(), error))?;
        if count < length {
            return Err(Error::damaged(
                name.as_str(),
                u64::from(offset) + count as u64,
                "unexpected end of file",
            ));
        }
        Ok(bytes.into())
    }

    pub(crate) fn live(&self) -> u64 {
        self.live_records + self.live_slots
    }
}

/// A group header and its alignment, and some small records of other streams.
const GAP_MAX: u64 = 4 * GROUP_HEADER as u64;
