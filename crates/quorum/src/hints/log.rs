//! The storage interface of the hint queue.

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId};
use quorate_storage::StorageError;

/// Storage for hints: one consecutively numbered sequence of byte strings per target replica.
///
/// [`HintsInMemory`](crate::hints::HintsInMemory) is volatile; `HintsOnDisk` (feature `wal`) is durable.
/// Calls come from one thread at a time.
pub trait HintLog: Send + 'static {
    /// Returns all hints, in index order per replica. Called once, before any read or write.
    fn recover(&mut self) -> Result<Vec<KeptHint>, StorageError>;

    /// Appends a hint. `index` follows the replica's previous hint, or is arbitrary if it has none.
    fn append(&mut self, owner: NodeId, index: u64, hint: &Bytes) -> Result<(), StorageError>;

    /// Reads a hint that was added and not removed.
    fn read(&self, owner: NodeId, index: u64) -> Result<Option<Bytes>, StorageError>;

    /// Removes a replica's hints below `index`. If a crash undoes the removal, they are replayed again, which
    /// is safe.
    fn remove_before(&mut self, owner: NodeId, index: u64) -> Result<(), StorageError>;

    /// Writes the hints that the log has buffered, without a sync. A log that shares the node's storage can
    /// then share its sync too. The default does nothing.
    fn flush(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Makes all appended hints durable.
    fn sync(&mut self) -> Result<(), StorageError>;

    /// Records that the last sync finished, so that recovery reports damage to it instead of dropping it as a
    /// torn write. Called repeatedly while the log is idle. The default does nothing.
    fn mark(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Whether calls may block on I/O. Default: `true`.
    fn blocks(&self) -> bool {
        true
    }

    /// The cluster that the stored hints are for, or `None` if there are none or it is unknown, which is the
    /// default. A node does not start on another cluster's hints.
    fn cluster(&self) -> Result<Option<ClusterId>, StorageError> {
        Ok(None)
    }

    /// Durably records the value for [`cluster`](Self::cluster). Both are called before
    /// [`recover`](Self::recover).
    fn set_cluster(&mut self, _cluster: ClusterId) -> Result<(), StorageError> {
        Ok(())
    }
}

/// A hint recovered from a [`HintLog`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptHint {
    /// The target replica.
    pub owner: NodeId,
    /// The index in the replica's sequence.
    pub index: u64,
    /// The encoded hint.
    pub bytes: Bytes,
}
