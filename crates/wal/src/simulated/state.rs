use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_core::Rng;

use super::{Chances, CrashFates, Tear};
use crate::disk::Open;

/// The disk's durable state and its unsynced changes.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) rng: Rng,
    pub(super) boot: u64,
    pub(super) tear: Tear,
    pub(super) operations: u64,
    pub(super) writes: u64,
    pub(super) syncs: u64,
    pub(super) stop_after: Option<u64>,
    pub(super) capacity: Option<u64>,
    pub(super) fail_next_sync: bool,
    pub(super) fail_next_directory_sync: bool,
    pub(super) fail_next_rename: bool,
    pub(super) fail_next_write: bool,
    pub(super) lie: bool,
    pub(super) lie_once: bool,
    pub(super) misdirect_next_write: bool,
    pub(super) chances: Chances,
    /// Whether a log has been opened since the last crash and is still open.
    pub(super) claimed: Arc<AtomicBool>,
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    pending_names: Vec<NameChange>,
}

#[derive(Clone, Debug, Default)]
struct Inode {
    current: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Write>,
}

#[derive(Clone, Debug)]
struct Write {
    offset: usize,
    bytes: Vec<u8>,
}

#[derive(Clone, Debug)]
enum NameChange {
    Create(String, u64),
    Rename(String, String, u64),
    Remove(String),
}

impl State {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::from_seed(seed),
            boot: 0,
            tear: Tear::Sector,
            operations: 0,
            writes: 0,
            syncs: 0,
            stop_after: None,
            capacity: None,
            fail_next_sync: false,
            fail_next_directory_sync: false,
            fail_next_rename: false,
            fail_next_write: false,
            lie: false,
            lie_once: false,
            misdirect_next_write: false,
            chances: Chances::none(),
            claimed: Arc::default(),
            inodes: BTreeMap::new(),
            next_inode: 0,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
        }
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.names.keys().cloned().collect()
    }

    pub(super) fn contents(&self, name: &str) -> Option<&Vec<u8>> {
        Some(&self.inodes.get(self.names.get(name)?)?.current)
    }

    pub(super) fn used(&self) -> u64 {
        self.names.values().filter_map(|id| self.inodes.get(id)).map(|i| i.current.len() as u64).sum()
    }

    pub(super) fn open(&mut self, name: &str, open: Open) -> io::Result<u64> {
        match (open, self.names.get(name)) {
            (Open::Existing, Some(id)) => Ok(*id),
            (Open::Existing, None) => Err(io::ErrorKind::NotFound.into()),
            (Open::Empty, _) => {
                self.operation()?;
                self.may_fail()?;
                self.next_inode += 1;
                self.inodes.insert(self.next_inode, Inode::default());
                self.change(NameChange::Create(name.to_owned(), self.next_inode));
                Ok(self.next_inode)
            }
        }
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.must_exist(from)?;
        self.operation()?;
        self.may_fail()?;
        if std::mem::take(&mut self.fail_next_rename) {
            return Err(io::Error::other("injected rename failure"));
        }
        self.change(NameChange::Rename(from.to_owned(), to.to_owned(), self.names[from]));
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &str) -> io::Result<()> {
        self.must_exist(name)?;
        self.operation()?;
        self.may_fail()?;
        self.change(NameChange::Remove(name.to_owned()));
        Ok(())
    }

    pub(super) fn sync_directory(&mut self) -> io::Result<()> {
        self.operation()?;
        self.may_fail()?;
        if std::mem::take(&mut self.fail_next_directory_sync) {
            return Err(io::Error::other("injected directory sync failure"));
        }
        if !self.lie {
            self.pending_names.clear();
            self.durable_names = self.names.clone();
            self.drop_unlinked();
        }
        Ok(())
    }

    pub(super) fn read(&self, id: u64, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let bytes = &self.inodes.get(&id).ok_or(io::ErrorKind::NotFound)?.current;
        let rest = usize::try_from(offset).ok().and_then(|offset| bytes.get(offset..)).unwrap_or(&[]);
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    pub(super) fn write(&mut self, id: u64, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.operation()?;
        self.writes += 1;
        if std::mem::take(&mut self.fail_next_write) {
            return Err(io::Error::other("injected write failure"));
        }
        let length = self.length(id)?;
        let growth = (offset + bytes.len() as u64).saturating_sub(length);
        let is_full = growth > 0
            && (self.capacity.is_some_and(|capacity| self.used() + growth > capacity)
                || self.strikes(self.chances.full));
        if is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let fails = self.strikes(self.chances.failures);
        if fails && self.rng.chance(HALF) {
            return Err(failed_by_chance());
        }
        let mut offset = offset as usize;
        if std::mem::take(&mut self.misdirect_next_write) || self.strikes(self.chances.misdirected_writes) {
            offset = self.misdirect(offset, bytes.len(), length as usize);
        }
        let inode = self.inodes.get_mut(&id).ok_or(io::ErrorKind::NotFound)?;
        let write = Write { offset, bytes: bytes.to_vec() };
        apply(&mut inode.current, write.offset, &write.bytes);
        inode.pending.push(write);
        if fails { Err(failed_by_chance()) } else { Ok(()) }
    }

    pub(super) fn sync(&mut self, id: u64) -> io::Result<()> {
        self.operation()?;
        self.syncs += 1;
        let fails = std::mem::take(&mut self.fail_next_sync) || self.strikes(self.chances.failures);
        let lies = self.lie || std::mem::take(&mut self.lie_once) || self.strikes(self.chances.lying_syncs);
        let inode = self.inodes.get_mut(&id).ok_or(io::ErrorKind::NotFound)?;
        if fails {
            let rng = &mut self.rng;
            inode.pending.retain(|_| rng.chance(HALF));
            for write in inode.pending.drain(..) {
                apply(&mut inode.durable, write.offset, &write.bytes);
            }
            return Err(io::Error::other("injected sync failure"));
        }
        if !lies {
            for write in inode.pending.drain(..) {
                apply(&mut inode.durable, write.offset, &write.bytes);
            }
        }
        Ok(())
    }

    pub(super) fn length(&self, id: u64) -> io::Result<u64> {
        Ok(self.inodes.get(&id).ok_or(io::ErrorKind::NotFound)?.current.len() as u64)
    }

    pub(super) fn restart(&mut self) {
        self.boot += 1;
        self.stop_after = None;
        self.claimed = Arc::default();
    }

    pub(super) fn crash(&mut self, fates: CrashFates) {
        self.restart();
        for inode in self.inodes.values_mut() {
            for write in std::mem::take(&mut inode.pending) {
                let kept = keep(&mut self.rng, fates, self.tear, &write);
                for (from, to) in kept {
                    apply(&mut inode.durable, write.offset + from, &write.bytes[from..to]);
                }
            }
            inode.current.clone_from(&inode.durable);
        }
        let mut names = std::mem::take(&mut self.durable_names);
        for change in std::mem::take(&mut self.pending_names) {
            let kept = match fates {
                CrashFates::Random => self.rng.chance(HALF),
                CrashFates::LoseAll => false,
                CrashFates::KeepAll => true,
            };
            if kept {
                change.apply(&mut names);
            }
        }
        self.names = names.clone();
        self.durable_names = names;
        self.drop_unlinked();
    }

    pub(super) fn damage(&mut self, name: &str, damage: impl Fn(&mut Vec<u8>) -> bool) -> bool {
        let Some(inode) = self.names.get(name).and_then(|id| self.inodes.get_mut(id)) else { return false };
        damage(&mut inode.durable);
        damage(&mut inode.current)
    }

    pub(super) fn put(&mut self, name: &str, contents: &[u8]) {
        self.next_inode += 1;
        let current = contents.to_vec();
        let durable = contents.to_vec();
        self.inodes.insert(self.next_inode, Inode { current, durable, pending: Vec::new() });
        self.names.insert(name.to_owned(), self.next_inode);
        self.durable_names.insert(name.to_owned(), self.next_inode);
    }

    pub(super) fn rot(&mut self, among: impl Fn(&str) -> bool) -> Option<(String, u64)> {
        let bits = |id: &u64| self.inodes.get(id).map_or(0, |inode| inode.durable.len() as u64 * 8);
        let named: Vec<_> = self.durable_names.iter().filter(|(name, _)| among(name)).collect();
        let mut place = self.rng.range(0..named.iter().map(|(_, id)| bits(id)).sum::<u64>());
        for (name, id) in named {
            if place < bits(id) {
                let name = name.clone();
                let mask = 1 << (place % 8);
                let inode = self.inodes.get_mut(id)?;
                for bytes in [&mut inode.durable, &mut inode.current] {
                    if let Some(byte) = bytes.get_mut((place / 8) as usize) {
                        *byte ^= mask;
                    }
                }
                return Some((name, place));
            }
            place -= bits(id);
        }
        None
    }

    /// The offset of a misdirected write: whole sectors away and within the file, or unchanged if there is no
    /// such offset.
    fn misdirect(&mut self, offset: usize, bytes: usize, length: usize) -> usize {
        let places = (length.saturating_sub(bytes) / SECTOR) + 1;
        if length < bytes || places < 2 {
            return offset;
        }
        let moved = (offset / SECTOR + 1 + self.rng.index(places - 1)) % places;
        moved * SECTOR + (offset % SECTOR).min(length - bytes - moved * SECTOR)
    }

    fn operation(&mut self) -> io::Result<()> {
        if self.stop_after.is_some_and(|last| self.operations >= last) {
            return Err(io::Error::other("injected power failure (`stop_after`)"));
        }
        self.operations += 1;
        Ok(())
    }

    /// Consumes a random number only if the probability is set, so that unused faults do not change a seed's
    /// run.
    fn strikes(&mut self, chance: u32) -> bool {
        chance > 0 && self.rng.chance(chance)
    }

    fn may_fail(&mut self) -> io::Result<()> {
        if self.strikes(self.chances.failures) { Err(failed_by_chance()) } else { Ok(()) }
    }

    fn must_exist(&self, name: &str) -> io::Result<()> {
        if self.names.contains_key(name) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    fn change(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.pending_names.push(change);
    }

    /// Drops the bytes of files that no name leads to, now or after a crash.
    fn drop_unlinked(&mut self) {
        let named =
            |id: &u64| self.names.values().chain(self.durable_names.values()).any(|named| named == id);
        let gone: Vec<u64> = self.inodes.keys().filter(|id| !named(id)).copied().collect();
        for id in gone {
            self.inodes.remove(&id);
        }
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        match self {
            Self::Create(name, id) => {
                names.insert(name.clone(), *id);
            }
            // If the file's creation was undone, its name is missing or leads to an older file.
            Self::Rename(from, to, id) => {
                if names.get(from) == Some(id) {
                    names.remove(from);
                    names.insert(to.clone(), *id);
                }
            }
            Self::Remove(name) => {
                names.remove(name);
            }
        }
    }
}

/// The ranges of a write that survive.
fn keep(rng: &mut Rng, fates: CrashFates, tear: Tear, write: &Write) -> Vec<(usize, usize)> {
    let whole = vec![(0, write.bytes.len())];
    match (fates, rng.index(10)) {
        (CrashFates::KeepAll, _) | (CrashFates::Random, 0..4) => return whole,
        (CrashFates::LoseAll, _) | (CrashFates::Random, 4..6) => return Vec::new(),
        (CrashFates::Random, _) => {}
    }
    let mut kept = Vec::new();
    let mut from = 0;
    while from < write.bytes.len() {
        let piece = match tear {
            Tear::Sector => SECTOR - (write.offset + from) % SECTOR,
            Tear::Byte => 1 + rng.index(64),
        };
        let to = (from + piece).min(write.bytes.len());
        if rng.chance(HALF) {
            kept.push((from, to));
        }
        from = to;
    }
    kept
}

fn failed_by_chance() -> io::Error {
    io::Error::other("injected random I/O failure")
}

fn apply(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if file.len() < end {
        // Unlike `resize`, this is fast in unoptimised builds too.
        file.append(&mut vec![0; end - file.len()]);
    }
    file[offset..end].copy_from_slice(bytes);
}

const HALF: u32 = 500_000;
const SECTOR: usize = 512;
