#[cfg(any(feature = "driver", feature = "redb"))]
#[cfg_attr(not(feature = "driver"), expect(unreachable_pub, reason = "only `backup` exports it"))]
pub(crate) mod file;
mod memory;
#[cfg(feature = "redb")]
mod redb;
#[cfg(feature = "testing")]
mod simulated;
mod tenant;

use bytes::Bytes;
use quorate_core::{Outcome, StoreId};
use thiserror::Error;

use crate::internal::retired;
use crate::{Key, KeyspaceId};

#[cfg(feature = "redb")]
pub use self::redb::{Redb, RedbOptions};
pub use memory::MemoryStorage;
#[cfg(feature = "testing")]
pub use simulated::SimulatedStorage;
pub use tenant::Tenant;

/// A node's storage engine: an ordered key-value store with atomic batches.
///
/// Records are opaque bytes. Calls come from one thread at a time. Test an implementation with
/// [`conformance`](crate::conformance). The contract:
///
/// 1. [`write`](Self::write) applies a batch atomically and in order, and reads see it immediately.
/// 2. When [`sync`](Self::sync) returns, all earlier writes are durable. They need not be before.
/// 3. A crash leaves all synced batches and a prefix of the later ones, each complete.
/// 4. [`scan`](Self::scan) returns keys in byte order and skips none that existed throughout the scan.
/// 5. The [`StoreId`] is generated randomly at creation and survives restarts. Wiped storage
///    gets a new one.
/// 6. A failed `write` changes nothing or reports an unknown outcome. After a failed `sync`, later calls
///    fail.
pub trait Storage: Send + 'static {
    /// Returns the store ID and all metadata entries. Acknowledgements and versions are bound to the ID.
    ///
    /// There are at most twenty entries. They usually total a few KiB, but one can reach 2 MiB.
    fn recover(&self) -> Result<Recovered, StorageError>;

    /// Returns the record of a key, if any.
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError>;

    /// Returns records in key order, starting at `from` inclusive, up to `bytes_max` bytes. The first record
    /// is returned even if it is larger.
    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError>;

    /// Applies a batch atomically. It is durable after the next [`sync`](Self::sync).
    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError>;

    /// Makes all earlier writes durable.
    fn sync(&mut self) -> Result<(), StorageError>;

    /// Whether calls may block on I/O, so that the driver must run them off the async threads. Default:
    /// `true`.
    fn blocks(&self) -> bool {
        true
    }

    /// Checks that the storage is still usable, for example that its file was not deleted. A node calls it
    /// every two seconds, and stops on an error. It may also do a bounded step of maintenance. The default
    /// does nothing. A wrapper should forward it.
    fn check_health(&self) -> Result<(), StorageError> {
        Ok(())
    }
}

/// The stored state from which a node starts.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The store ID.
    pub store: StoreId,
    /// All metadata entries, in any order.
    pub states: Vec<(StateName, Bytes)>,
}

impl Recovered {
    /// Lets a leaderless node start without a keyspace that its storage holds records of.
    ///
    /// The records stay in the storage and are no longer replicated. Do not use the ID again.
    pub fn retire_keyspace(&mut self, keyspace: KeyspaceId) {
        self.states.push(retired::entry(keyspace));
    }
}

/// One change in a storage batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Write {
    /// Sets the record of a key, or removes it.
    Record {
        /// The key.
        key: Key,
        /// Its record; `None` removes it.
        record: Option<Bytes>,
    },
    /// Sets a metadata entry.
    State {
        /// The entry's name.
        name: StateName,
        /// Its contents.
        value: Bytes,
    },
}

/// The name of a metadata entry, which is stored separately from the records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StateName(pub u16);

/// One page of a scan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Scanned {
    /// Keys and their records, in order.
    pub records: Vec<(Bytes, Bytes)>,
    /// Whether this page reaches the end of the keyspace.
    pub ended: bool,
}

/// Why a storage call failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The storage is out of space.
    #[error("the storage is full and the write failed; free some space")]
    Full,
    /// Stored data is corrupt.
    #[doc(alias = "corruption")]
    #[error("{what} is corrupt: {reason}")]
    Damaged {
        /// The corrupt item.
        what: String,
        /// The check that failed.
        reason: String,
    },
    /// The storage belongs to another replication style, whose data would be destroyed. Give each node its
    /// own storage.
    #[error("the storage holds the data of {0} and was not changed; give each node its own storage")]
    Taken(Tenant),
    /// The storage failed.
    #[error("the storage failed while {doing} (outcome: {outcome}): {reason}")]
    Failed {
        /// The activity that failed, such as `"writing"`.
        doing: &'static str,
        /// The underlying error message.
        reason: String,
        /// Whether a write took effect.
        outcome: Outcome,
    },
}

impl StorageError {
    /// Whether the failed write may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Full | Self::Damaged { .. } | Self::Taken(_) => Outcome::NotDone,
            Self::Failed { outcome, .. } => *outcome,
        }
    }
}
