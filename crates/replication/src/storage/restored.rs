//! The metadata entry that marks storage as restored from a backup.
//!
//! It is one byte during the restore, then the original store ID with a checksum, and empty once a node has handled it.

use bytes::Bytes;
use quorate_core::StoreId;

use super::checksum::Location;
use crate::{StateName, StorageError, Write};

pub(crate) const STATE_RESTORED: StateName = StateName(0xff01);

/// Returns the ID of the store that was backed up, if the storage is restored and no node has handled that yet.
pub(crate) fn source(states: &[(StateName, Bytes)]) -> Result<Option<StoreId>, StorageError> {
    let entry = states.iter().find(|(name, value)| *name == STATE_RESTORED && !value.is_empty());
    let Some((_, stored)) = entry else { return Ok(None) };
    let id = Location::from(STATE_RESTORED).verify(stored).and_then(|id| id[..].try_into().ok());
    id.map(|id| Some(StoreId::new(u128::from_le_bytes(id)))).ok_or_else(|| StorageError::Damaged {
        what: "the restored storage".to_owned(),
        reason: "the restore did not finish; restore the backup again into empty storage".to_owned(),
    })
}

/// Clears the mark. Write it in the batch that adapts the other metadata.
pub(crate) fn handled() -> Write {
    Write::State { name: STATE_RESTORED, value: Bytes::new() }
}

#[cfg(feature = "driver")]
pub(crate) fn started() -> Write {
    Write::State { name: STATE_RESTORED, value: Bytes::from_static(&[0]) }
}

#[cfg(feature = "driver")]
pub(crate) fn finished(source: StoreId) -> Write {
    let value = Location::from(STATE_RESTORED).protect(&source.get().to_le_bytes());
    Write::State { name: STATE_RESTORED, value }
}
