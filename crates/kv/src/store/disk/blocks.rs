//! Verifies each block before redb sees it, because redb trusts what it reads.
//!
//! The file starts with two copies of the header. Groups follow, each a block of checksums and the 1,024
//! pages that it covers. A crash can leave only free pages with a wrong checksum: redb never overwrites a
//! page in use, and a two-phase commit syncs new pages before the header names them. Rewriting a block of
//! checksums leaves the bytes for the pages in use as they were.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Buf;
use redb::{BackendError, StorageBackend};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::latency::Latency;
use crate::store::damage::{Damage, invalid};

/// The file below the checksums.
pub(super) trait Medium: StorageBackend {
    /// Asks that the next read of a range bypass the operating system's cache.
    fn evict(&self, offset: u64, length: u64);
}

#[derive(Clone, Debug)]
pub(super) struct Blocks {
    file: Arc<dyn Medium>,
    damage: Damage,
    state: Arc<Mutex<State>>,
    pub(super) latency: Arc<Latency>,
    /// The bytes of pages that were written. Relaxed ordering is enough, because the count protects no other
    /// memory.
    written: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct State {
    /// The version of the format. It reaches the file with the next sync.
    version: u8,
    /// redb's header. It reaches the file with the next sync.
    header: Vec<u8>,
    /// The length that redb sees.
    length: u64,
    /// The copy of the header that was read. A crash may have torn the other, so that is overwritten first.
    intact_copy: usize,
    /// What each copy of the header should hold.
    copies: [Vec<u8>; 2],
    groups: BTreeMap<u64, Box<Group>>,
    /// The hash of each page that was written since the last sync.
    unsynced: BTreeMap<u64, u64>,
    next_to_scrub: u64,
    has_bad_page: bool,
}

#[derive(Debug)]
struct Group {
    checksums: [[u8; 4]; GROUP],
    /// The pages that this process has read or written. Only those can be in redb's cache, and no crash has
    /// torn them.
    is_known: [bool; GROUP],
    is_dirty: bool,
}

impl Blocks {
    pub(super) fn open(file: impl Medium, damage: &Damage) -> io::Result<Self> {
        let state = State { version: VERSION_2, header: vec![0; HEADER_BYTES], ..State::default() };
        let blocks = Self {
            file: Arc::new(file),
            damage: damage.clone(),
            state: Arc::new(Mutex::new(state)),
            latency: Arc::default(),
            written: Arc::default(),
        };
        if blocks.file.len()? > 0 {
            let copies = [blocks.read_header(0)?, blocks.read_header(1)?];
            let intact = copies.into_iter().enumerate().filter_map(|(copy, header)| Some((copy, header?)));
            let (copy, header) =
                intact.max_by_key(|(_, header)| sequence(header)).ok_or_else(|| damage.report(BAD_HEADER))?;
            let mut fields = &header[MAGIC.len() + 1..];
            let mut state = blocks.state();
            state.intact_copy = copy;
            state.version = header[MAGIC.len()];
            state.length = fields.get_u64_le();
            fields.copy_to_slice(&mut state.header);
            state.copies = [header.clone(), header];
            drop(state);
            blocks.check_length()?;
        }
        Ok(blocks)
    }

    pub(super) fn version(&self) -> u8 {
        self.state().version
    }

    pub(super) fn raise_version(&self, version: u8) {
        let mut state = self.state();
        state.version = state.version.max(version);
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Finds a truncation or a deletion.
    pub(super) fn check_length(&self) -> io::Result<()> {
        let state = self.state();
        match self.file.len().map_err(io::Error::from) {
            Ok(length) if length < file_length(state.length) => Err(self.damage.report(TRUNCATED)),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(self.damage.report("the file was deleted"))
            }
            other => other.map(drop),
        }
    }

    /// Rereads about `bytes` of the known pages, and repairs checksums and headers. Returns true at the end
    /// of a pass.
    pub(super) fn scrub(&self, bytes: usize) -> io::Result<bool> {
        self.check_length()?;
        let mut state = self.state();
        let mut left = bytes.div_ceil(BLOCK).max(1);
        let mut block = [0; BLOCK];
        let State { groups, copies, next_to_scrub, has_bad_page, .. } = &mut *state;
        let first = std::mem::take(next_to_scrub);
        for (&number, group) in groups.range_mut(first / GROUP as u64..) {
            if !group.is_dirty {
                self.repair(group_offset(number), group.checksums.as_flattened())?;
            }
            let pages = first.max(number * GROUP as u64)..(number + 1) * GROUP as u64;
            let pages = Vec::from_iter(pages.filter(|page| group.is_known[slot(*page)]).take(left));
            let (Some(&start), Some(&last)) = (pages.first(), pages.last()) else { continue };
            self.file.evict(page_offset(start), (last + 1 - start) * BLOCK as u64);
            left -= pages.len();
            for page in pages {
                self.read_at(page_offset(page), &mut block)?;
                if group.checksums[slot(page)] != checksum(page, &block) {
                    group.is_known[slot(page)] = false;
                    *has_bad_page = true;
                }
            }
            if left == 0 {
                *next_to_scrub = last + 1;
                return Ok(false);
            }
        }
        self.repair(0, &copies[0])?;
        self.repair(BLOCK as u64, &copies[1])?;
        Ok(true)
    }

    /// Whether the scrub has met a bad page since the last call. The page may be free.
    pub(super) fn take_bad_page(&self) -> bool {
        std::mem::take(&mut self.state().has_bad_page)
    }

    /// Rewrites the block at `offset` if the disk does not hold `expected` there.
    fn repair(&self, offset: u64, expected: &[u8]) -> io::Result<()> {
        let mut block = [0; BLOCK];
        self.file.evict(offset, BLOCK as u64);
        self.read_at(offset, &mut block)?;
        if block == expected {
            return Ok(());
        }
        self.file.write(offset, expected)?;
        Ok(self.file.sync_data()?)
    }

    fn compare(&self, page: u64, checksum: [u8; 4], group: &Group) -> io::Result<()> {
        if group.checksums[slot(page)] == checksum {
            return Ok(());
        }
        Err(self.damage.report(format!("the block at {} fails its checksum", page_offset(page))))
    }

    /// Later formats must keep the magic, the version and the checksum in place, or they would pass for
    /// damage.
    fn read_header(&self, copy: u64) -> io::Result<Option<Vec<u8>>> {
        let mut block = vec![0; BLOCK];
        self.read_at(copy * BLOCK as u64, &mut block)?;
        let is_intact = block.ends_with(&checksum(0, &block[..BLOCK - 4]));
        if is_intact && !(VERSION_2..=VERSION_4).contains(&block[MAGIC.len()]) {
            return Err(invalid(FOREIGN));
        }
        Ok(is_intact.then_some(block))
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read(offset, out).map_err(io::Error::from).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => self.damage.report(TRUNCATED),
            _ => error,
        })
    }

    fn with_group<T>(&self, page: u64, work: impl FnOnce(&mut Group) -> T) -> io::Result<T> {
        let number = page / GROUP as u64;
        if let Some(group) = self.state().groups.get_mut(&number) {
            return Ok(work(group));
        }
        // Other reads go on meanwhile. A write loads a group before it changes the group, so the first copy
        // is current.
        let mut group =
            Box::new(Group { checksums: [[0; 4]; GROUP], is_known: [false; GROUP], is_dirty: false });
        self.read_at(group_offset(number), group.checksums.as_flattened_mut())?;
        Ok(work(self.state().groups.entry(number).or_insert(group)))
    }

    /// Returns false if the pages from `first` on already have this content.
    ///
    /// In a transaction that outgrows its cache, redb writes each leaf once to make room, and again,
    /// unchanged, when it commits.
    fn note_unsynced(&self, first: u64, hashes: &[u64]) -> bool {
        let mut state = self.state();
        let mut is_new = false;
        for (page, &hash) in (first..).zip(hashes) {
            is_new |= state.unsynced.insert(page, hash) != Some(hash);
        }
        is_new
    }

    /// Writes the changed blocks of checksums without holding the lock, which each read of a page needs.
    ///
    /// Only the thread that syncs changes checksums. A group stays dirty until it is written, so the scrub
    /// leaves it alone.
    fn write_checksums(&self) -> io::Result<()> {
        let dirty = Vec::from_iter(
            self.state().groups.iter().filter_map(|(number, group)| group.is_dirty.then_some(*number)),
        );
        for number in dirty {
            let page = number * GROUP as u64;
            let checksums = self.with_group(page, |group| group.checksums)?;
            self.file.write(group_offset(number), checksums.as_flattened())?;
            self.with_group(page, |group| group.is_dirty = false)?;
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StorageBackend for Blocks {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if offset + out.len() as u64 <= HEADER_BYTES as u64 {
            out.copy_from_slice(&self.state().header[offset as usize..][..out.len()]);
            return Ok(());
        }
        for (first, run) in runs(offset, out.len())? {
            self.latency.time(run.len(), || self.read_at(page_offset(first), &mut out[run.clone()]))?;
            for (page, block) in (first..).zip(out[run].chunks(BLOCK)) {
                let found = checksum(page, block);
                self.with_group(page, |group| -> io::Result<()> {
                    self.compare(page, found, group)?;
                    group.is_known[slot(page)] = true;
                    Ok(())
                })??;
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.damage.check()?;
        if offset + data.len() as u64 <= HEADER_BYTES as u64 {
            self.state().header[offset as usize..][..data.len()].copy_from_slice(data);
            return Ok(());
        }
        for (first, run) in runs(offset, data.len())? {
            let hashes = Vec::from_iter(
                (first..).zip(data[run.clone()].chunks(BLOCK)).map(|(page, block)| hash(page, block)),
            );
            if !self.note_unsynced(first, &hashes) {
                continue;
            }
            // The scrub skips the pages while they change.
            self.with_group(first, |group| group.is_known[slot(first)..][..run.len() / BLOCK].fill(false))?;
            // After a failure, the file may hold neither the old nor the new content.
            self.file
                .write(page_offset(first), &data[run.clone()])
                .inspect_err(|_| self.state().unsynced.clear())?;
            self.written.fetch_add(run.len() as u64, Ordering::Relaxed);
            self.with_group(first, |group| {
                for (slot, hash) in (slot(first)..).zip(&hashes) {
                    group.checksums[slot] = shortened(*hash);
                    group.is_known[slot] = true;
                }
                group.is_dirty = true;
            })?;
        }
        Ok(())
    }

    /// No header on disk ever claims more than the file has.
    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.damage.check()?;
        if length >= self.len()? {
            self.file.set_len(file_length(length))?;
            self.file.sync_data()?;
            self.state().length = length;
            return Ok(());
        }
        let mut state = self.state();
        let end = pages(length);
        state.length = length;
        state.groups.retain(|number, _| number * (GROUP as u64) < end);
        if let Some(group) = state.groups.get_mut(&(end / GROUP as u64)) {
            group.is_known[slot(end)..].fill(false);
        }
        drop(state);
        // Both copies of the header must have the shorter length before the file is cut.
        self.sync_data()?;
        self.file.set_len(file_length(length))
    }

    /// A crash tears at most one copy of the header. Both are current on return, so damage to one brings back
    /// no commit whose pages have been reused.
    fn sync_data(&self) -> Result<(), BackendError> {
        self.damage.check()?;
        self.write_checksums()?;
        let mut state = self.state();
        state.unsynced.clear();
        let mut header = [MAGIC, &[state.version], &state.length.to_le_bytes(), &state.header].concat();
        header.extend((sequence(&state.copies[state.intact_copy]) + 1).to_le_bytes());
        header.extend(checksum(0, &header));
        let copies = [1 - state.intact_copy, state.intact_copy];
        drop(state);
        for copy in copies {
            let mut state = self.state();
            self.file.write((copy * BLOCK) as u64, &header)?;
            state.copies[copy].clone_from(&header);
            drop(state);
            self.file.sync_data()?;
        }
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }
}

/// Splits an access at the ends of groups, into each part's first page and its bytes. Page 0 follows redb's
/// header.
fn runs(offset: u64, length: usize) -> io::Result<impl Iterator<Item = (u64, std::ops::Range<usize>)>> {
    if offset == 0 || (offset | length as u64) % BLOCK as u64 != 0 {
        return Err(io::Error::other("this version of redb accesses parts of pages, which is not supported"));
    }
    let mut end = 0;
    Ok(std::iter::from_fn(move || {
        let start = end;
        let page = pages(offset + end as u64);
        end = length.min(start + (GROUP - slot(page)) * BLOCK);
        (start < end).then_some((page, start..end))
    }))
}

/// The number of pages before one of redb's offsets, without its header.
fn pages(offset: u64) -> u64 {
    (offset / BLOCK as u64).saturating_sub(1)
}

/// The number of the sync that wrote a header, or zero before the first.
fn sequence(header: &[u8]) -> u64 {
    header.get(BLOCK - 12..).map_or(0, |mut field| field.get_u64_le())
}

fn slot(page: u64) -> usize {
    (page % GROUP as u64) as usize
}

fn group_offset(number: u64) -> u64 {
    (2 + number * (GROUP as u64 + 1)) * BLOCK as u64
}

fn page_offset(page: u64) -> u64 {
    group_offset(page / GROUP as u64) + ((1 + slot(page)) * BLOCK) as u64
}

fn file_length(length: u64) -> u64 {
    (2 + pages(length) + pages(length).div_ceil(GROUP as u64)).saturating_mul(BLOCK as u64)
}

fn checksum(page: u64, block: &[u8]) -> [u8; 4] {
    shortened(hash(page, block))
}

fn hash(page: u64, block: &[u8]) -> u64 {
    xxh3_64_with_seed(block, page)
}

fn shortened(hash: u64) -> [u8; 4] {
    (hash as u32).to_le_bytes()
}

pub(super) const MAGIC: &[u8] = b"quorate-kv file";
const VERSION_2: u8 = 2;
/// Adds the value log.
pub(super) const VERSION_3: u8 = 3;
/// Adds the heads of records to the pointers, and large records to the value log.
pub(super) const VERSION_4: u8 = 4;
pub(super) const BLOCK: usize = 4096;
pub(in crate::store) const FOREIGN: &str =
    "the file belongs to another program, or to a newer release of quorate-kv";
/// The cache for reading a file once, in order.
pub(in crate::store) const SCAN_CACHE_BYTES: usize = 4 << 20;
pub(in crate::store) const TRUNCATED: &str = "the file is truncated";
const BAD_HEADER: &str = "the header fails its checksum";
const GROUP: usize = BLOCK / 4;
/// What a block has beside the magic, the version, the length, the sequence number and the checksum.
const HEADER_BYTES: usize = BLOCK - MAGIC.len() - 1 - 8 - 8 - 4;
