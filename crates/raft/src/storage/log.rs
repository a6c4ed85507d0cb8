//! `Log`, the storage on a write-ahead log. This file has its public methods.
//!
//! | Concern | Module |
//! |---|---|
//! | applying a `Write` | `writes` |
//! | the file of a group's snapshot, and those of its parts | `snapshots`, `files` |
//! | reading a group's state at a start | `recovery`, `restored` |
//! | what the groups of one log share | `shared` |
//! | finding and replacing a corrupt log | `maintenance`, `healer`, `identities` |

mod backups;
mod device;
mod errors;
mod files;
mod healer;
mod identities;
mod limits;
mod maintenance;
mod mutex;
mod recovery;
mod restored;
mod shared;
mod snapshots;
mod writes;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use quorate_core::NodeId;
use quorate_wal::disk::{Directory, Disk};
use quorate_wal::{Error as WalError, StreamId};

use self::device::Device;
use self::errors::{damaged, failed, opening, reading};
use self::files::{Files, root_cause};
use self::healer::Healer;
use self::limits::Limits;
use self::mutex::lock;
use self::shared::Shared;
use super::claim::Token;
use super::layout::{decode_entry, decode_state, encode_state};
use super::outline::Outline;
use super::{
    HardState, HealthCheck, Recovered, Snapshot, SnapshotFiles, SnapshotMeta, Storage, StorageClaim,
    StorageError, Write,
};
use crate::types::entry::{Entry, EntryId, Index};
use crate::types::identity::Identity;

/// Durable [`Storage`] on a write-ahead log, with one `quorate_wal::Log` stream for each Raft group.
///
/// An ordinary append costs one write to a preallocated file, and a sync one `fdatasync`. A snapshot is an
/// atomically replaced file beside the log, or a series of them if `Node` streams it. Log compaction
/// frees disk space. [`group`](Log::group) shares the log with other groups.
///
/// | For | A node with peers | A single node, a restore or a forced recovery |
/// |---|---|---|
/// | a directory | [`open_healing`](Log::open_healing) | [`open`](Log::open) |
/// | other settings | [`open_healing_with`](Log::open_healing_with) | [`open_with`](Log::open_with) |
/// | another [`Disk`] | [`with_disk_healing`](Log::with_disk_healing) | [`with_disk`](Log::with_disk) |
///
/// The healing forms replace a corrupt log from the peers. The others fail, or stop the node.
///
/// The directory can be renamed under a running node. If it or a file in it is deleted, writes fail, and an
/// idle node stops within a few seconds. On Unix, only the owner can read a new log.
///
/// ```
/// use quorate_raft::storage::StorageError;
/// use quorate_raft::Log;
///
/// let directory = tempfile::tempdir()?;
/// let log = Log::open_healing(directory.path())?; // pass this to `Node::start`
/// assert!(matches!(Log::open(directory.path()), Err(StorageError::Unavailable(_))));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("WAL", "write-ahead log"))]
pub struct Log<D: Disk = Directory> {
    shared: Arc<Shared<D>>,
    token: Token,
    group: u64,
    limits: Limits,
    hard: HardState,
    outline: Outline,
    snapshot: Option<SnapshotMeta>,
    /// The contents of the snapshot's file, once it has been read.
    cached_snapshot: Option<Snapshot>,
    /// Whether the WAL's buffer may hold writes of this group.
    has_staged: bool,
    /// The first error, which all later calls return.
    failure: Option<StorageError>,
}

impl Log {
    /// For a node with peers: opens or creates the log in a directory, and returns the storage of group 0.
    ///
    /// The node [heals from its peers](crate::manual::repair) if the log is corrupt, now or later.
    ///
    /// Once a leader of its cluster confirms a quorum without it, the node renames the log's files to
    /// `*.damaged-N` and rejoins as a replaced disk. It deletes none of them.
    ///
    /// # Errors
    ///
    /// As for [`open`](Log::open), but corruption is an error only if nothing is left that names the node and
    /// its cluster.
    #[doc(alias("self-healing", "repair"))]
    pub fn open_healing(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_directory_healing(path.as_ref(), default_config())
    }

    /// For a single node, a restore or a forced recovery: opens or creates the log in a directory, and
    /// returns the storage of group 0.
    ///
    /// A node with peers uses [`open_healing`](Log::open_healing), which replaces a corrupt log from them.
    ///
    /// # Errors
    ///
    /// [`StorageError::Unavailable`] if the log is already open or cannot be read, or if
    /// `quorate-admin restore` was interrupted or has just written it into the directory above or below.
    /// [`StorageError::Damaged`] if it is corrupt. A failed write gives [`StorageError::Full`] or
    /// [`StorageError::Failed`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_directory(path.as_ref(), default_config())
    }

    /// For a single node or a restore, with other settings: [`open`](Log::open) with a config, as in
    /// [`open_healing_with`](Log::open_healing_with).
    ///
    /// # Errors
    ///
    /// As for `open`, or if the config is invalid.
    pub fn open_with(path: impl AsRef<Path>, config: quorate_wal::Config) -> Result<Self, StorageError> {
        Self::open_directory(path.as_ref(), config)?.shrunk()
    }

    /// For a node with peers, with other settings: [`open_healing`](Log::open_healing) with a config.
    ///
    /// Smaller segments make a log take less disk space. The files of a larger segment size are deleted once
    /// their entries are discarded. The config's `record_bytes_max` limits a command, and its
    /// `sealed_bytes_max` a snapshot that is not streamed.
    ///
    /// ```
    /// use quorate_raft::storage::{Log, LogConfig};
    ///
    /// let directory = tempfile::tempdir()?;
    /// let config = LogConfig::with_segment_bytes(4 << 20);
    /// let log = Log::open_healing_with(directory.path(), config)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As for `open_healing`, or if the config is invalid.
    #[doc(alias("segment size", "shrink"))]
    pub fn open_healing_with(
        path: impl AsRef<Path>,
        config: quorate_wal::Config,
    ) -> Result<Self, StorageError> {
        Self::open_directory_healing(path.as_ref(), config)?.shrunk()
    }

    // These two are not generic, so that the recovery of a log is compiled only in this crate.
    fn open_directory(path: &Path, config: quorate_wal::Config) -> Result<Self, StorageError> {
        Self::with_disk(directory(path)?, config)
    }

    fn open_directory_healing(path: &Path, config: quorate_wal::Config) -> Result<Self, StorageError> {
        Self::with_disk_healing(directory(path)?, config)
    }

    fn shrunk(self) -> Result<Self, StorageError> {
        let result = lock(&self.shared.device.wal).as_mut().map_or(Ok(()), quorate_wal::Log::shrink);
        match result {
            // A log must open on a full disk. The next opening tries again.
            Ok(()) | Err(WalError::Full { .. }) => Ok(self),
            Err(error) => Err(failed(error)),
        }
    }
}

impl<D: Disk> Log<D> {
    /// For a single node or a restore, on another [`Disk`]: like [`Log::open`], on that disk.
    ///
    /// A command can be as large as the WAL's record limit minus 9 bytes. The WAL's state limit must allow 87
    /// bytes, of which 48 are the node's identity, plus 24 for each voter and for a cluster name.
    ///
    /// # Errors
    ///
    /// As for [`Log::open`].
    pub fn with_disk(disk: D, config: quorate_wal::Config) -> Result<Self, StorageError> {
        let limits = Limits::of(&config);
        let concurrent = disk.concurrent();
        let wal = quorate_wal::Log::with_disk(disk, config).map_err(opening)?;
        Ok(Self::for_group(Arc::new(Shared::new(Device::new(Ok(wal), None), concurrent)), limits, 0))
    }

    /// For a node with peers, on another [`Disk`], such as a simulated one: like [`Log::open_healing`], on
    /// that disk.
    ///
    /// # Errors
    ///
    /// As for [`Log::open_healing`].
    pub fn with_disk_healing(disk: D, config: quorate_wal::Config) -> Result<Self, StorageError> {
        let limits = Limits::of(&config);
        let concurrent = disk.concurrent();
        let mut healer = Healer::new(disk, config)?;
        let wal = match healer.open() {
            Err(error) if error.is_corruption() && healer.salvage_identities()? => Err(error),
            wal => Ok(wal?),
        };
        Ok(Self::for_group(Arc::new(Shared::new(Device::new(wal, Some(healer)), concurrent)), limits, 0))
    }

    /// Lets the log's files follow its size. A small log then takes about 30 MiB of disk instead of 256 MiB.
    ///
    /// The files start at 4 MiB and grow with the log, up to the configured `segment_bytes`. Call it after
    /// each opening. It blocks.
    ///
    /// # Errors
    ///
    /// [`StorageError`] if the log cannot be written.
    pub fn with_growing_segments(self) -> Result<Self, StorageError> {
        self.shared.device.grow_segments_on_demand()?;
        Ok(self)
    }

    /// Returns the storage of another group on the same log. Keep only one for each group, because two would
    /// not see each other's writes. While a node runs on one, the others give [`StorageError::Unavailable`].
    ///
    /// The groups' nodes share one writer thread, and each sync makes all their writes durable.
    pub fn group(&self, group: u64) -> Self {
        Self::for_group(Arc::clone(&self.shared), self.limits, group)
    }

    /// An ID for the node that runs on this log, which needs no configuration: the one that the log records,
    /// or else one of 48 random bits that lasts as long as the directory. A node on a new disk is thus a new
    /// node.
    ///
    /// A log in format 1 may record none; keep giving that node its ID.
    ///
    /// # Errors
    ///
    /// [`StorageError::Damaged`] if the recorded state cannot be read.
    pub fn node_id(&self) -> Result<NodeId, StorageError> {
        let wal = lock(&self.shared.device.wal);
        let wal = match &*wal {
            Ok(wal) => wal,
            Err(error) => {
                let identities = self.shared.device.identities();
                let identity = identities.get(&self.group).or(identities.values().next());
                return identity.map(|identity| identity.node).ok_or_else(|| error.clone());
            }
        };
        for state in [self.stream()].into_iter().chain(wal.streams()).filter_map(|stream| wal.state(stream)) {
            let (hard, _) = decode_state(state).map_err(|error| damaged("the hard state", error))?;
            if let Some(identity) = Identity::read(&hard) {
                return Ok(identity.node);
            }
        }
        Ok(NodeId::new((wal.store_id().get() >> 80) as u64))
    }

    /// The groups that have stored data, in order.
    pub fn groups(&self) -> Vec<u64> {
        match &*lock(&self.shared.device.wal) {
            Ok(wal) => {
                // A failed restore leaves this state.
                let blank = encode_state(&HardState::default(), EntryId::ZERO);
                let has_data = |stream: &StreamId| {
                    wal.state(*stream).as_deref() != Some(&blank[..]) || !wal.range(*stream).is_empty()
                };
                wal.streams().filter(has_data).map(StreamId::get).collect()
            }
            Err(_) => self.shared.device.identities().into_keys().collect(),
        }
    }

    /// Deletes a group's entries, snapshots and identity. Stop its node first, and remove that node from the
    /// group: afterwards the group's storage is like a new disk. The call blocks. If it is interrupted,
    /// repeat it.
    ///
    /// A corrupt log that [heals](Log::open_healing) only stops waiting for the group, whose data is set
    /// aside with the rest.
    ///
    /// # Errors
    ///
    /// [`StorageError::Unavailable`] if a node is running on the group, or another error if the disk fails.
    pub fn remove_group(&self, group: u64) -> Result<(), StorageError> {
        let mut log = self.group(group);
        let _claim = log.claim()?;
        if let Err(_corruption) = &*lock(&self.shared.device.wal) {
            return self.shared.device.record(group, None);
        }
        log.with_wal(|log, wal| {
            // The hard state goes last: a snapshot without it would look like a store that never voted.
            let files = log.files();
            for (_, name) in log.snapshot_names(wal)? {
                wal.remove_sealed(&name).map_err(failed)?;
            }
            for name in files.list()? {
                files.remove(&name)?;
            }
            wal.remove_stream(log.stream()).and_then(|()| wal.commit()).map_err(failed)?;
            log.shared.device.record(group, None)
        })
    }

    /// Reads all files of the log, and checks their checksums. It blocks, but not the log's writers. It is
    /// for `quorate::Cluster`.
    #[doc(hidden)]
    pub fn verify(&self) -> Result<(), StorageError> {
        let scrub = lock(&self.shared.device.wal).as_ref().map_err(Clone::clone)?.scrub();
        let mut scrub = scrub.map_err(reading)?;
        while !scrub.step(usize::MAX).map_err(reading)? {}
        Ok(())
    }

    fn for_group(shared: Arc<Shared<D>>, limits: Limits, group: u64) -> Self {
        Self {
            shared,
            token: None,
            group,
            limits,
            hard: HardState::default(),
            outline: Outline::new(EntryId::ZERO),
            snapshot: None,
            cached_snapshot: None,
            has_staged: false,
            failure: None,
        }
    }

    fn stream(&self) -> StreamId {
        StreamId::new(self.group)
    }

    fn files(&self) -> Files<D> {
        Files::new(&self.shared.device.files, self.group)
    }

    /// Runs an operation under the WAL's lock. Its failure is final: all later operations return the same
    /// error.
    fn with_wal<R>(
        &mut self,
        work: impl FnOnce(&mut Self, &mut quorate_wal::Log<D>) -> Result<R, StorageError>,
    ) -> Result<R, StorageError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let device = Arc::clone(&self.shared.device);
        let mut wal = lock(&device.wal);
        // Under the lock, so that a previous owner's last write comes before the next one's recovery.
        self.shared.admit(self.group, &self.token)?;
        let wal = wal.as_mut().map_err(|error| error.clone())?;
        let result = work(self, wal).map_err(|error| root_cause(&wal.sealed(), error));
        if let Err(error) = &result {
            device.note_corruption(error);
            self.failure = Some(error.clone());
        }
        result
    }
}

impl<D: Disk> Storage for Log<D> {
    fn recover(&mut self) -> Result<Recovered, StorageError> {
        if self.shared.device.healer.is_some() {
            // The WAL may have been replaced.
            self.failure.take_if(|failure| failure.is_corruption());
            self.hard = HardState::default();
        }
        self.with_wal(Self::recover_from)
    }

    fn write(&mut self, write: &Write) -> Result<(), StorageError> {
        self.with_wal(|log, wal| log.apply_write(wal, write).and_then(|()| wal.write().map_err(failed)))
    }

    fn stage(&mut self, write: &Write) -> Result<(), StorageError> {
        self.with_wal(|log, wal| {
            log.apply_write(wal, write)?;
            log.has_staged = wal.staged_bytes() <= log.limits.deferred_bytes_max;
            if log.has_staged { Ok(()) } else { wal.write().map_err(failed) }
        })
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.with_wal(|log, wal| {
            if std::mem::take(&mut log.has_staged) {
                wal.write().map_err(failed)?;
            }
            wal.sync().map_err(failed)?;
            // A WAL whose compaction has failed would grow until the disk is full.
            wal.health().map_err(reading)
        })
    }

    fn entries(&mut self, from: Index, to: Index, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        let to = to.min(self.outline.last().index + 1);
        if from <= self.outline.before_first().index || from >= to {
            return Ok(Vec::new());
        }
        self.with_wal(|log, wal| {
            let records = wal.read(log.stream(), from, to, max_bytes).map_err(reading)?;
            let mut bytes = 0usize;
            let mut entries = Vec::with_capacity(records.len());
            for (index, record) in records {
                let entry = decode_entry(index, record).map_err(|error| damaged("an entry", error))?;
                bytes = bytes.saturating_add(entry.cost());
                if bytes > max_bytes && !entries.is_empty() {
                    break;
                }
                entries.push(entry);
            }
            Ok(entries)
        })
    }

    fn snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        // A newer snapshot repairs a corrupt one, so that error is not final.
        self.with_wal(|log, wal| match log.whole_snapshot(wal) {
            Err(error) if !error.is_corruption() => Err(error),
            read => Ok(read),
        })?
    }

    fn snapshot_files(&self) -> Option<Arc<dyn SnapshotFiles>> {
        Some(Arc::new(self.files()))
    }

    fn entry_bytes_max(&self) -> usize {
        self.limits.entry_bytes_max
    }

    fn claim(&mut self) -> Result<StorageClaim, StorageError> {
        self.shared.claim(self.group, &mut self.token)
    }

    fn health_check(&self) -> Option<HealthCheck> {
        self.shared.health_check(self.group)
    }

    #[cfg(feature = "driver")]
    fn shared_writer(&self) -> Option<super::SharedWriter> {
        Some(self.shared.writer.clone())
    }
}

/// Dropping a log's last storage marks its end as durable, so that recovery can tell corruption from a torn
/// write. This costs one small write and a sync. It is skipped if the mark exists or writes are unsynced.
impl<D: Disk> Drop for Log<D> {
    fn drop(&mut self) {
        self.shared.release(self.group, &self.token);
        if self.failure.is_some() || std::thread::panicking() {
            return;
        }
        if let Some(shared) = Arc::get_mut(&mut self.shared) {
            if let Ok(wal) = &mut *lock(&shared.device.wal) {
                // The records are durable without the mark.
                let _ = wal.mark();
            }
        }
    }
}

impl<D: Disk> fmt::Debug for Log<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log")
            .field("group", &self.group)
            .field("before_first", &self.outline.before_first())
            .field("last", &self.outline.last())
            .field("snapshot", &self.snapshot.as_ref().map(|snapshot| snapshot.last))
            .finish_non_exhaustive()
    }
}

fn directory(path: &Path) -> Result<Directory, StorageError> {
    restored::check(path)?;
    Directory::open(path).map_err(|source| match source.kind() {
        std::io::ErrorKind::WouldBlock => opening(WalError::Locked),
        _ => opening(WalError::Read { action: "open", file: path.display().to_string(), source }),
    })
}

fn default_config() -> quorate_wal::Config {
    quorate_wal::Config { sealed_bytes_max: SNAPSHOT_BYTES_MAX, ..Default::default() }
}

/// The snapshot limit of [`Log::open`]: above the default `snapshot_bytes_max` plus a header.
const SNAPSHOT_BYTES_MAX: u64 = 5 << 30;
