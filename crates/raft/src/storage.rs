//! The storage trait, its implementations, and the log entries and snapshots that it holds.

mod claim;
mod health;
#[cfg(feature = "wal")]
mod layout;
#[cfg(feature = "wal")]
mod log;
mod memory;
mod outline;
pub(crate) mod streams;

pub use claim::StorageClaim;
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

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
#[doc(no_inline)]
pub use quorate_core::StoreId;
use quorate_core::{BootId, NodeId, Outcome};

pub use crate::entry::{ENTRY_OVERHEAD_BYTES, Entry, EntryId, EntryPayload, Index, Membership, Term};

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
/// let entry = Entry { id: EntryId { term: 1, index: 1 }, payload: EntryPayload::Command("set x".into()) };
/// storage.write(&Write { entries: vec![entry.clone()], ..Write::default() })?;
/// assert_eq!(storage.entries(1, 2, usize::MAX)?, [entry]); // Rule 3: visible before the sync.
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

    /// Like [`write`](Storage::write), but it may leave the write in a buffer until the next [`sync`](Storage::sync).
    /// Groups that share a device then need one system call for all their writes. A wrapper should forward it.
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

    /// Files for snapshots that are larger than [`snapshot_part_bytes`](crate::Config::snapshot_part_bytes). Such a
    /// snapshot's [`Write`] holds only a short marker. The default is `None`: each snapshot is then one value in
    /// memory. Called once, after `recover`.
    fn snapshot_files(&self) -> Option<Arc<dyn SnapshotFiles>> {
        None
    }

    /// Makes this handle the only user of the stored data, until the claim or the handle is dropped. `Node`, a restore
    /// and a forced recovery call it before `recover`. It must not block.
    ///
    /// The default checks nothing, which suits a storage that cannot be opened twice. A wrapper should forward it.
    ///
    /// # Errors
    ///
    /// [`StorageError::Unavailable`] if the storage is in use.
    fn claim(&mut self) -> Result<StorageClaim, StorageError> {
        Ok(StorageClaim::default())
    }

    /// A periodic check that stops an idle node, for example when its files are deleted. The default is `None`. A
    /// wrapper should forward it. Called once, after `recover`.
    fn health_check(&self) -> Option<HealthCheck> {
        None
    }

    /// The writer of the groups that share a device, where one [`sync`](Storage::sync) covers the writes of all. It calls
    /// [`stage`](Storage::stage) for each group that has writes, and then `sync` for each. The default is `None`: each
    /// group then writes on a thread of its own. A wrapper should forward it. Called once, after `recover`.
    #[cfg(feature = "driver")]
    #[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
    fn shared_writer(&self) -> Option<SharedWriter> {
        None
    }
}

/// A batch of storage changes. Its fields take effect in declaration order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Write {
    /// The ID to report in [`Input::Persisted`](crate::Input::Persisted).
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

/// A node's persistent term, vote and identity.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    /// The current term.
    pub term: Term,
    /// The candidate that this node voted for in that term.
    pub vote: Option<NodeId>,
    /// Whether the store may vote in format 1.
    pub standing: Standing,
    /// Store IDs and identity data, which a [`Storage`] must preserve exactly.
    ///
    /// Two reserved keys, which are not members, hold the owning node and its cluster instance. Format 1 also
    /// records the first store heard from each other voter, and counts answers from that store only. Format 2
    /// records the voters' stores in the log.
    pub stores: BTreeMap<NodeId, StoreId>,
}

/// Whether a store may vote in format 1.
///
/// In format 2 the configuration decides; see [`Status::voter`](crate::Status::voter).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum Standing {
    /// A non-voting member in format 1: it replicates and serves calls, but counts toward no quorum. A wiped
    /// disk that starts without a member list has this standing.
    #[doc(alias = "non-voting member")]
    #[default]
    Standby,
    /// The store was bootstrapped as an initial member.
    Voter,
}

/// A state machine's state as of an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// The last entry and the configuration that it covers.
    pub meta: SnapshotMeta,
    /// The state, in the state machine's own format.
    pub data: Bytes,
}

/// A snapshot's position in the log and its configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotMeta {
    /// The last entry it covers.
    pub last: EntryId,
    /// The configuration at that entry.
    pub membership: Membership,
}

/// The stored state that [`Storage::recover`] returns.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Recovered {
    /// The store ID, chosen at random when the storage was created.
    pub store: StoreId,
    /// The last hard state written, or the default.
    pub hard_state: HardState,
    /// The newest snapshot's metadata.
    pub snapshot: Option<SnapshotMeta>,
    /// The entry before the first retained one, or [`EntryId::ZERO`] if none was discarded.
    pub before_first: EntryId,
    /// The index of the last entry, or `before_first.index` if there is none.
    pub last: Index,
    /// The first retained index of each term, in index order.
    pub terms: Vec<TermRun>,
    /// The retained membership entries, in index order.
    pub memberships: Vec<(Index, Membership)>,
}

impl Recovered {
    /// The newest membership, or `None` for a storage without entries or snapshot.
    pub(crate) fn latest_membership(&self) -> Option<&Membership> {
        let snapshot = self.snapshot.as_ref().map(|meta| (meta.last.index, &meta.membership));
        let logged = self.memberships.last().map(|(index, membership)| (*index, membership));
        logged.into_iter().chain(snapshot).max_by_key(|(index, _)| *index).map(|(_, membership)| membership)
    }
}

/// A run of entries of one term.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct TermRun {
    /// The index of its first entry.
    pub first: Index,
    /// Their term.
    pub term: Term,
}

/// A storage failure. It stops a running node.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The stored data is corrupt, inconsistent or from a newer release. Nothing was changed. After corruption, start
    /// the node with an empty directory, not with an old copy; see
    /// [replacing a disk](crate::manual::operations#replace-a-disk).
    #[doc(alias = "corruption")]
    #[error(
        "Raft storage is damaged or unreadable by this release: {0} (if it is corrupt and a majority works, start this \
         node on an empty directory)"
    )]
    Damaged(String),
    /// This or an earlier operation failed. Unsynced writes may or may not survive. Fix the cause and restart
    /// the node.
    #[error("Raft storage failed, and unsynced writes may be lost (fix the cause and restart the node): {0}")]
    Failed(String),
    /// The storage cannot be opened: it is in use, unreadable or misconfigured. Nothing was changed.
    #[error("cannot open Raft storage: {0}")]
    Unavailable(String),
    /// The device is full, and the write may be partial. Free space and restart the node.
    #[error("Raft storage is full (free space and restart the node): {0}")]
    Full(String),
}

impl StorageError {
    /// A [`Damaged`](Self::Damaged) error for data that fails its checksum, or is truncated or missing. A node may
    /// [repair](crate::manual::repair) that. Do not use it for a newer format, a wrong path or an I/O error.
    pub fn corruption(what: impl fmt::Display) -> Self {
        Self::Damaged(format!("{CORRUPTION}{what}"))
    }

    /// Whether stored data is known to be corrupt or lost, unlike a newer format, a stray file or an I/O error.
    pub fn is_corruption(&self) -> bool {
        self.corrupt_data().is_some()
    }

    /// What is corrupt, without the advice that `Display` adds.
    pub(crate) fn corrupt_data(&self) -> Option<&str> {
        let (Self::Damaged(text) | Self::Failed(text)) = self else { return None };
        text.strip_prefix(CORRUPTION)
    }

    /// Whether the write took effect: unknown for `Failed` and `Full`, otherwise not done.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Damaged(_) | Self::Unavailable(_) => Outcome::NotDone,
            Self::Failed(_) | Self::Full(_) => Outcome::Unknown,
        }
    }
}

quorate_core::impl_has_outcome!(StorageError);

/// Marks the text of an error. Released programs match on the variants, so corruption cannot have one of its own.
const CORRUPTION: &str = "corruption: ";
