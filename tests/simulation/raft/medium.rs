use std::fmt;

use quorate_core::Rng;
use quorate_raft::Log;
use quorate_raft::storage::{Recovered, Storage, StorageError};
use quorate_wal::simulated::{Chances, CrashFates, Tear};
use quorate_wal::{Config, SimulatedDisk};

use super::options::Options;

/// A node's storage: the real log on a simulated disk.
pub struct Medium {
    /// The storage.
    pub storage: Log<SimulatedDisk>,
    /// Where it keeps its files.
    pub disk: SimulatedDisk,
}

impl Medium {
    /// Creates an empty storage, and returns its recovered state.
    pub(super) fn create(options: &Options, rng: &mut Rng) -> Result<(Self, Recovered), StorageError> {
        Self::open(SimulatedDisk::new(rng.next_u64()), options)
    }

    /// Crashes and recovers the storage. Each unsynced write independently survives, is lost or is torn. If
    /// `rots` is set, a bit flips in an older segment; in the newest, that would look like a torn write.
    pub(super) fn crash(
        self,
        options: &Options,
        rots: bool,
        rng: &mut Rng,
    ) -> Result<(Self, Recovered), StorageError> {
        self.disk.set_chances(Chances::none());
        self.disk.set_tear(if rng.chance(500_000) { Tear::Sector } else { Tear::Byte });
        self.disk.crash(match rng.index(6) {
            0 => CrashFates::LoseAll,
            1 => CrashFates::KeepAll,
            _ => CrashFates::Random,
        });
        if rots {
            let newest = self.newest_segment();
            self.disk.rot(|name| name.ends_with(".segment") && Some(name) != newest.as_deref());
        }
        Self::open(self.disk, options)
    }

    /// The file of the newest segment. Files are recycled, so the sequence number in the header decides, not
    /// the name.
    fn newest_segment(&self) -> Option<String> {
        let number = |name: &String| {
            let contents = self.disk.contents(name)?;
            let bytes = contents.get(SEQUENCE)?.try_into().ok()?;
            Some(u32::from_le_bytes(bytes))
        };
        let segments = self.disk.names().into_iter().filter(|name| name.ends_with(".segment"));
        segments.max_by_key(number)
    }

    pub(super) fn open(disk: SimulatedDisk, options: &Options) -> Result<(Self, Recovered), StorageError> {
        let mut storage = Log::with_disk(disk.clone(), Config::with_segment_bytes(options.segment_bytes))?;
        let recovered = storage.recover()?;
        Ok((Self { storage, disk }, recovered))
    }
}

impl fmt::Debug for Medium {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Medium").field("storage", &self.storage).finish_non_exhaustive()
    }
}

/// Where the header of a segment has its number, as the log's FORMAT.md says.
const SEQUENCE: std::ops::Range<usize> = 32..36;
