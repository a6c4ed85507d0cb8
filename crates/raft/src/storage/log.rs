mod backups;
mod errors;
mod files;
mod healer;
mod identities;
mod maintenance;
mod recovery;
mod restored;
mod shared;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use quorate_core::NodeId;
use quorate_wal::{Directory, Disk, Error as WalError, StreamId};

use self::errors::{damaged, failed, opening, reading};
use self::files::{Files, root_cause};
use self::healer::Healer;
use self::shared::{Device, Shared, lock};
use super::claim::Token;
use super::layout::{
    ENTRY_HEAD_BYTES, decode_entry, decode_snapshot, decode_state, encode_entry, encode_snapshot,
    encode_state,
};
use super::outline::Outline;
use super::streams::{IN_FILES, Manifest, is_marker};
use super::{
    HardState, HealthCheck, Recovered, Snapshot, SnapshotFiles, SnapshotMeta, Storage, StorageClaim,
    StorageError, Write,
};
use crate::types::entry::{Entry, EntryId, EntryPayload, Index};
use crate::types::identity::Identity;
use crate::types::membership::Configuration;

/// Durable [`Storage`] on a write-ahead log, with one `quorate_wal::Log` stream for each Raft group.
///
/// An ordinary append costs one write to a preallocated file, and a sync one `fdatasync`. A snapshot is an
/// atomically replaced file beside the log, or a series of them if `Node` streams it. Log compaction
/// frees disk space. [`group`](Log::group) shares the log with other groups.
///
/// The directory can be renamed under a running node. If it or a file in it is deleted, writes fail, and an idle node
/// stops within a few seconds. On Unix, only the owner can read a new log.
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
    read: Option<Snapshot>,
    /// Whether the WAL's buffer may hold writes of this group.
    has_staged: bool,
    failure: Option<StorageError>,
}

/// Size limits derived from the WAL's config.
#[derive(Clone, Copy)]
struct Limits {
    /// The largest payload of an entry.
    entry_bytes_max: usize,
    /// The most bytes to buffer before writing.
    stage_bytes_max: usize,
    /// The most bytes to leave in the buffer. The rest must fit the states and removals of any group's next call.
    deferred_bytes_max: usize,
}

impl Limits {
    fn of(config: &quorate_wal::Config) -> Self {
        let reserved = config.state_bytes_max.saturating_add(RECORD_OVERHEAD_BYTES).saturating_mul(4);
        Self {
            deferred_bytes_max: config.stage_bytes_max.saturating_sub(reserved).min(STAGE_BYTES_MAX),
            entry_bytes_max: config.record_bytes_max.saturating_sub(ENTRY_HEAD_BYTES),
            stage_bytes_max: config.stage_bytes_max.min(STAGE_BYTES_MAX),
        }
    }
}

impl Log {
    /// Like [`open`](Log::open), for a node that [heals from its peers](crate::manual::repair) if the log is corrupt, now or later.
    /// The node also turns [`quarantine`](crate::Config::quarantine) on.
    ///
    /// Once a leader of its cluster confirms a quorum without it, the node renames the log's files to `*.damaged-N` and rejoins as a
    /// replaced disk. It deletes none of them.
    ///
    /// # Errors
    ///
    /// As for `open`, but corruption is an error only if nothing is left that names the node and its cluster.
    #[doc(alias("self-healing", "repair"))]
    pub fn open_healing(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_directory_healing(path.as_ref(), default_config())
    }

    /// Opens or creates the log in a directory, and returns the storage of group 0. For a node that has peers, prefer
    /// [`open_healing`](Log::open_healing), which replaces a corrupt log from them. This form suits a single node, a restore
    /// and a forced recovery.
    ///
    /// # Errors
    ///
    /// [`StorageError::Unavailable`] if the log is already open or cannot be read, or if `quorate-admin restore` was
    /// interrupted or has just written it into the directory above or below.
    /// [`StorageError::Damaged`] if it is corrupt. A failed write gives [`StorageError::Full`] or
    /// [`StorageError::Failed`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_directory(path.as_ref(), default_config())
    }

    /// Like [`open`](Log::open), with other settings, such as smaller segments for a log that takes less disk space. The files
    /// of a larger segment size are deleted once their entries are discarded. For a node that has peers, prefer
    /// [`open_healing_with`](Log::open_healing_with).
    ///
    /// The config's `record_bytes_max` limits a command, and its `sealed_bytes_max` a snapshot that is not streamed.
    ///
    /// ```
    /// use quorate_raft::storage::{Log, LogConfig};
    ///
    /// let directory = tempfile::tempdir()?;
    /// let log = Log::open_with(directory.path(), LogConfig::with_segment_bytes(4 << 20))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As for `open`, or if the config is invalid.
    #[doc(alias("segment size", "shrink"))]
    pub fn open_with(path: impl AsRef<Path>, config: quorate_wal::Config) -> Result<Self, StorageError> {
        Self::open_directory(path.as_ref(), config)?.shrunk()
    }

    /// [`open_healing`](Log::open_healing) with other settings, as in [`open_with`](Log::open_with).
    ///
    /// # Errors
    ///
    /// As for `open_healing`, or if the config is invalid.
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
    /// Opens or creates the log on any [`Disk`], and returns the storage of group 0. For a node that has peers, prefer
    /// [`with_disk_healing`](Log::with_disk_healing).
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
        Ok(Self::on(Arc::new(Shared::new(Device::new(Ok(wal), None), concurrent)), limits, 0))
    }

    /// [`Log::open_healing`] on any [`Disk`].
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
        Ok(Self::on(Arc::new(Shared::new(Device::new(wal, Some(healer)), concurrent)), limits, 0))
    }

    /// Lets the log's files follow its size. A small log then takes about 30 MiB of disk instead of 256 MiB.
    ///
    /// The files start at 4 MiB and grow with the log, up to the configured `segment_bytes`. Call it after each opening. It blocks.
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
        Self::on(Arc::clone(&self.shared), self.limits, group)
    }

    /// An ID for the node that runs on this log, which needs no configuration: the one that the log records, or else one
    /// of 48 random bits that lasts as long as the directory. A node on a new disk is thus a new node.
    ///
    /// A log that release 0.1.0 wrote last records none; keep giving that node its ID.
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

    /// Deletes a group's entries, snapshots and identity. Stop its node first, and remove that node from the group:
    /// afterwards the group's storage is like a new disk. The call blocks. If it is interrupted, repeat it.
    ///
    /// A corrupt log that [heals](Log::open_healing) only stops waiting for the group, whose data is set aside with the rest.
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
        log.guarded(|log, wal| {
            // The hard state goes last: a snapshot without it would look like a store that never voted.
            let files = log.files();
            log.snapshot_names(wal)?
                .iter()
                .try_for_each(|(_, name)| wal.remove_sealed(name).map(drop).map_err(failed))?;
            files.list()?.iter().try_for_each(|name| files.remove(name))?;
            wal.remove_stream(log.stream()).and_then(|()| wal.commit()).map_err(failed)?;
            log.shared.device.record(group, None)
        })
    }

    fn on(shared: Arc<Shared<D>>, limits: Limits, group: u64) -> Self {
        Self {
            shared,
            token: None,
            group,
            limits,
            hard: HardState::default(),
            outline: Outline::new(EntryId::ZERO),
            snapshot: None,
            read: None,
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

    /// Runs an operation, and returns its error from all later ones.
    fn guarded<R>(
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
        self.failure = result.as_ref().err().inspect(|error| device.note(error)).cloned();
        result
    }

    fn take_in(&mut self, wal: &mut quorate_wal::Log<D>, write: &Write) -> Result<(), StorageError> {
        let stream = self.stream();
        if let Some(hard) = &write.hard_state {
            self.shared.device.record(self.group, identities::recorded(hard))?;
            self.hard = hard.clone();
            self.put_state(wal)?;
        }
        if let Some(snapshot) = &write.snapshot {
            // The file is durable at once, so what was written before it must be, too.
            wal.commit().map_err(failed)?;
            self.put_snapshot(wal, snapshot)?;
        }
        if let Some(after) = write.restart_after {
            self.restart(wal, after)?;
        }
        if let Some(first) = write.discard_before {
            self.outline.discard(first);
            self.put_state(wal)?;
            self.drop_discarded(wal)?;
        }
        if let Some(from) = write.truncate_from {
            if from <= self.outline.before_first().index {
                return Err(StorageError::Failed(format!(
                    "cannot truncate from entry {from}: entries up to {} are discarded",
                    self.outline.before_first().index
                )));
            }
            if from <= self.outline.last().index {
                wal.truncate(stream, from).map_err(failed)?;
                self.outline.truncate(from);
            }
        }
        let mut may_change_voters = write.snapshot.is_some() || write.truncate_from.is_some();
        for entry in &write.entries {
            if !self.outline.accepts(entry.id) {
                let last = self.outline.last();
                return Err(StorageError::Failed(format!("entry {} does not follow {last}", entry.id)));
            }
            let (head, payload) = encode_entry(entry);
            // Flush the buffer when a large write would overflow it.
            let staged = wal.staged_bytes();
            if staged > 0 && staged + payload.len() + RECORD_OVERHEAD_BYTES > self.limits.stage_bytes_max {
                wal.write().map_err(failed)?;
            }
            wal.append_parts(stream, entry.id.index, &[&head, &payload]).map_err(failed)?;
            self.outline.append(entry);
            may_change_voters |= matches!(entry.payload, EntryPayload::Membership(_));
        }
        if may_change_voters {
            self.record_voters()?;
        }
        Ok(())
    }

    fn record_voters(&self) -> Result<(), StorageError> {
        let Some(healer) = &self.shared.device.healer else { return Ok(()) };
        let membership = self.outline.membership().or(self.snapshot.as_ref().map(|meta| &meta.membership));
        let configuration = membership.and_then(|membership| Configuration::from_membership(membership).ok());
        lock(healer).record_voters(self.group, configuration.unwrap_or_default().voter_addresses())
    }

    fn put_state(&self, wal: &mut quorate_wal::Log<D>) -> Result<(), StorageError> {
        let state = encode_state(&self.hard, self.outline.before_first());
        wal.set_state(self.stream(), &state).map_err(failed)
    }

    /// Resets the log, and then writes the state, so that the state is never ahead of the log. After a crash
    /// between the two, recovery takes the position from the snapshot.
    fn restart(&mut self, wal: &mut quorate_wal::Log<D>, after: EntryId) -> Result<(), StorageError> {
        wal.reset(self.stream(), after.index + 1).map_err(failed)?;
        self.outline = Outline::new(after);
        self.put_state(wal)
    }

    /// Removes the records that the state marks as discarded.
    fn drop_discarded(&self, wal: &mut quorate_wal::Log<D>) -> Result<(), StorageError> {
        let first = self.outline.before_first().index + 1;
        if wal.range(self.stream()).start < first {
            wal.remove_prefix(self.stream(), first).map_err(failed)?;
        }
        Ok(())
    }

    fn put_snapshot(
        &mut self,
        wal: &mut quorate_wal::Log<D>,
        snapshot: &Snapshot,
    ) -> Result<(), StorageError> {
        wal.write_sealed(&self.name(snapshot.meta.last), &encode_snapshot(snapshot)).map_err(failed)?;
        let older =
            self.snapshot.replace(snapshot.meta.clone()).filter(|older| older.last != snapshot.meta.last);
        if let Some(older) = older {
            // If this fails, the next recovery removes the file.
            let _ = wal.remove_sealed(&self.name(older.last));
        }
        self.read = None;
        Ok(())
    }

    /// The group's snapshots, the newest last.
    fn snapshot_names(&self, wal: &quorate_wal::Log<D>) -> Result<Vec<(EntryId, String)>, StorageError> {
        let prefix = format!("snapshot-{}-", self.group);
        let parse = |name: String| {
            let (term, index) = name.strip_prefix(&prefix)?.split_once('-')?;
            let last = EntryId::new(term.parse().ok()?, index.parse().ok()?);
            (self.name(last) == name).then_some((last, name))
        };
        let mut names: Vec<_> = wal.list_sealed().map_err(reading)?.into_iter().filter_map(parse).collect();
        names.sort_by_key(|(last, _)| (last.index, last.term));
        Ok(names)
    }

    fn read_snapshot(
        &self,
        wal: &quorate_wal::Log<D>,
        last: EntryId,
        name: &str,
    ) -> Result<Snapshot, StorageError> {
        let missing = || StorageError::corruption(format!("the snapshot: {name} is missing"));
        let bytes = wal.read_sealed(name).map_err(reading)?.ok_or_else(missing)?;
        let snapshot = decode_snapshot(bytes).map_err(|error| damaged("the snapshot", error))?;
        if snapshot.meta.last != last {
            return Err(damaged("the snapshot", format!("{name} covers {}", snapshot.meta.last)));
        }
        Ok(snapshot)
    }

    fn whole_snapshot(&mut self, wal: &quorate_wal::Log<D>) -> Result<Option<Snapshot>, StorageError> {
        if let (None, Some(meta)) = (&self.read, &self.snapshot) {
            self.read = Some(self.read_snapshot(wal, meta.last, &self.name(meta.last))?);
        }
        let Some(Snapshot { meta, .. }) = self.read.clone().filter(|read| is_marker(read, &IN_FILES)) else {
            return Ok(self.read.clone());
        };
        let files = self.files();
        let missing =
            || StorageError::corruption(format!("the snapshot: the manifest of {} is missing", meta.last));
        let data = Manifest::load(&files, meta.last)?.ok_or_else(missing)?.read_all(&files)?;
        Ok(Some(Snapshot { meta, data }))
    }

    fn name(&self, last: EntryId) -> String {
        format!("snapshot-{}-{}-{}", self.group, last.term, last.index)
    }
}

impl<D: Disk> Storage for Log<D> {
    fn recover(&mut self) -> Result<Recovered, StorageError> {
        if self.shared.device.healer.is_some() {
            // The WAL may have been replaced.
            self.failure.take_if(|failure| failure.is_corruption());
            self.hard = HardState::default();
        }
        self.guarded(Self::recover_from)
    }

    fn write(&mut self, write: &Write) -> Result<(), StorageError> {
        self.guarded(|log, wal| log.take_in(wal, write).and_then(|()| wal.write().map_err(failed)))
    }

    fn stage(&mut self, write: &Write) -> Result<(), StorageError> {
        self.guarded(|log, wal| {
            log.take_in(wal, write)?;
            log.has_staged = wal.staged_bytes() <= log.limits.deferred_bytes_max;
            if log.has_staged { Ok(()) } else { wal.write().map_err(failed) }
        })
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.guarded(|log, wal| {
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
        self.guarded(|log, wal| {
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
        self.guarded(|log, wal| match log.whole_snapshot(wal) {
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
            // The records are durable without the mark.
            let _ = lock(&shared.device.wal).as_mut().map(quorate_wal::Log::mark);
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
/// The most bytes to buffer before writing. Larger writes are no faster.
const STAGE_BYTES_MAX: usize = 8 << 20;
/// An upper bound for two WAL headers and the entry's own.
const RECORD_OVERHEAD_BYTES: usize = 128;
