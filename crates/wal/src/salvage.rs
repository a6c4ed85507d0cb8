//! Reading what is left of a damaged log.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use quorate_core::StoreId;

use crate::disk::{Claim, Disk, File, Open, read_full};
use crate::format::{
    GROUP_ALIGN, GROUP_HEADER, GroupHeader, HeaderRead, Kind, RECORD_HEADER, Record, SEGMENT_HEADER,
    SegmentHeader, footprint, salt, u32_at, u64_at,
};
use crate::names::{STORE, segment_slot};
use crate::newest::{last_group, newest_segment};
use crate::scan::records;
use crate::sealed::unseal;
use crate::stream::Place;
use crate::{Error, StreamId};

/// A read-only view of the records that still verify in a log that does not open.
///
/// Unlike a [`Log`](crate::Log), it gives no prefix of the changes: a stream can have gaps, and a lost
/// removal brings older records or an older state back. Only the application can tell what is safe to copy
/// into a new log. Do not use it on a Raft log, whose votes must not be forgotten.
///
/// ```
/// use quorate_wal::{Config, Log, Salvage, SimulatedDisk, StreamId};
///
/// let (disk, stream) = (SimulatedDisk::new(1), StreamId::new(1));
/// let mut log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096))?;
/// log.append(stream, 1, b"entry")?;
/// log.close()?;
///
/// let salvage = Salvage::scan(&disk)?;
/// assert!(salvage.damage().is_empty());
/// assert_eq!(salvage.read(stream, 1)?, Some("entry".into()));
/// # Ok::<(), quorate_wal::Error>(())
/// ```
#[derive(Debug)]
pub struct Salvage<D: Disk> {
    store: StoreId,
    files: BTreeMap<u32, (String, D::File)>,
    streams: BTreeMap<StreamId, SalvagedStream>,
    damage: Vec<Damage>,
    _claim: Claim,
}

/// A part of a log that failed verification.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Damage {
    /// The file's name, or a description of a missing file.
    pub file: String,
    /// Where the damage starts in it.
    pub offset: u64,
    /// Whether it held no record, or one that shows as a gap in its stream. Otherwise it may have held any
    /// changes.
    pub identified: bool,
}

#[derive(Debug, Default)]
struct SalvagedStream {
    first: Option<u64>,
    next: Option<u64>,
    places: BTreeMap<u64, Place>,
    state: Option<Bytes>,
}

/// What the scan expects of the next group.
#[derive(Clone, Copy, Default)]
struct Position {
    group: u64,
    epoch: u64,
}

impl<D: Disk> Salvage<D> {
    /// Reads the live segments, with one of them in memory at a time. It changes no file, and ignores sealed
    /// files.
    ///
    /// # Errors
    /// [`Error::Locked`], [`Error::Read`] or [`Error::Version`]. [`Error::StoreMissing`] if nothing
    /// identifies the log, or [`Error::Foreign`] or [`Error::SegmentTwice`] if a file was copied in.
    pub fn scan(disk: &D) -> Result<Self, Error> {
        let claim = disk.claim().map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => Error::Locked,
            _ => Error::read("claim", "the directory", error),
        })?;
        let names = disk.list().map_err(|error| Error::read("list", "the directory", error))?;
        let mut found = Vec::new();
        for name in names.iter().filter(|name| segment_slot(name).is_some()) {
            let file = disk.open(name, Open::Existing).map_err(|error| Error::read("open", name, error))?;
            let start = read(&file, name, 0, SEGMENT_HEADER as usize + GROUP_HEADER)?;
            let header = match SegmentHeader::decode(&start) {
                HeaderRead::Valid(header) => Some(header),
                HeaderRead::OtherVersion(found) => return Err(Error::Version { file: name.clone(), found }),
                HeaderRead::Invalid => None,
            };
            found.push((name.clone(), file, header, start));
        }
        let (store, damage) = match unseal(disk, STORE, 0) {
            Ok(Some((store, _))) => (Some(store), Vec::new()),
            Ok(None) | Err(Error::Damaged { .. }) => {
                let damage = Damage { file: STORE.to_owned(), offset: 0, identified: true };
                (found.iter().find_map(|(_, _, header, _)| Some(header.as_ref()?.store)), vec![damage])
            }
            Err(error) => return Err(error),
        };
        let store = store.ok_or(Error::StoreMissing)?;
        let mut salvage =
            Self { store, files: BTreeMap::new(), streams: BTreeMap::new(), damage, _claim: claim };
        let starts = salvage.number(found)?;
        salvage.replay(&starts, newest_segment(&names, store).max(1), last_group(&names, store))?;
        Ok(salvage)
    }

    /// What failed verification. A torn tail is no damage.
    pub fn damage(&self) -> &[Damage] {
        &self.damage
    }

    /// The streams, in order.
    pub fn streams(&self) -> impl Iterator<Item = StreamId> + '_ {
        self.streams.keys().copied()
    }

    /// The indices that a stream had, as far as they are known, gaps included. `0..0` if none is known.
    pub fn range(&self, stream: StreamId) -> Range<u64> {
        let Some(SalvagedStream { first, next: Some(next), places, .. }) = self.streams.get(&stream) else {
            return 0..0;
        };
        first.or(places.keys().next().copied()).unwrap_or(*next)..*next
    }

    /// Whether a record states where a stream starts. If not, earlier records may be lost without a gap.
    pub fn has_start(&self, stream: StreamId) -> bool {
        self.streams.get(&stream).is_some_and(|remains| remains.first.is_some())
    }

    /// The last of a stream's states that verifies.
    pub fn state(&self, stream: StreamId) -> Option<Bytes> {
        self.streams.get(&stream)?.state.clone()
    }

    /// A record's payload, or `None` if it is lost or outside the range.
    ///
    /// # Errors
    /// [`Error::Read`], or [`Error::Damaged`] if the record has changed since the scan.
    pub fn read(&self, stream: StreamId, index: u64) -> Result<Option<Bytes>, Error> {
        let place = self.streams.get(&stream).and_then(|remains| remains.places.get(&index));
        let Some((place, (name, file))) =
            place.and_then(|place| Some((place, self.files.get(&place.segment)?)))
        else {
            return Ok(None);
        };
        let bytes = Bytes::from(read(file, name, place.offset.into(), place.size() as usize)?);
        match Record::decode(&bytes, salt(self.store, place.segment)) {
            Some(record) => Ok(Some(bytes.slice_ref(record.payload))),
            None => Err(Error::damaged(name, place.offset.into(), "a record failed verification")),
        }
    }

    /// Finds each file's segment number, and returns where each segment starts with the oldest that was live
    /// then.
    fn number(&mut self, found: Vec<Found<D::File>>) -> Result<BTreeMap<u32, (Position, u32)>, Error> {
        let count = u32::try_from(found.len()).unwrap_or(u32::MAX);
        let top =
            found.iter().filter_map(|(_, _, header, _)| Some(header.as_ref()?.sequence)).max().unwrap_or(0);
        let mut starts = BTreeMap::new();
        for (name, file, header, start) in found {
            let (sequence, group, epoch, first_live) = match header {
                Some(header) if header.store != self.store => {
                    return Err(Error::Foreign { file: name, found: header.store, expected: self.store });
                }
                Some(header) if header.sequence == 0 => continue,
                Some(header) => (header.sequence, header.first_group, header.epoch, header.first_live),
                None => {
                    // The first group verifies only with the salt of the right number.
                    let first = start.get(SEGMENT_HEADER as usize..).unwrap_or_default();
                    let guess =
                        (top.saturating_sub(count).max(1)..=top.saturating_add(count)).find_map(|sequence| {
                            Some((sequence, GroupHeader::decode(first, salt(self.store, sequence))?))
                        });
                    let identified =
                        guess.is_some() || first.len() == GROUP_HEADER && first == [0; GROUP_HEADER];
                    self.damage.push(Damage { file: name.clone(), offset: 0, identified });
                    let Some((sequence, group)) = guess else { continue };
                    (sequence, group.sequence, group.epoch, group.first_live)
                }
            };
            starts.insert(sequence, (Position { group, epoch }, first_live));
            if let Some((file, _)) = self.files.insert(sequence, (name, file)) {
                return Err(Error::SegmentTwice { file, sequence: sequence.into() });
            }
        }
        Ok(starts)
    }

    fn replay(
        &mut self,
        starts: &BTreeMap<u32, (Position, u32)>,
        newest: u32,
        durable: u64,
    ) -> Result<(), Error> {
        let (&top, &(start, first_live)) =
            starts.last_key_value().ok_or(Error::SegmentMissing { sequence: 1 })?;
        let (_, bytes) = self.contents(top)?;
        let last_groups = groups(&bytes, salt(self.store, top), start);
        drop(bytes);
        let synced = last_groups
            .iter()
            .map(|(_, group)| group.synced)
            .fold(if newest > top { 0 } else { durable }, u64::max);
        // A group that was never synced may be torn, and the segments that it retires are still there.
        let durable = last_groups.iter().filter(|(_, group)| group.sequence <= synced);
        let certain = durable.map(|(_, group)| group.first_live).fold(first_live, u32::max);
        let claimed = last_groups.last().map_or(certain, |(_, group)| group.first_live);
        let mut expected = claimed.min(top);
        while expected > certain && starts.contains_key(&(expected - 1)) {
            expected -= 1;
        }
        for (&sequence, &(start, _)) in starts.range(expected..) {
            self.note_missing(expected..sequence);
            expected = sequence.saturating_add(1);
            let next = starts.get(&expected).map(|(next, _)| next.group);
            let (next, synced) =
                if sequence < top { (next, u64::MAX) } else { (synced.checked_add(1), synced) };
            self.replay_segment(sequence, start, next, synced)?;
        }
        self.note_missing(expected..newest.saturating_add(1));
        Ok(())
    }

    /// Applies a segment's groups. The next segment starts with group `next`, and those after `synced` may be
    /// torn.
    fn replay_segment(
        &mut self,
        segment: u32,
        start: Position,
        next: Option<u64>,
        synced: u64,
    ) -> Result<(), Error> {
        let (file, bytes) = self.contents(segment)?;
        let salt = salt(self.store, segment);
        let mut offset = SEGMENT_HEADER as usize;
        let mut expected = start.group;
        for (at, group) in groups(&bytes, salt, start) {
            let body = at + GROUP_HEADER..bytes.len().min(at + GROUP_HEADER + group.length as usize);
            if group.sequence > expected {
                if expected > synced {
                    return Ok(());
                }
                self.damage.push(Damage {
                    file: file.clone(),
                    offset: offset as u64,
                    identified: group.sequence == expected + 1,
                });
                self.replay_records(segment, &file, &bytes, offset + GROUP_HEADER..at);
            }
            if group.sequence > synced
                && records(&bytes[body.clone()], 0, salt).count() != group.count as usize
            {
                return Ok(());
            }
            self.replay_records(segment, &file, &bytes, body);
            offset = at + footprint(group.length as usize);
            expected = group.sequence.saturating_add(1);
        }
        if next.is_some_and(|next| next > expected) || offset > bytes.len() {
            // Nothing marks the end of these groups, so only the records up to the first invalid one are
            // used.
            self.damage.push(Damage {
                file: file.clone(),
                offset: offset.min(bytes.len()) as u64,
                identified: false,
            });
            let start = bytes.len().min(offset + GROUP_HEADER);
            let length: usize = records(&bytes[start..], 0, salt).map(|(_, record)| record.size()).sum();
            self.replay_records(segment, &file, &bytes, start..start + length);
        }
        Ok(())
    }

    fn replay_records(
        &mut self,
        segment: u32,
        file: &str,
        bytes: &[u8],
        Range { start: mut at, end }: Range<usize>,
    ) {
        let salt = salt(self.store, segment);
        // The check of the kind spares most checksums of a search.
        let decode =
            |at: usize| (1..=8).contains(&bytes[at + 4]).then(|| Record::decode(&bytes[at..end], salt))?;
        while at + RECORD_HEADER <= end {
            if let Some(record) = decode(at) {
                self.apply(
                    &record,
                    Place { segment, offset: at as u32, length: record.payload.len() as u32 },
                );
                at += record.size();
                continue;
            }
            let resume = (at + 1..=end - RECORD_HEADER).find(|at| decode(*at).is_some()).unwrap_or(end);
            let identified = self.note_gap(&bytes[at..resume]);
            self.damage.push(Damage { file: file.to_owned(), offset: at as u64, identified });
            at = resume;
        }
    }

    /// Leaves a gap in a stream if these invalid bytes look like exactly its next record.
    fn note_gap(&mut self, bytes: &[u8]) -> bool {
        let Some(length) = bytes.len().checked_sub(RECORD_HEADER) else { return false };
        let stream = StreamId::new(u64_at(bytes, 12));
        let index = u64_at(bytes, 20);
        let is_append = bytes[4] == Kind::Append as u8 && u32_at(bytes, 8) as usize == length;
        let remains =
            self.streams.get_mut(&stream).filter(|remains| is_append && remains.next == Some(index));
        remains.map(|remains| remains.next = index.checked_add(1)).is_some()
    }

    fn note_missing(&mut self, segments: Range<u32>) {
        if !segments.is_empty() {
            let file = format!("missing segments {} to {}", segments.start, segments.end - 1);
            self.damage.push(Damage { file, offset: 0, identified: false });
        }
    }

    fn apply(&mut self, record: &Record<'_>, place: Place) {
        let stream = StreamId::new(record.stream);
        let index = record.index;
        let remains = self.streams.entry(stream).or_default();
        match record.kind {
            Kind::Append | Kind::Moved => {
                remains.places.insert(index, place);
                remains.next = remains.next.max(index.checked_add(1));
            }
            Kind::Truncate => {
                remains.places.split_off(&index);
                remains.next = Some(index);
            }
            Kind::RemovePrefix | Kind::Bounds => {
                let next = (record.payload.len() == 8).then(|| u64_at(record.payload, 0));
                remains.places = remains.places.split_off(&index);
                remains.first = Some(index);
                remains.next = remains.next.max(next).max(Some(index));
            }
            Kind::Reset => {
                (remains.first, remains.next, remains.places) = (Some(index), Some(index), BTreeMap::new())
            }
            Kind::State => remains.state = Some(Bytes::copy_from_slice(record.payload)),
            Kind::Remove => drop(self.streams.remove(&stream)),
        }
    }

    fn contents(&self, segment: u32) -> Result<(String, Vec<u8>), Error> {
        let (name, file) =
            self.files.get(&segment).ok_or(Error::SegmentMissing { sequence: segment.into() })?;
        let length = file.len().map_err(|error| Error::read("read", name, error))?;
        Ok((name.clone(), read(file, name, 0, length.min(1 << 30) as usize)?))
    }
}

/// A segment file's name, handle, header and first bytes.
type Found<F> = (String, F, Option<SegmentHeader>, Vec<u8>);

/// A segment's valid group headers with their offsets. Remains of a torn tail have an older epoch and are
/// left out.
fn groups(bytes: &[u8], salt: u32, mut expected: Position) -> Vec<(usize, GroupHeader)> {
    let mut groups = Vec::new();
    let mut at = SEGMENT_HEADER as usize;
    while at < bytes.len() {
        match GroupHeader::decode(&bytes[at..], salt) {
            Some(group) if group.sequence >= expected.group && group.epoch >= expected.epoch => {
                groups.push((at, group));
                expected = Position { group: group.sequence.saturating_add(1), epoch: group.epoch };
                at += footprint(group.length as usize);
            }
            _ => at += GROUP_ALIGN,
        }
    }
    groups
}

/// Up to `length` bytes from `offset`.
fn read(file: &impl File, name: &str, offset: u64, length: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; length];
    let count = read_full(file, &mut bytes, offset).map_err(|error| Error::read("read", name, error))?;
    bytes.truncate(count);
    Ok(bytes)
}
