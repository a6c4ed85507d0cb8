//! Rereads the files of an open log, to find damage before a restart or a read depends on them.

use std::{fmt, io};

use quorate_core::StoreId;

use crate::disk::{Disk, File, Open, read_full};
use crate::format::{SegmentHeader, salt};
use crate::names::{STORE, sealed_name};
use crate::recover::{look_at, start};
use crate::scan::{End, Walker};
use crate::sealed::{HEADER, Opened, checksum_mismatch};
use crate::{Error, Log};

/// One pass over the segments and sealed files that a log had when [`Log::scrub`] was called.
///
/// It can run on another thread while the log is written, and skips the files that the log frees meanwhile.
/// Like [`Sealed`](crate::Sealed), it keeps the directory locked.
///
/// ```
/// # use quorate_wal::{Config, Log, SimulatedDisk};
/// # let log = Log::with_disk(SimulatedDisk::new(1), Config::default())?;
/// let mut scrub = log.scrub()?;
/// while !scrub.step(1 << 20)? {
///     // Pause here to leave the disk to other work.
/// }
/// # Ok::<(), quorate_wal::Error>(())
/// ```
#[doc(alias("verify", "fsck"))]
pub struct Scrub<D: Disk> {
    disk: D,
    store: StoreId,
    /// The next file is the last.
    pending: Vec<(String, Pending<D::File>)>,
}

enum Pending<F> {
    /// A segment whose groups are verified up to `at`, and must reach the group numbered `end`.
    Segment {
        header: SegmentHeader,
        at: End,
        end: u64,
    },
    Sealed,
    Contents {
        opened: Opened<F>,
        offset: u64,
        checksum: u32,
    },
}

impl<D: Disk> Log<D> {
    /// Verifies the headers of all segment files, and returns a pass over the rest.
    ///
    /// # Errors
    /// As [`Scrub::step`].
    pub fn scrub(&self) -> Result<Scrub<D>, Error> {
        let header = |name: &str| match look_at(&self.disk, self.store, name) {
            Err(error) if is_missing(&error) => Err(missing(name)),
            found => Ok(found?.header),
        };
        // A spare with an overwritten header keeps the log from opening.
        self.spares.iter().chain(&self.reserve).try_for_each(|spare| header(&spare.name).map(drop))?;
        let mut names = self.disk.list().map_err(|error| Error::read("list", "the directory", error))?;
        names.retain(|name| sealed_name(name).is_some());
        names.push(STORE.to_owned());
        let mut pending = Vec::from_iter(names.into_iter().map(|name| (name, Pending::Sealed)));
        let mut end = self.written + 1;
        for segment in self.segments.iter().rev().filter(|segment| segment.file.is_some()) {
            let name = segment.name();
            let header = header(name)?.filter(|header| header.sequence == segment.sequence);
            let header = header.ok_or_else(|| Error::damaged(name, 0, "invalid segment header"))?;
            pending.push((name.to_owned(), Pending::Segment { header, at: start(&header), end }));
            end = header.first_group;
        }
        Ok(Scrub { disk: self.disk.clone(), store: self.store, pending })
    }
}

impl<D: Disk> Scrub<D> {
    /// Verifies about `bytes` more, and returns whether the pass is complete.
    ///
    /// # Errors
    /// One for which [`Error::is_corruption`] holds, [`Error::Foreign`], [`Error::Version`] or
    /// [`Error::Read`]. The log stays usable, and the next call continues with the next file.
    pub fn step(&mut self, bytes: usize) -> Result<bool, Error> {
        let mut budget = (bytes as u64).max(1);
        while budget > 0 {
            let Some((name, pending)) = self.pending.pop() else { break };
            let rest = match pending {
                Pending::Segment { header, at, end } => {
                    match self.groups(&name, header, at, end, &mut budget) {
                        Err(_) if self.is_retired(&name, &header) => None,
                        rest => rest?,
                    }
                }
                Pending::Sealed => {
                    budget = budget.saturating_sub(OPEN_COST);
                    self.open_sealed(&name)?.map(|opened| Pending::Contents {
                        opened,
                        offset: 0,
                        checksum: 0,
                    })
                }
                Pending::Contents { opened, offset, checksum } => {
                    contents(&name, opened, offset, checksum, &mut budget)?
                }
            };
            self.pending.extend(rest.map(|rest| (name, rest)));
        }
        Ok(self.pending.is_empty())
    }

    fn groups(
        &self,
        name: &str,
        header: SegmentHeader,
        at: End,
        end: u64,
        budget: &mut u64,
    ) -> Result<Option<Pending<D::File>>, Error> {
        let read = |error| Error::read("read", name, error);
        let file = self.disk.open(name, Open::Existing).map_err(read)?;
        file.evict(at.offset.into(), (*budget).min(header.length.into()));
        let mut walker = Walker::new(&file, header.length, salt(self.store, header.sequence), at);
        while walker.end.next_group < end {
            let at = walker.end;
            if *budget == 0 {
                return Ok(Some(Pending::Segment { header, at, end }));
            }
            if walker.group().map_err(read)?.is_none() {
                return Err(Error::damaged(name, at.offset.into(), "a group failed verification"));
            }
            *budget = budget.saturating_sub((walker.end.offset - at.offset).into());
        }
        Ok(None)
    }

    /// A reused file gets its new header before any group. If a live file was deleted, the next pass reports
    /// it.
    fn is_retired(&self, name: &str, header: &SegmentHeader) -> bool {
        match look_at(&self.disk, self.store, name) {
            Ok(found) => found.header.is_some_and(|now| now.sequence != header.sequence),
            Err(error) => is_missing(&error),
        }
    }

    fn open_sealed(&self, name: &str) -> Result<Option<Opened<D::File>>, Error> {
        match Opened::new(&self.disk, name)? {
            None if name == STORE => Err(missing(name)),
            Some(Opened { store: found, .. }) if found != self.store => {
                Err(Error::Foreign { file: name.to_owned(), found, expected: self.store })
            }
            opened => Ok(opened),
        }
    }
}

fn contents<F: File>(
    name: &str,
    opened: Opened<F>,
    offset: u64,
    checksum: u32,
    budget: &mut u64,
) -> Result<Option<Pending<F>>, Error> {
    let length = (opened.length - offset).min(*budget).min(READ_BYTES_MAX);
    let mut bytes = vec![0; length as usize];
    let position = HEADER as u64 + offset;
    opened.file.evict(position, length);
    let count =
        read_full(&opened.file, &mut bytes, position).map_err(|error| Error::read("read", name, error))?;
    let offset = offset + length;
    let checksum = crc32c::crc32c_append(checksum, &bytes[..count]);
    *budget -= length;
    if offset < opened.length {
        return Ok(Some(Pending::Contents { opened, offset, checksum }));
    }
    if checksum == opened.checksum { Ok(None) } else { Err(checksum_mismatch(name)) }
}

fn is_missing(error: &Error) -> bool {
    matches!(error, Error::Read { source, .. } if source.kind() == io::ErrorKind::NotFound)
}

fn missing(name: &str) -> Error {
    Error::damaged(name, 0, "the file is missing")
}

impl<D: Disk> fmt::Debug for Scrub<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scrub").field("files_left", &self.pending.len()).finish_non_exhaustive()
    }
}

/// What opening a file counts for, in bytes.
const OPEN_COST: u64 = 16 << 10;
const READ_BYTES_MAX: u64 = 1 << 20;
