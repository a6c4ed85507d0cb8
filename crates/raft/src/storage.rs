//! The storage trait, its implementations, and the log entries and snapshots that it holds.

mod claim;
mod health;
#[cfg(feature = "driver")]
pub(crate) mod import;
#[cfg(feature = "wal")]
mod layout;
#[cfg(feature = "wal")]
mod log;
mod memory;
mod outline;
pub(crate) mod streams;

pub use claim::StorageClaim;
pub(crate) use health::Damage;
pub use health::HealthCheck;
#[cfg(feature = "driver")]
pub(crate) use health::{Listener, Maintenance, TICK};
#[cfg(feature = "wal")]
#[cfg_attr(docsrs, doc(cfg(feature = "wal")))]
pub use log::Log;
pub use memory::Memory;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use quorate_driver::SharedWriter;
#[cfg(feature = "wal")]
#[cfg_attr(docsrs, doc(cfg(feature = "wal")))]
#[doc(no_inline)]
pub use quorate_wal::Config as LogConfig;
pub use streams::SnapshotFiles;

use std::sync::Arc;

use quorate_core::BootId;
#[doc(no_inline)]
pub use quorate_core::StoreId;

pub use crate::types::entry::{ENTRY_OVERHEAD_BYTES, Entry, EntryId, EntryPayload, Index, Membership, Term};
pub use crate::types::storage_error::StorageError;
pub use crate::types::stored::{HardState, Recovered, Snapshot, SnapshotMeta, Standing, TermRun};

/// Durable storage for a node's log, hard state and snapshot.
///
/// Calls may block; `Node` makes them on Tokio's blocking pool. An implementation must follow five rules.
/// Test it with [`conformance`](crate::conformance).
///
/// 1. **Order.** Writes take effect in call order, and the fields of a [`Write`] in declaration order.
/// 2. **Prefix durability.** After [`sync`](Storage::sync) returns, all earlier writes survive a crash. A
///    crash may lose a suffix of the unsynced writes, and may tear the last surviving one between two fields
///    or two entries. If a snapshot survives without its `restart_after`, recovery completes the reset.
///    [`recover`](Storage::recover) must make what it returns durable, since the node may acknowledge it.
/// 3. **Read your writes.** [`entries`](Storage::entries) sees unsynced writes.
/// 4. **Failure is final.** After an error from `write` or `sync`, the storage refuses further calls. Do not
///    retry a failed fsync: the kernel may have dropped the dirty pages.
/// 5. **Report corruption.** Damaged data must produce an error, not a shorter log.
///
/// Preserve the values of [`Membership::voters`] and all of [`HardState::stores`] exactly. They hold the
/// configuration and the node's identity in binary form.
///
/// ```
/// use quorate_raft::storage::{Entry, EntryId, EntryPayload, Memory, Storage, Write};
///
/// let mut storage = Memory::new(1);
/// assert_eq!(storage.recover()?.last, 0);
///
/// let entry = Entry {
///     id: EntryId { term: 1, index: 1 },
///     payload: EntryPayload::Command("set x".into()),
/// };
/// storage.write(&Write { entries: vec![entry.clone()], ..Write::default() })?;
/// // Rule 3: visible before the sync.
/// assert_eq!(storage.entries(1, 2, usize::MAX)?, [entry]);
///
/// storage.sync()?;
/// assert_eq!(storage.crash().recover()?.last, 1); // Rule 2: durable after it.
/// # Ok::<(), quorate_raft::storage::StorageError>(())
/// ```
#[doc(alias("log store", "RaftLogStorage"))]
pub trait Storage: Send + 'static {
    /// Returns the stored state, after making it durable. Called once, before any read or write.
    fn recover(&mut self) -> Result<Recovered, StorageError>;

    /// Applies a write, which is visible at once and durable after the next [`sync`](Storage::sync).
    ///
    /// It must fail if an entry does not follow the last one, or if it truncates discarded entries.
    fn write(&mut self, write: &Write) -> Result<(), StorageError>;

    /// Like [`write`](Storage::write), but it may leave the write in a buffer until the next
    /// [`sync`](Storage::sync). Groups that share a device then need one system call for all their writes. A
    /// wrapper should forward it.
    fn stage(&mut self, write: &Write) -> Result<(), StorageError> {
        self.write(write)
    }

    /// Makes every write so far durable.
    fn sync(&mut self) -> Result<(), StorageError>;

    /// Reads the entries in `from..to` whose total [`cost`](Entry::cost) fits in `max_bytes`, but at least
    /// one. Returns none if the range is empty or `from` is not in the log.
    fn entries(&mut self, from: Index, to: Index, max_bytes: usize) -> Result<Vec<Entry>, StorageError>;

    /// Returns the newest snapshot. Cache it if possible, because a transfer calls this once per chunk.
    fn snapshot(&mut self) -> Result<Option<Snapshot>, StorageError>;

    /// Whether calls can block on I/O. If not, the driver makes them inline, which saves two thread switches
    /// per write. Called once.
    fn blocks(&self) -> bool {
        true
    }

    /// The largest entry payload, in bytes. `Node` refuses larger commands. Called once.
    ///
    /// Use the same limit on all nodes of a group: a node stops at an entry that it cannot store.
    fn entry_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Files for snapshots that are larger than [`snapshot_part_bytes`](crate::Config::snapshot_part_bytes).
    /// Such a snapshot's [`Write`] holds only a short marker. The default is `None`: each snapshot is then
    /// one value in memory. Called once, after `recover`.
    fn snapshot_files(&self) -> Option<Arc<dyn SnapshotFiles>> {
        None
    }

    /// Makes this handle the only user of the stored data, until the claim or the handle is dropped. `Node`,
    /// a restore and a forced recovery call it before `recover`. It must not block.
    ///
    /// The default checks nothing, which suits a storage that cannot be opened twice. A wrapper should
    /// forward it.
    ///
    /// # Errors
    ///
    /// [`StorageError::Unavailable`] if the storage is in use.
    fn claim(&mut self) -> Result<StorageClaim, StorageError> {
        Ok(StorageClaim::default())
    }

    /// A periodic check that stops an idle node, for example when its files are deleted. The default is
    /// `None`. A wrapper should forward it. Called once, after `recover`.
    fn health_check(&self) -> Option<HealthCheck> {
        None
    }

    /// The writer of the groups that share a device, where one [`sync`](Storage::sync) covers the writes of
    /// all. It calls [`stage`](Storage::stage) for each group that has writes, and then `sync` for each. The
    /// default is `None`: each group then writes on a thread of its own. A wrapper should forward it. Called
    /// once, after `recover`.
    #[cfg(feature = "driver")]
    #[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
    fn shared_writer(&self) -> Option<SharedWriter> {
        None
    }
}

/// A batch of storage changes. Its fields take effect in declaration order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Write {
    /// The ID to report in [`Input::Persisted`](crate::engine::Input::Persisted).
    pub id: WriteId,
    /// The hard state, written atomically. It comes first, so that no entry is durable before its term.
    pub hard_state: Option<HardState>,
    /// A snapshot that replaces the previous one. It must become durable before the following fields do.
    pub snapshot: Option<Snapshot>,
    /// Drop the whole log; the next entry follows this one.
    pub restart_after: Option<EntryId>,
    /// Drop the entries before this index: a snapshot covers them.
    pub discard_before: Option<Index>,
    /// Drop this entry and all after it: they conflict with the leader's.
    pub truncate_from: Option<Index>,
    /// Append these, without a gap after the last.
    pub entries: Vec<Entry>,
}

/// Identifies a [`Write`]. Within a process incarnation, completing a write also completes earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct WriteId {
    /// The process incarnation. The engine ignores completions from another one.
    pub boot: BootId,
    /// The number of log truncations and resets in this incarnation. It distinguishes truncated entries from
    /// their replacements.
    pub truncation: u64,
    /// The sequence number, from one.
    pub sequence: u64,
}
