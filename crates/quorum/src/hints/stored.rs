//! The hints of each target as one numbered sequence, in a keyspace that the application does not use.
//!
//! The key is the target's node ID and the hint's index, both big-endian.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::internal::checksum::Location;
use quorate_storage::{Key, KeyspaceId, Storage, StorageError, Write};

/// The key of an empty entry in the spare keyspace. It keeps the hints there after the application has retired
/// the usual one, whose records stay in the storage.
pub(super) const MARKER: &[u8] = b"moved";

pub(super) struct StoredHints {
    keyspace: KeyspaceId,
    /// The first index and the end of each target's hints.
    indexes: BTreeMap<NodeId, (u64, u64)>,
    /// The hints since the last flush, by target and index. They share one write, which is a transaction in a
    /// database.
    unwritten: BTreeMap<(NodeId, u64), Bytes>,
}

/// A target, the index in its sequence, and the encoded hint.
pub(super) type Entry = (NodeId, u64, Bytes);

impl StoredHints {
    /// Also returns all hints, in the order of their targets and indexes.
    pub(super) fn open(
        storage: &mut dyn Storage,
        keyspace: KeyspaceId,
    ) -> Result<(Self, Vec<Entry>), StorageError> {
        let mut this = Self { keyspace, indexes: BTreeMap::new(), unwritten: BTreeMap::new() };
        let mut hints = Vec::new();
        for (name, stored) in storage.scan(keyspace, &[], usize::MAX)?.records {
            if name == MARKER {
                continue;
            }
            let key = Key::new(keyspace, name);
            let Some((bytes, name)) = verify(&key, &stored).zip(key.bytes[..].try_into().ok()) else {
                storage.write(&[Write::Record { key, record: None }])?;
                continue;
            };
            let name = u128::from_be_bytes(name);
            let owner = NodeId::new((name >> 64) as u64);
            let index = name as u64;
            // Indexes must be consecutive, so a corrupt hint leaves an empty one.
            let missing = this.end(owner).unwrap_or(index)..index;
            hints.extend(missing.map(|index| (owner, index, Bytes::new())));
            hints.push((owner, index, bytes));
            this.note(owner, index);
        }
        Ok((this, hints))
    }

    /// The index after a target's last hint, if it has any.
    pub(super) fn end(&self, owner: NodeId) -> Option<u64> {
        self.indexes.get(&owner).map(|(_, end)| *end)
    }

    fn note(&mut self, owner: NodeId, index: u64) {
        self.indexes.entry(owner).or_insert((index, index)).1 = index + 1;
    }

    /// Buffers a hint. `index` follows the target's last hint, or is arbitrary if it has none.
    pub(super) fn append(&mut self, owner: NodeId, index: u64, hint: Bytes) {
        self.unwritten.insert((owner, index), hint);
        self.note(owner, index);
    }

    pub(super) fn read(
        &self,
        storage: &dyn Storage,
        owner: NodeId,
        index: u64,
    ) -> Result<Option<Bytes>, StorageError> {
        if let Some(hint) = self.unwritten.get(&(owner, index)) {
            return Ok(Some(hint.clone()));
        }
        let key = key(self.keyspace, owner, index);
        Ok(storage.get(&key)?.and_then(|stored| verify(&key, &stored)))
    }

    /// Removes a target's hints below `index`. If a crash undoes the removal, they are replayed again, which is
    /// safe.
    pub(super) fn remove_before(
        &mut self,
        storage: &mut dyn Storage,
        owner: NodeId,
        index: u64,
    ) -> Result<(), StorageError> {
        let Some((first, end)) = self.indexes.remove(&owner) else { return Ok(()) };
        if index < end {
            self.indexes.insert(owner, (index.max(first), end));
        }
        self.unwritten.retain(|(target, at), _| *target != owner || *at >= index);
        let removal = |index| Write::Record { key: key(self.keyspace, owner, index), record: None };
        storage.write(&(first..index.min(end)).map(removal).collect::<Vec<_>>())
    }

    /// Writes the buffered hints, without a sync.
    pub(super) fn flush(&mut self, storage: &mut dyn Storage) -> Result<(), StorageError> {
        if self.unwritten.is_empty() {
            return Ok(());
        }
        let batch = self
            .unwritten
            .iter()
            .map(|((owner, index), hint)| protected(key(self.keyspace, *owner, *index), hint));
        // After a failure they stay buffered, because a full disk may have room again.
        storage.write(&Vec::from_iter(batch))?;
        self.unwritten.clear();
        Ok(())
    }
}

pub(super) fn protected(key: Key, value: &[u8]) -> Write {
    Write::Record { record: Some(Location::from(&key).protect(value)), key }
}

fn key(keyspace: KeyspaceId, owner: NodeId, index: u64) -> Key {
    Key::new(keyspace, [owner.get().to_be_bytes(), index.to_be_bytes()].concat())
}

#[cfg_attr(not(feature = "driver"), allow(clippy::let_and_return, reason = "only a driver logs"))]
fn verify(key: &Key, stored: &Bytes) -> Option<Bytes> {
    let hint = Location::from(key).verify(stored);
    #[cfg(feature = "driver")]
    if hint.is_none() {
        tracing::error!(target: quorate_storage::internal::LOG_TARGET, "a stored hint is corrupt and was dropped; check the disk");
    }
    hint
}
