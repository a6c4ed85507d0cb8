//! The backup format, and the restore of a backup into an empty storage.

use std::io::Write as _;
use std::path::Path;
use std::{fmt, fs};

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;
use quorate_core::internal::fs::NewFile;

use super::error::RecoveryError;
use super::forced::new_cluster;
use crate::engine::Applier;
use crate::engine::compat::owner::check_owner;
use crate::node::stop::{StopReason, guarded};
use crate::storage::{Snapshot, SnapshotFiles, SnapshotMeta, Storage, Write, import};
use crate::types::entry::EntryId;
use crate::types::identity::{Identity, Instance};
use crate::types::state_machine::StateMachine;
use crate::types::wire::configuration::put_instances;
use crate::types::wire::reader::{Reader, ReaderExt};

/// A consistent, checksummed copy of the state machine, from [`Node::backup`](crate::Node::backup).
///
/// Use it when the whole cluster is lost. A single node needs no backup: start it with an empty directory.
/// The methods that touch files or storage block. [`Node::backup_to`](crate::Node::backup_to) and
/// [`restore_file`](Backup::restore_file) use the same files without holding the state in memory.
///
/// ```no_run
/// # #[cfg(feature = "wal")] {
/// use quorate_raft::{Log, recovery::Backup};
///
/// Backup::load("monday.backup")?.restore(Log::open("new-data")?, 1)?;
/// # }
/// # Ok::<(), quorate_raft::recovery::RecoveryError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Backup {
    pub(crate) last: EntryId,
    pub(crate) lineage: Vec<Instance>,
    pub(crate) service: Option<String>,
    pub(crate) data: Bytes,
}

impl Backup {
    /// The last log entry that the backup includes.
    pub fn last(&self) -> EntryId {
        self.last
    }

    /// The name of the service of `quorate::Cluster` whose data this is. Other backups have none, and an
    /// old one may lack it.
    pub fn service(&self) -> Option<&str> {
        self.service.as_deref()
    }

    /// Writes the backup to a new file, and syncs it and its directory. On Unix, only its owner can read it.
    ///
    /// The file gets its name once it is complete. A crash may leave a `.quorate-*.partial` file beside it.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::File`] if the file exists or cannot be written. No file is overwritten.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<(), RecoveryError> {
        let path = path.as_ref();
        let write = |mut new: NewFile| new.file.write_all(&self.to_bytes()).and_then(|()| new.finish());
        NewFile::create(path)
            .and_then(write)
            .map_err(|source| RecoveryError::File { path: path.into(), source })
    }

    /// Reads and verifies a backup file.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::File`] or [`RecoveryError::InvalidBackup`].
    pub fn load(path: impl AsRef<Path>) -> Result<Self, RecoveryError> {
        let path = path.as_ref();
        Self::from_bytes(fs::read(path).map_err(|source| RecoveryError::File { path: path.into(), source })?)
    }

    /// The contents of a backup file.
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = Self::header(self.last, &self.lineage, self.service());
        bytes.reserve(self.data.len() + size_of::<u32>());
        bytes.put_slice(&self.data);
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes.freeze()
    }

    /// What precedes the state in a file. Version 2 adds the service's name, after its length as a `u8`.
    pub(crate) fn header(last: EntryId, lineage: &[Instance], service: Option<&str>) -> BytesMut {
        let mut bytes = BytesMut::from(MAGIC);
        bytes.put_u8(if service.is_some() { NAMED_VERSION } else { VERSION });
        bytes.put_u64_le(last.term);
        bytes.put_u64_le(last.index);
        put_instances(&mut bytes, lineage);
        if let Some(service) = service {
            bytes.put_u8(u8::try_from(service.len()).expect("`name_service` has checked the length"));
            bytes.put_slice(service.as_bytes());
        }
        bytes
    }

    /// Verifies and decodes the contents of a backup file.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::InvalidBackup`] for damaged, truncated or unrelated bytes.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, RecoveryError> {
        let bytes: Bytes = bytes.into();
        let parts = bytes.split_last_chunk().filter(|(body, _)| body.starts_with(MAGIC));
        let (body, checksum) = parts.ok_or(NOT_A_BACKUP)?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return Err(CHECKSUM_MISMATCH);
        }
        Self::decode(bytes.slice_ref(body))
    }

    /// Decodes bytes that start with the magic prefix and lack the checksum.
    pub(super) fn decode(body: Bytes) -> Result<Self, RecoveryError> {
        let mut reader = Reader::new(body.slice(MAGIC.len()..));
        let (Ok(version @ (VERSION | NAMED_VERSION)), Ok(last), Ok(lineage)) =
            (reader.u8(), reader.id(), reader.instances())
        else {
            return Err(UNKNOWN_FORMAT);
        };
        if !(1..u64::MAX / 2).contains(&last.index) {
            return Err(UNKNOWN_FORMAT);
        }
        let mut service = None;
        if version == NAMED_VERSION {
            let name =
                reader.u8().and_then(|length| reader.bytes(length.into())).map_err(|_| UNKNOWN_FORMAT)?;
            let name = std::str::from_utf8(&name).ok().filter(|name| is_service_name(name));
            service = Some(name.ok_or(UNKNOWN_FORMAT)?.to_owned());
        }
        Ok(Self { last, lineage, service, data: reader.rest() })
    }

    /// Checks a new program against real data, in a test. It restores the state into `machine`, migrates it
    /// to that program's version, and takes it through a snapshot. Returns the result, for assertions of your
    /// own.
    ///
    /// A backup has no commands, so test those with `quorate-harness`. Give an on-disk state machine a new
    /// database.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::Incompatible`] if a step fails or panics, or drops a field that the
    /// [`Schema`](crate::state_machine::Schema) does not declare as removed, even a lenient one.
    #[doc(alias("dry run", "upgrade test"))]
    pub fn check<S: StateMachine>(&self, machine: S) -> Result<S, RecoveryError> {
        let rehearse = || {
            let mut applier = Applier::new(machine)?;
            applier.as_any().rehearse_upgrade(self.last.index, &self.data)?;
            Ok(applier.into_machine())
        };
        guarded(rehearse).map_err(|reason| match reason {
            StopReason::StateMachine(cause) => RecoveryError::Incompatible(cause),
            reason => RecoveryError::Incompatible(reason.to_string()),
        })
    }

    /// Fills an empty storage, making `node` the only voter of a new cluster.
    ///
    /// Restore on one node only, start it as usual, and add empty nodes. Members of the old cluster cannot
    /// affect the new one, and stop when they find it at a member's address.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::NotEmpty`] if the storage holds a log, or the storage's error.
    pub fn restore(&self, storage: impl Storage, node: impl Into<NodeId>) -> Result<(), RecoveryError> {
        fill(storage, node.into(), |_| Ok(self.clone())).map(drop)
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("last", &self.last).field("bytes", &self.data.len()).finish()
    }
}

/// Starts a new cluster in an empty storage, from the backup that `read` returns. Its data may be the marker
/// of a file.
pub(super) fn fill(
    mut storage: impl Storage,
    node: NodeId,
    read: impl FnOnce(Option<&dyn SnapshotFiles>) -> Result<Backup, RecoveryError>,
) -> Result<EntryId, RecoveryError> {
    let _claim = storage.claim()?;
    let recovered = storage.recover()?;
    if recovered.latest_membership().is_some() {
        return Err(RecoveryError::NotEmpty);
    }
    check_owner(&recovered, node)?;
    let owner = Identity { node, restored: true, ..Identity::default() };
    let files = storage.snapshot_files();
    let mut record = |state| {
        storage.write(&Write { hard_state: Some(state), ..Write::default() }).and_then(|()| storage.sync())
    };
    // After a crash from here on, no node starts empty. After an error, the caller decides.
    let (restoring, _) = new_cluster(owner, String::new(), recovered.store, EntryId::ZERO, Vec::new(), None)?;
    record(restoring)?;
    if let Some(files) = &files {
        import::clear(&**files)?;
    }
    let Backup { last, lineage, data, .. } = match read(files.as_deref()) {
        Ok(backup) => backup,
        Err(error) => {
            // The storage is still empty. If this write fails too, a node refuses to start until the restore
            // is repeated.
            let _ = record(recovered.hard_state);
            return Err(error);
        }
    };
    let (hard, membership) = new_cluster(owner, String::new(), recovered.store, last, lineage, None)?;
    record(hard)?;
    let snapshot = Some(Snapshot { meta: SnapshotMeta { last, membership }, data });
    storage.write(&Write { snapshot, restart_after: Some(last), ..Write::default() })?;
    storage.sync()?;
    Ok(last)
}

/// A restore uses the name in a file name, so it must not be a path.
pub(crate) fn is_service_name(name: &str) -> bool {
    (1..=64).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

const UNKNOWN_FORMAT: RecoveryError = RecoveryError::InvalidBackup("this release does not know its format");
pub(super) const NOT_A_BACKUP: RecoveryError =
    RecoveryError::InvalidBackup("it is not a quorate-raft backup");
pub(super) const CHECKSUM_MISMATCH: RecoveryError =
    RecoveryError::InvalidBackup("it is damaged or truncated (checksum mismatch)");
pub(super) const MAGIC: &[u8] = b"quorate-raft-backup\0";
const VERSION: u8 = 1;
const NAMED_VERSION: u8 = 2;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn named(service: &str) -> Backup {
        let service = Some(service.to_owned());
        Backup { last: EntryId::new(1, 2), lineage: Vec::new(), service, data: Bytes::from_static(b"state") }
    }

    #[test]
    fn version_2_is_frozen() {
        let unnamed = Backup::header(EntryId::new(1, 2), &[], None);
        let expected = [MAGIC, b"\x02", &unnamed[MAGIC.len() + 1..], b"\x02kv", b"state"].concat();
        assert_eq!(named("kv").to_bytes()[..expected.len()], expected[..]);
    }

    #[test]
    fn a_path_is_no_name() {
        assert!(Backup::from_bytes(named("../kv").to_bytes()).is_err());
    }

    proptest! {
        #[test]
        fn a_name_round_trips_and_damage_causes_no_panic(name in "[a-z0-9_-]{1,64}", at: prop::sample::Index, byte: u8) {
            let mut bytes = named(&name).to_bytes().to_vec();
            prop_assert!(Backup::from_bytes(bytes.clone()).is_ok_and(|backup| backup == named(&name)));
            let at = MAGIC.len() + at.index(bytes.len() - MAGIC.len());
            bytes[at] = byte;
            let _ = Backup::decode(bytes.into());
        }
    }
}
