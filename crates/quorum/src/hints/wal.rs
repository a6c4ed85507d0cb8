//! Imports the hints of a write-ahead log into the storage.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId, Outcome};
use quorate_storage::{KeyspaceId, Storage, StorageError};
use quorate_wal::disk::{Directory, Disk};
use quorate_wal::{Error, Log};

use super::Hint;
use super::stored::StoredHints;

/// The write-ahead log in which a node has kept its hints, to be imported into its storage. Pass it to
/// `Builder::hints`.
///
/// The node adds nothing to the log. After one start the log is empty, so the program can stop opening it, and
/// its directory can be deleted. A node does not start on hints that were stored under another `ClusterId`.
///
/// ```
/// # let directory = tempfile::tempdir()?;
/// # let data = directory.path();
/// let hints = quorate_quorum::hints::HintsOnDisk::open(data.join("hints"))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct HintsOnDisk(Log<Directory>);

impl HintsOnDisk {
    /// Opens the log in its directory. A missing directory is created, and has no hints.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be opened, or is damaged.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Log::open(path).map(Self).map_err(|error| failed("opening", &error, Outcome::NotDone))
    }

    /// The cluster that the hints are for, or `None` if there are no hints or the log does not record it.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read.
    pub fn cluster(&self) -> Result<Option<ClusterId>, StorageError> {
        if self.0.streams().all(|stream| self.0.range(stream).is_empty()) {
            return Ok(None);
        }
        let stored =
            self.0.read_sealed(CLUSTER).map_err(|error| failed("reading", &error, Outcome::NotDone))?;
        Ok(stored.and_then(|id| id[..].try_into().ok()).map(u64::from_le_bytes).map(ClusterId::new))
    }

    /// For custom drivers: moves the hints to the keyspace of a [`HintQueue`](super::HintQueue) that is not open
    /// yet.
    ///
    /// First check the [`cluster`](Self::cluster), and that [`Node::new`](crate::protocol::Node::new) accepts the
    /// storage. The log is emptied only after the storage has synced its hints.
    ///
    /// # Errors
    ///
    /// Fails if the log or the storage fails. After that or a crash, repeat the call: no hint is lost or doubled.
    pub fn import(mut self, storage: &mut dyn Storage, keyspace: KeyspaceId) -> Result<(), StorageError> {
        import(&mut self.0, storage, keyspace)
    }
}

fn import<D: Disk>(
    log: &mut Log<D>,
    storage: &mut dyn Storage,
    keyspace: KeyspaceId,
) -> Result<(), StorageError> {
    // The log has one stream for each target.
    let streams = Vec::from_iter(log.streams());
    if streams.is_empty() {
        return Ok(());
    }
    let (mut stored, entries) = StoredHints::open(storage, keyspace)?;
    let time = |hint: &Bytes| Hint::decode(hint).ok().map(|hint| hint.at);
    let newest = BTreeMap::from_iter(entries.iter().map(|(owner, _, hint)| (*owner, time(hint))));
    // An interrupted import may have copied some of the hints.
    let copied = BTreeSet::from_iter(entries.into_iter().map(|(owner, _, hint)| (owner, hint)));
    for stream in &streams {
        let owner = NodeId::new(stream.get());
        let mut range = log.range(*stream);
        let first = range.start;
        while !range.is_empty() {
            let page = log.read(*stream, range.start, range.end, PAGE_BYTES);
            let page = page.map_err(|error| failed("reading", &error, Outcome::NotDone))?;
            range.start = page.last().map_or(range.end, |(index, _)| index + 1);
            for (index, hint) in page {
                if copied.contains(&(owner, hint.clone())) {
                    continue;
                }
                // A hint expires no later than the hints after it.
                if index == first && time(&hint).is_some_and(|at| Some(&Some(at)) < newest.get(&owner)) {
                    let reason = NEWER_HINTS.to_owned();
                    return Err(StorageError::Failed {
                        doing: "importing hints",
                        reason,
                        outcome: Outcome::NotDone,
                    });
                }
                stored.append(owner, stored.end(owner).unwrap_or(0), hint);
            }
            stored.flush(storage)?;
        }
    }
    storage.sync()?;

    for stream in streams {
        log.remove_stream(stream).map_err(|error| failed("writing", &error, Outcome::Unknown))?;
    }
    log.commit().map_err(|error| failed("syncing", &error, Outcome::Unknown))
}

impl fmt::Debug for HintsOnDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HintsOnDisk({})", self.0.store_id())
    }
}

fn failed(doing: &'static str, error: &Error, outcome: Outcome) -> StorageError {
    match error {
        Error::Full { .. } | Error::StageFull { .. } => StorageError::Full,
        _ => StorageError::Failed { doing, reason: error.to_string(), outcome },
    }
}

/// The atomically replaced file with the cluster ID (8 bytes).
const CLUSTER: &str = "cluster";
/// About how many bytes of hints share one write.
const PAGE_BYTES: usize = 1 << 20;

const NEWER_HINTS: &str = "the storage has newer hints, which would expire with the log's; start without the log until \
                           `Progress::hints_queued` is 0";

#[cfg(test)]
mod tests {
    use quorate_core::StoreId;
    use quorate_storage::SimulatedStorage;
    use quorate_wal::simulated::CrashFates;
    use quorate_wal::{Config, SimulatedDisk, StreamId};

    use super::*;

    const KEYSPACE: KeyspaceId = KeyspaceId::new(2);
    const TARGETS: [u64; 3] = [1, 2, 3];

    fn open(disk: &SimulatedDisk) -> Log<SimulatedDisk> {
        Log::with_disk(disk.clone(), Config::with_segment_bytes(1 << 22)).unwrap()
    }

    /// Those of target 3 take more than one write.
    fn logged(target: u64) -> Vec<Bytes> {
        let length = if target == 3 { PAGE_BYTES / 2 + 1 } else { 1 };
        (0..3).map(|byte| vec![byte; length].into()).collect()
    }

    /// A log with three hints for each target, and storage with an earlier one for target 1.
    fn disks() -> (SimulatedDisk, SimulatedStorage) {
        let disk = SimulatedDisk::new(1);
        let mut log = open(&disk);
        for target in TARGETS {
            for (index, hint) in (7..).zip(logged(target)) {
                log.append(StreamId::new(target), index, &hint).unwrap();
            }
        }
        log.commit().unwrap();
        let mut storage = SimulatedStorage::new(StoreId::new(1));
        let (mut stored, _) = StoredHints::open(&mut storage, KEYSPACE).unwrap();
        stored.append(NodeId::new(1), 40, "earlier".into());
        stored.flush(&mut storage).and_then(|()| storage.sync()).unwrap();
        (disk, storage)
    }

    #[test]
    fn older_hints_are_not_imported_behind_newer_ones() {
        let hint = |millis| {
            let key = quorate_storage::Key::new(KEYSPACE, "k");
            Hint { at: quorate_core::Time::from_millis(millis), key, record: "record".into() }.encode()
        };
        let mut log = open(&SimulatedDisk::new(1));
        log.append(StreamId::new(1), 0, &hint(1)).unwrap();
        log.commit().unwrap();
        let mut storage = SimulatedStorage::new(StoreId::new(1));
        let (mut stored, _) = StoredHints::open(&mut storage, KEYSPACE).unwrap();
        stored.append(NodeId::new(1), 0, hint(2));
        stored.flush(&mut storage).unwrap();

        let error = import(&mut log, &mut storage, KEYSPACE).unwrap_err();
        assert!(error.to_string().contains("newer hints"), "{error}");
        assert_eq!(log.range(StreamId::new(1)), 0..1);
    }

    /// Imports, loses all that was not synced, and checks that the storage alone has each hint once.
    fn assert_imports(disk: &SimulatedDisk, mut storage: SimulatedStorage) {
        import(&mut open(disk), &mut storage, KEYSPACE).unwrap();
        disk.crash(CrashFates::LoseAll);
        storage.crash(0);
        assert_eq!(open(disk).streams().count(), 0);
        let mut expected = vec![(1, Bytes::from("earlier"))];
        for target in TARGETS {
            expected.extend(logged(target).into_iter().map(|hint| (target, hint)));
        }
        let (_, entries) = StoredHints::open(&mut storage, KEYSPACE).unwrap();
        assert!(entries.into_iter().map(|(owner, _, hint)| (owner.get(), hint)).eq(expected));
    }

    #[test]
    fn an_import_that_crashes_after_any_write_loses_and_doubles_no_hint() {
        for kept in 0.. {
            let (disk, mut storage) = disks();
            storage.fail_next_sync();
            import(&mut open(&disk), &mut storage, KEYSPACE).unwrap_err();
            let written = storage.unsynced();
            assert!(written > TARGETS.len());
            storage.crash(kept);
            disk.crash(CrashFates::LoseAll);
            assert_imports(&disk, storage);
            // With all writes kept, this was the crash between the sync and the trim.
            if kept == written {
                break;
            }
        }
    }

    #[test]
    fn a_second_import_adds_nothing() {
        let (disk, storage) = disks();
        assert_imports(&disk, storage.clone());
        assert_imports(&disk, storage);
    }
}
