use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::{fmt, io};

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;

use super::{RecoveryError, new_cluster};
use crate::entry::EntryId;
use crate::identity::{Identity, Instance};
use crate::storage::{Snapshot, SnapshotMeta, Storage, Write};
use crate::wire::configuration::put_instances;
use crate::wire::reader::{Reader, ReaderExt};

/// A consistent, checksummed copy of the state machine, from [`Node::backup`](crate::Node::backup).
///
/// Use it when the whole cluster is lost. A single node needs no backup: start it with an empty directory.
/// The methods that touch files or storage block.
///
/// ```no_run
/// # #[cfg(feature = "wal")]
/// quorate_raft::Backup::load("monday.backup")?.restore(quorate_raft::Log::open("new-data")?, 1)?;
/// # Ok::<(), quorate_raft::RecoveryError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Backup {
    pub(crate) last: EntryId,
    pub(crate) lineage: Vec<Instance>,
    pub(crate) data: Bytes,
}

impl Backup {
    /// The last log entry that the backup includes.
    pub fn last(&self) -> EntryId {
        self.last
    }

    /// Writes the backup to a new file and syncs it.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::File`] if the file exists or cannot be written. No file is overwritten.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<(), RecoveryError> {
        let path = path.as_ref();
        write_new(path, &self.to_bytes()).map_err(|source| RecoveryError::File { path: path.into(), source })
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
        let mut bytes = BytesMut::with_capacity(self.data.len() + 128);
        bytes.put_slice(MAGIC);
        bytes.put_u8(VERSION);
        bytes.put_u64_le(self.last.term);
        bytes.put_u64_le(self.last.index);
        put_instances(&mut bytes, &self.lineage);
        bytes.put_slice(&self.data);
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes.freeze()
    }

    /// Verifies and decodes the contents of a backup file.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::InvalidBackup`] for damaged, truncated or unrelated bytes.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, RecoveryError> {
        let (bytes, invalid): (Bytes, _) = (bytes.into(), RecoveryError::InvalidBackup);
        let parts = bytes.split_last_chunk().filter(|(body, _)| body.starts_with(MAGIC));
        let (body, checksum) = parts.ok_or(invalid("it is not a quorate-raft backup"))?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return Err(invalid("it is damaged or truncated (checksum mismatch)"));
        }
        let mut reader = Reader::new(bytes.slice(MAGIC.len()..body.len()));
        match (reader.u8(), reader.id(), reader.instances()) {
            (Ok(VERSION), Ok(last), Ok(lineage)) if (1..u64::MAX / 2).contains(&last.index) => {
                Ok(Self { last, lineage, data: reader.rest() })
            }
            _ => Err(invalid("this release does not know its format")),
        }
    }

    /// Fills an empty storage, making `node` the only voter of a new cluster.
    ///
    /// Restore on one node only, start it as usual, and add empty nodes. Members of the old cluster cannot
    /// affect the new one, and stop when they find it at a member's address.
    ///
    /// # Errors
    ///
    /// [`RecoveryError::NotEmpty`] if the storage holds a log, or the storage's error.
    pub fn restore(&self, mut storage: impl Storage, node: impl Into<NodeId>) -> Result<(), RecoveryError> {
        let (node, recovered) = (node.into(), storage.recover()?);
        if recovered.latest_membership().is_some() {
            return Err(RecoveryError::NotEmpty);
        }
        Identity::check_owner(&recovered, node)?;
        let last = self.last;
        let (hard, membership) =
            new_cluster(node, String::new(), recovered.store, last, self.lineage.clone(), None)?;
        let snapshot = Some(Snapshot { meta: SnapshotMeta { last, membership }, data: self.data.clone() });
        storage.write(&Write {
            hard_state: Some(hard),
            snapshot,
            restart_after: Some(last),
            ..Write::default()
        })?;
        Ok(storage.sync()?)
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("last", &self.last).field("bytes", &self.data.len()).finish()
    }
}

fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create_new(path)?;
    file.write_all(bytes).and_then(|()| file.sync_all()).inspect_err(|_| drop(fs::remove_file(path)))?;
    // Windows cannot open a directory as a file.
    match std::path::absolute(path)?.parent() {
        Some(directory) if cfg!(unix) => File::open(directory)?.sync_all(),
        _ => Ok(()),
    }
}

const MAGIC: &[u8] = b"quorate-raft-backup\0";
const VERSION: u8 = 1;
