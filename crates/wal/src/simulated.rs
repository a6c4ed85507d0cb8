//! An in-memory disk for crash tests, and the faults that it injects.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::Rng;

use crate::disk::{Claim, Disk, File, Open};

mod state;
use state::State;

/// A deterministic in-memory [`Disk`] with fault injection, for crash tests.
///
/// Killing a process keeps the page cache, so it cannot reveal a missing sync. [`crash`](Self::crash) can. It
/// keeps, loses or tears each unsynced write independently, and may undo each creation, rename and removal
/// since the last directory sync. The same seed and operations give the same result.
///
/// Clones share the disk: a test keeps one while the log owns another.
///
/// ```
/// use quorate_wal::simulated::CrashFates;
/// use quorate_wal::{Config, Log, SimulatedDisk, StreamId};
/// let disk = SimulatedDisk::new(7);
/// let stream = StreamId::new(1);
/// let mut log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096))?;
/// log.append(stream, 1, b"kept")?;
/// log.commit()?;
/// log.append(stream, 2, b"lost")?;
/// log.write()?;
/// disk.crash(CrashFates::LoseAll);
/// let log = Log::with_disk(disk, Config::with_segment_bytes(4096))?;
/// assert_eq!(log.range(stream), 1..2);
/// # Ok::<(), quorate_wal::Error>(())
/// ```
#[derive(Clone, Debug)]
#[doc(alias = "fault injection")]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
}

/// What a simulated power failure does to unsynced changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrashFates {
    /// Each write and directory change is decided independently, at random.
    Random,
    /// All are lost.
    LoseAll,
    /// All survive.
    KeepAll,
}

/// The granularity of torn writes. Each piece survives or is lost independently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(alias = "torn write")]
pub enum Tear {
    /// Sectors of 512 bytes, as on devices.
    Sector,
    /// Runs of 1 to 64 bytes, which is harsher than a block device.
    Byte,
}

/// Fault probabilities per operation of a [`SimulatedDisk`], in parts per million: 10,000 is 1%.
///
/// ```
/// use quorate_wal::simulated::Chances;
/// use quorate_wal::{Config, Log, SimulatedDisk, StreamId};
/// let disk = SimulatedDisk::new(7);
/// let mut log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096))?;
/// disk.set_chances(Chances { failures: 1_000_000, ..Chances::none() });
/// assert!(log.append(StreamId::new(1), 1, b"in vain").and_then(|_| log.commit()).is_err());
/// # Ok::<(), quorate_wal::Error>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[doc(alias = "fault rate")]
pub struct Chances {
    /// An I/O error. A failed write may still take effect, a file sync fails as in
    /// [`fail_next_sync`](SimulatedDisk::fail_next_sync), and other operations have no effect.
    pub failures: u32,
    /// A write that makes its file longer finds no space.
    pub full: u32,
    /// A write lands in the wrong place, as by [`misdirect_next_write`](SimulatedDisk::misdirect_next_write).
    pub misdirected_writes: u32,
    /// A sync of a file does nothing and succeeds, as by
    /// [`lie_about_next_sync`](SimulatedDisk::lie_about_next_sync).
    pub lying_syncs: u32,
}

impl Chances {
    /// No random faults.
    pub const fn none() -> Self {
        Self { failures: 0, full: 0, misdirected_writes: 0, lying_syncs: 0 }
    }

    /// Whether these probabilities can make an operation return an error.
    pub const fn may_fail(&self) -> bool {
        self.failures > 0 || self.full > 0
    }
}

impl SimulatedDisk {
    /// An empty disk of unlimited capacity. `seed` determines its random choices.
    pub fn new(seed: u64) -> Self {
        Self { state: Arc::new(Mutex::new(State::new(seed))) }
    }

    /// Simulates a power failure. Open files fail from now on, so the log must be reopened. Cancels
    /// [`stop_after`](Self::stop_after).
    pub fn crash(&self, fates: CrashFates) {
        self.state().crash(fates);
    }

    /// Simulates a killed process. Open files fail from now on. Unsynced changes stay readable, but a later
    /// [`crash`](Self::crash) can still lose them. Cancels [`stop_after`](Self::stop_after).
    pub fn restart(&self) {
        self.state().restart();
    }

    /// An independent copy with a new seed, for trying several crashes from one state.
    pub fn fork(&self, seed: u64) -> Self {
        let mut state = self.state().clone();
        state.rng = Rng::from_seed(seed);
        state.claimed = Arc::default();
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Sets the granularity of torn writes. Default: [`Tear::Sector`].
    pub fn set_tear(&self, tear: Tear) {
        self.state().tear = tear;
    }

    /// Sets the fault probabilities. Default: [`Chances::none`]. They also apply while a log is being opened.
    pub fn set_chances(&self, chances: Chances) {
        self.state().chances = chances;
    }

    /// The number of writes, syncs, creations, renames, removals and directory syncs so far.
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Once [`operations`](Self::operations) reaches this count, further ones fail without effect until a
    /// crash or restart. Counting up from zero visits each crash point.
    pub fn stop_after(&self, operations: u64) {
        self.state().stop_after = Some(operations);
    }

    /// The number of writes so far.
    pub fn writes(&self) -> u64 {
        self.state().writes
    }

    /// The number of file syncs so far.
    pub fn syncs(&self) -> u64 {
        self.state().syncs
    }

    /// Limits the total size of the files in bytes; `None` lifts the limit. A write that would grow them
    /// beyond it fails with [`io::ErrorKind::StorageFull`].
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity = bytes;
    }

    /// The total size of the files in bytes.
    pub fn used(&self) -> u64 {
        self.state().used()
    }

    /// Makes the next file sync fail.
    ///
    /// A random part of that file's pending writes becomes durable, and so survives any later crash. Each
    /// write has a chance of one half. As on Linux, the others stay readable, but a crash loses them even
    /// after a later successful sync, unless they are written again.
    pub fn fail_next_sync(&self) {
        self.state().fail_next_sync = true;
    }

    /// Makes the next directory sync fail without effect.
    pub fn fail_next_directory_sync(&self) {
        self.state().fail_next_directory_sync = true;
    }

    /// Makes the next rename fail without effect.
    pub fn fail_next_rename(&self) {
        self.state().fail_next_rename = true;
    }

    /// Makes the next write fail without effect.
    pub fn fail_next_write(&self) {
        self.state().fail_next_write = true;
    }

    /// While set, file and directory syncs report success and do nothing. A durability test should fail in
    /// this mode.
    pub fn lie_about_syncs(&self, lie: bool) {
        self.state().lie = lie;
    }

    /// Makes the next file sync report success and do nothing.
    pub fn lie_about_next_sync(&self) {
        self.state().lie_once = true;
    }

    /// Makes the next write succeed at a wrong sector within its file. The write is unaffected if the file is
    /// too short to hold it elsewhere.
    pub fn misdirect_next_write(&self) {
        self.state().misdirect_next_write = true;
    }

    /// Simulates bit rot: durably flips a random bit in a file whose name `among` accepts. Returns the name
    /// and bit position, or `None` if there is no such data.
    pub fn rot(&self, among: impl Fn(&str) -> bool) -> Option<(String, u64)> {
        self.state().rot(among)
    }

    /// The names of all files, in order.
    pub fn names(&self) -> Vec<String> {
        self.state().names()
    }

    /// What a file holds, synced or not.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        self.state().contents(name).cloned()
    }

    /// Damages a file: flips bit `bit % 8` of byte `bit / 8`, durably. `false` if there is no such byte.
    pub fn flip_bit(&self, name: &str, bit: u64) -> bool {
        self.state().damage(name, |bytes| match bytes.get_mut((bit / 8) as usize) {
            Some(byte) => {
                *byte ^= 1 << (bit % 8);
                true
            }
            None => false,
        })
    }

    /// Damages a file: cuts it to `length` bytes, durably. `false` if there is no such file.
    pub fn truncate(&self, name: &str, length: u64) -> bool {
        self.state().damage(name, |bytes| {
            bytes.truncate(length as usize);
            true
        })
    }

    /// Durably creates or replaces a file.
    pub fn put(&self, name: &str, contents: &[u8]) {
        self.state().put(name, contents);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Each update is a single call, so a poisoned lock still holds consistent data.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Disk for SimulatedDisk {
    type File = SimulatedFile;

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().names())
    }

    fn open(&self, name: &str, open: Open) -> io::Result<SimulatedFile> {
        let mut state = self.state();
        let inode = state.open(name, open)?;
        Ok(SimulatedFile { disk: self.clone(), inode, boot: state.boot })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.state().rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.state().remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.state().sync_directory()
    }

    fn claim(&self) -> io::Result<Claim> {
        Claim::take(&self.state().claimed)
    }

    fn random(&self) -> io::Result<u128> {
        let mut state = self.state();
        Ok(u128::from(state.rng.next_u64()) | (u128::from(state.rng.next_u64()) << 64))
    }
}

/// An open file of a [`SimulatedDisk`].
#[derive(Debug)]
pub struct SimulatedFile {
    disk: SimulatedDisk,
    inode: u64,
    boot: u64,
}

impl SimulatedFile {
    fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.state();
        if state.boot == self.boot {
            Ok(state)
        } else {
            Err(io::Error::other("the file was closed by a simulated crash or restart; open it again"))
        }
    }
}

impl File for SimulatedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.state()?.read(self.inode, buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.state()?.write(self.inode, bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.state()?.sync(self.inode)
    }

    fn len(&self) -> io::Result<u64> {
        self.state()?.length(self.inode)
    }
}
