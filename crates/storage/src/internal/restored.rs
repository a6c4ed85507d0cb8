//! The metadata entries that mark storage as restored from a backup.
//!
//! The first is one byte during the restore, then the original store ID with a checksum, and empty once a
//! node has handled it. The second is the backup's cluster ID with a checksum, if the backup names one.

use bytes::Bytes;
#[cfg(feature = "driver")]
use quorate_core::ClusterId;
use quorate_core::StoreId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::checksum::Location;
use crate::{StateName, StorageError, Write};

const STATE_RESTORED: StateName = StateName(0xff01);
#[cfg(feature = "driver")]
const STATE_CLUSTER: StateName = StateName(0xff02);
/// Never stored. [`start_in`] adds it to the recovered entries, with the backup's and the node's cluster IDs.
const STATE_MOVED: StateName = StateName(0xff03);

/// Renames the IDs by which nodes recognize their cluster, if a backup is started under another cluster ID.
///
/// All nodes that are restored together rename alike. Without this, a staging cluster that was seeded from
/// production's backups would share those IDs with production, which would then admit staging's backups.
#[derive(Clone, Copy)]
pub struct Rename(u64);

impl Rename {
    pub fn of(states: &[(StateName, Bytes)]) -> Option<Self> {
        let (_, clusters) = states.iter().find(|(name, _)| *name == STATE_MOVED)?;
        Some(Self(xxh3_64(clusters)))
    }

    pub fn tag(self, tag: u64) -> u64 {
        xxh3_64_with_seed(&tag.to_le_bytes(), self.0)
    }

    /// Each half is renamed on its own, because rebuilds of a single-leader group share the lower one.
    pub fn store(self, store: StoreId) -> StoreId {
        let [high, low] = [store.get() >> 64, store.get()].map(|half| u128::from(self.tag(half as u64)));
        StoreId::new(high << 64 | low)
    }
}

/// Tells [`Rename`] which cluster the node starts in.
#[cfg(feature = "driver")]
pub fn start_in(states: &mut Vec<(StateName, Bytes)>, cluster: ClusterId) {
    let entry = states.iter().find(|(name, _)| *name == STATE_CLUSTER);
    let (Some((_, stored)), Ok(Some(_))) = (entry, source(states)) else { return };
    let id = cluster.get().to_le_bytes();
    // A corrupt entry counts as another cluster, which is the safe side.
    if Location::from(STATE_CLUSTER).verify(stored).is_none_or(|stored| stored != id[..]) {
        tracing::warn!(
            target: crate::internal::LOG_TARGET,
            %cluster,
            "the restored backup was made under another cluster ID; this node joins only nodes that are empty or were \
             restored with it"
        );
        states.push((STATE_MOVED, [&stored[..], &id].concat().into()));
    }
}

/// Returns the ID of the store that was backed up, if the storage is restored and no node has handled that
/// yet.
pub fn source(states: &[(StateName, Bytes)]) -> Result<Option<StoreId>, StorageError> {
    let entry = states.iter().find(|(name, value)| *name == STATE_RESTORED && !value.is_empty());
    let Some((_, stored)) = entry else { return Ok(None) };
    let id = Location::from(STATE_RESTORED).verify(stored).and_then(|id| id[..].try_into().ok());
    id.map(|id| Some(StoreId::new(u128::from_le_bytes(id)))).ok_or_else(|| StorageError::Damaged {
        what: "the restored storage".to_owned(),
        reason: "the restore did not finish; restore the backup again into empty storage".to_owned(),
    })
}

/// Clears the mark. Write it in the batch that adapts the other metadata.
pub fn handled() -> Write {
    Write::State { name: STATE_RESTORED, value: Bytes::new() }
}

#[cfg(feature = "driver")]
pub fn started() -> Write {
    Write::State { name: STATE_RESTORED, value: Bytes::from_static(&[0]) }
}

#[cfg(feature = "driver")]
pub fn finished(source: StoreId, cluster: Option<ClusterId>) -> Vec<Write> {
    let state = |name, value: &[u8]| Write::State { name, value: Location::from(name).protect(value) };
    let mut batch = vec![state(STATE_RESTORED, &source.get().to_le_bytes())];
    batch.extend(cluster.map(|cluster| state(STATE_CLUSTER, &cluster.get().to_le_bytes())));
    batch
}

/// Whether a write in a backup is left from an earlier restore, or binds the data to its cluster.
#[cfg(feature = "driver")]
pub fn is_mark(write: &Write) -> bool {
    matches!(
        write,
        Write::State { name: STATE_RESTORED | STATE_CLUSTER | super::driver::cluster_name::STATE_NAME, .. }
    )
}
