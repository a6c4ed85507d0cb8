//! Verifies each block before redb sees it, because redb trusts what it reads.
//!
//! The file starts with two copies of the header. Groups follow, each a block of checksums and the 1,024 pages that it
//! covers. A crash can leave only free pages with a wrong checksum: redb never overwrites a page in use, and a two-phase
//! commit syncs new pages before the header names them. Rewriting a block of checksums leaves the bytes for the pages in
//! use as they were.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Buf;
use redb::StorageBackend;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::FOREIGN;
use crate::store::damage::Damage;
use crate::store::tables::invalid;

#[derive(Clone, Debug)]
pub(super) struct Blocks {
    file: Arc<dyn StorageBackend>,
    damage: Damage,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    /// redb's header. It reaches the file with the next sync.
    header: Vec<u8>,
    /// The length that redb sees.
    length: u64,
    /// The copy of the header that was read. A crash may have torn the other, so that is overwritten first.
    intact_copy: u64,
    groups: BTreeMap<u64, Box<Group>>,
    next_to_scrub: u64,
}

#[derive(Debug)]
struct Group {
    checksums: [[u8; 4]; GROUP],
    /// The pages that this process has read or written. Only those can be in redb's cache, and no crash has torn them.
    is_known: [bool; GROUP],
    is_dirty: bool,
}

impl Blocks {
    pub(super) fn open(file: impl StorageBackend, damage: &Damage) -> io::Result<Self> {
        let (header, groups) = (vec![0; HEADER_BYTES], BTreeMap::new());
        let state = State { header, length: 0, intact_copy: 0, groups, next_to_scrub: 0 };
        let blocks =
            Self { file: Arc::new(file), damage: damage.clone(), state: Arc::new(Mutex::new(state)) };
        if blocks.file.len()? > 0 {
            let (copy, header) = match blocks.read_header(0)? {
                Some(header) => (0, header),
                None => (1, blocks.read_header(1)?.ok_or_else(|| damage.report(BAD_HEADER))?),
            };
            let (mut fields, mut state) = (&header[MAGIC.len()..], blocks.state());
            if fields.get_u8() != VERSION {
                return Err(invalid(FOREIGN));
            }
            (state.intact_copy, state.length) = (copy, fields.get_u64_le());
            fields.copy_to_slice(&mut state.header);
            drop(state);
            blocks.check_length()?;
        }
        Ok(blocks)
    }

    /// Finds a truncation or a deletion.
    pub(super) fn check_length(&self) -> io::Result<()> {
        let state = self.state();
        match self.file.len() {
            Ok(length) if length < file_length(state.length) => Err(self.damage.report(TRUNCATED)),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(self.damage.report("the file was deleted"))
            }
            other => other.map(drop),
        }
    }

    /// Rereads about `bytes` of the known pages. Returns true at the end of a pass.
    pub(super) fn scrub(&self, bytes: usize) -> io::Result<bool> {
        self.check_length()?;
        let (mut state, mut left, mut block) = (self.state(), bytes.div_ceil(BLOCK).max(1), [0; BLOCK]);
        let first = std::mem::take(&mut state.next_to_scrub);
        for (&number, group) in state.groups.range(first / GROUP as u64..) {
            self.read_at(group_offset(number), &mut block)?;
            let mut pairs = block.chunks(4).zip(&group.checksums).zip(group.is_known);
            if !group.is_dirty && pairs.any(|((stored, own), is_known)| is_known && stored != own) {
                return Err(self
                    .damage
                    .report(format!("the checksums at {} have changed", group_offset(number))));
            }
            for (slot, page) in (0..GROUP).zip(number * GROUP as u64..) {
                if group.is_known[slot] && page >= first {
                    if left == 0 {
                        state.next_to_scrub = page;
                        return Ok(false);
                    }
                    self.read_at(page_offset(page), &mut block)?;
                    self.compare(page, checksum(page, &block), group)?;
                    left -= 1;
                }
            }
        }
        self.read_header(0)?
            .and(self.read_header(1)?)
            .map(|_| true)
            .ok_or_else(|| self.damage.report(BAD_HEADER))
    }

    fn compare(&self, page: u64, checksum: [u8; 4], group: &Group) -> io::Result<()> {
        if group.checksums[slot(page)] == checksum {
            return Ok(());
        }
        Err(self.damage.report(format!("the block at {} fails its checksum", page_offset(page))))
    }

    /// Later formats must keep the magic, the version and the checksum in place, or they would pass for damage.
    fn read_header(&self, copy: u64) -> io::Result<Option<Vec<u8>>> {
        let mut block = vec![0; BLOCK];
        self.read_at(copy * BLOCK as u64, &mut block)?;
        let stored = block.split_off(BLOCK - 4);
        Ok((stored == checksum(0, &block)).then_some(block))
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read(offset, out).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => self.damage.report(TRUNCATED),
            _ => error,
        })
    }

    fn with_group<T>(&self, page: u64, work: impl FnOnce(&mut Group) -> T) -> io::Result<T> {
        match self.state().groups.entry(page / GROUP as u64) {
            Entry::Occupied(entry) => Ok(work(entry.into_mut())),
            Entry::Vacant(entry) => {
                let mut group =
                    Box::new(Group { checksums: [[0; 4]; GROUP], is_known: [false; GROUP], is_dirty: false });
                self.read_at(group_offset(*entry.key()), group.checksums.as_flattened_mut())?;
                Ok(work(entry.insert(group)))
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StorageBackend for Blocks {
    fn len(&self) -> io::Result<u64> {
        Ok(self.state().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if offset + out.len() as u64 <= HEADER_BYTES as u64 {
            out.copy_from_slice(&self.state().header[offset as usize..][..out.len()]);
            return Ok(());
        }
        for (first, run) in runs(offset, out.len())? {
            self.read_at(page_offset(first), &mut out[run.clone()])?;
            for (page, block) in (first..).zip(out[run].chunks(BLOCK)) {
                let found = checksum(page, block);
                self.with_group(page, |group| {
                    self.compare(page, found, group).map(|()| group.is_known[slot(page)] = true)
                })??;
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.damage.check()?;
        if offset + data.len() as u64 <= HEADER_BYTES as u64 {
            self.state().header[offset as usize..][..data.len()].copy_from_slice(data);
            return Ok(());
        }
        for (first, run) in runs(offset, data.len())? {
            // The scrub skips the pages while they change.
            self.with_group(first, |group| group.is_known[slot(first)..][..run.len() / BLOCK].fill(false))?;
            self.file.write(page_offset(first), &data[run.clone()])?;
            for (page, block) in (first..).zip(data[run].chunks(BLOCK)) {
                let (new, slot) = (checksum(page, block), slot(page));
                self.with_group(page, |group| {
                    (group.checksums[slot], group.is_known[slot], group.is_dirty) = (new, true, true);
                })?;
            }
        }
        Ok(())
    }

    /// No header on disk ever claims more than the file has.
    fn set_len(&self, length: u64) -> io::Result<()> {
        self.damage.check()?;
        if length >= self.len()? {
            self.file.set_len(file_length(length)).and_then(|()| self.file.sync_data())?;
            self.state().length = length;
            return Ok(());
        }
        let (mut state, end) = (self.state(), pages(length));
        state.length = length;
        state.groups.retain(|number, _| number * (GROUP as u64) < end);
        if let Some(group) = state.groups.get_mut(&(end / GROUP as u64)) {
            group.is_known[slot(end)..].fill(false);
        }
        drop(state);
        self.sync_data().and_then(|()| self.file.set_len(file_length(length)))
    }

    /// A crash tears at most one copy of the header. Both are current on return, so damage to one brings back no commit
    /// whose pages have been reused.
    fn sync_data(&self) -> io::Result<()> {
        self.damage.check()?;
        let mut state = self.state();
        for (&number, group) in state.groups.iter_mut().filter(|(_, group)| group.is_dirty) {
            self.file.write(group_offset(number), group.checksums.as_flattened())?;
            group.is_dirty = false;
        }
        let mut header = [MAGIC, &[VERSION], &state.length.to_le_bytes(), &state.header].concat();
        header.extend(checksum(0, &header));
        let copies = [1 - state.intact_copy, state.intact_copy];
        drop(state);
        for copy in copies {
            let excludes_scrub = self.state();
            self.file.write(copy * BLOCK as u64, &header)?;
            drop(excludes_scrub);
            self.file.sync_data()?;
        }
        Ok(())
    }

    fn close(&self) -> io::Result<()> {
        self.file.close()
    }
}

/// Splits an access at the ends of groups, into each part's first page and its bytes. Page 0 follows redb's header.
fn runs(offset: u64, length: usize) -> io::Result<impl Iterator<Item = (u64, std::ops::Range<usize>)>> {
    if offset == 0 || (offset | length as u64) % BLOCK as u64 != 0 {
        return Err(io::Error::other("this version of redb accesses parts of pages, which is not supported"));
    }
    let mut end = 0;
    Ok(std::iter::from_fn(move || {
        let (start, page) = (end, pages(offset + end as u64));
        end = length.min(start + (GROUP - slot(page)) * BLOCK);
        (start < end).then_some((page, start..end))
    }))
}

/// The number of pages before one of redb's offsets, without its header.
fn pages(offset: u64) -> u64 {
    (offset / BLOCK as u64).saturating_sub(1)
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
    (xxh3_64_with_seed(block, page) as u32).to_le_bytes()
}

pub(super) const MAGIC: &[u8] = b"quorate-kv file";
pub(super) const VERSION: u8 = 2;
pub(super) const BLOCK: usize = 4096;
pub(super) const TRUNCATED: &str = "the file is truncated";
const BAD_HEADER: &str = "the header fails its checksum";
const GROUP: usize = BLOCK / 4;
/// What a block has beside the magic, the version, the length and the checksum.
const HEADER_BYTES: usize = BLOCK - MAGIC.len() - 1 - 8 - 4;
