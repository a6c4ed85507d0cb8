//! The description that ends a backup file of format 2.
//!
//! Its fields are the cluster ID, the node ID and the nanoseconds since the Unix epoch (8 bytes each), then
//! the replication style and two flags (1 byte each). Later versions may append fields.

use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;
use std::time::{Duration, SystemTime};

use bytes::{BufMut, Bytes};
use quorate_core::{ClusterId, NodeId, StoreId};

use super::BackupError;
use super::file::BackupReader;
use crate::Tenant;
use crate::error::WireError;
use crate::internal::wire::Reader;

/// What a backup file says about itself. The optional fields are `None` in format 1.
#[doc(alias("manifest", "verify backup"))]
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The version of the file format.
    pub format: u32,
    /// The ID of the storage that was copied.
    pub store: StoreId,
    /// The cluster ID of the node's transport.
    pub cluster: Option<ClusterId>,
    /// The node that made the backup. No other node starts from it, unless it
    /// [has the whole store](Self::is_whole_store).
    pub node: Option<NodeId>,
    /// The node's replication style.
    pub style: Option<Tenant>,
    /// The moment that the records are from, by the node's system clock.
    pub time: Option<SystemTime>,
    /// Whether the node had caught up. For a multi-leader site: with each linked site, at some time since it
    /// started.
    pub was_caught_up: Option<bool>,
    /// Whether all undelivered hints are included. It is `false` if the hint log could not be read. An older
    /// backup also lacks the hints if the application used the keyspace `0xffff_ff48`.
    pub has_all_hints: Option<bool>,
}

impl BackupInfo {
    /// Verifies a whole backup file and returns its description, without restoring it. Blocks on I/O.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, or is corrupt, truncated or from a newer version.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, BackupError> {
        let verify = |file| BackupReader::new(BufReader::new(file))?.verify();
        File::open(&path).and_then(verify).map_err(BackupError::file(path.as_ref()))
    }

    /// Like [`read`](Self::read), for a backup that must [have a whole store](Self::is_whole_store).
    ///
    /// # Errors
    ///
    /// As for `read`. Also if the file has only one node's storage.
    pub fn read_whole_store(path: impl AsRef<Path>) -> Result<Self, BackupError> {
        let info = Self::read(&path)?;
        if info.is_whole_store() {
            return Ok(info);
        }
        let reason = "it has one node's storage instead of a whole store";
        Err(BackupError::file(path.as_ref())(io::Error::new(io::ErrorKind::InvalidData, reason)))
    }

    /// Whether the file has all keys of a leaderless store, instead of one node's storage. Any node can start
    /// from such a file.
    pub fn is_whole_store(&self) -> bool {
        self.format == 3
    }

    /// Whether the node had caught up and all its hints are included. It is `false` in format 1, which does
    /// not say.
    pub fn is_complete(&self) -> bool {
        self.was_caught_up == Some(true) && self.has_all_hints == Some(true)
    }

    pub(super) fn new(format: u32, store: StoreId, description: Option<Description>) -> Self {
        Self {
            format,
            store,
            cluster: description.map(|it| it.cluster),
            node: description.map(|it| it.node),
            style: description.map(|it| it.style),
            time: description.and_then(|it| SystemTime::UNIX_EPOCH.checked_add(it.since_epoch)),
            was_caught_up: description.map(|it| it.was_caught_up),
            has_all_hints: description.map(|it| it.has_all_hints),
        }
    }
}

/// The stored form of [`BackupInfo`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Description {
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    pub(super) since_epoch: Duration,
    pub(super) style: Tenant,
    pub(super) was_caught_up: bool,
    pub(super) has_all_hints: bool,
}

impl Description {
    pub(super) fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u64_le(self.cluster.get());
        out.put_u64_le(self.node.get());
        out.put_u64_le(self.since_epoch.as_nanos().try_into().unwrap_or(u64::MAX));
        out.put_u8(match self.style {
            Tenant::Quorums => 0,
            Tenant::SingleLeader => 1,
            Tenant::MultiLeader => 2,
        });
        out.extend([self.was_caught_up, self.has_all_hints].map(u8::from));
        out
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        Ok(Self {
            cluster: ClusterId::new(reader.u64()?),
            node: NodeId::new(reader.u64()?),
            since_epoch: Duration::from_nanos(reader.u64()?),
            style: match reader.u8()? {
                0 => Tenant::Quorums,
                1 => Tenant::SingleLeader,
                2 => Tenant::MultiLeader,
                _ => return Err(WireError::Field("style")),
            },
            was_caught_up: reader.flag("caught up")?,
            has_all_hints: reader.flag("hints")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_description_decodes_to_its_own_bytes_or_is_refused(
            numbers: [u8; 24],
            rest in prop::collection::vec(0..4u8, 0..5),
        ) {
            let bytes = [&numbers[..], &rest].concat();
            if let Ok(description) = Description::decode(bytes.clone().into()) {
                prop_assert_eq!(description.encode(), &bytes[..27]);
            }
        }
    }
}
