//! A storage in memory. It keeps an undo record for each unsynced write, so that a test can simulate a crash.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::StoreId;

use super::claim::{Owner, Token};
use super::outline::Outline;
use super::{HardState, Recovered, Snapshot, Storage, StorageClaim, StorageError, Write};
use crate::types::entry::{Entry, EntryId, Index};

/// In-memory [`Storage`], for tests and for groups that need no durability.
///
/// Clones share the data, and only one node can run on them at a time. [`crash`](Memory::crash) simulates a
/// power failure. Calls do no I/O, so the driver makes them inline.
///
/// ```
/// use quorate_raft::storage::{Memory, Storage, Write};
/// let mut storage = Memory::new(7);
/// storage.write(&Write { entries: vec![], ..Write::default() })?;
/// storage.sync()?;
/// let mut survivor = storage.crash();
/// assert_eq!(survivor.recover()?.last, 0);
/// assert!(storage.sync().is_err());
/// # Ok::<(), quorate_raft::storage::StorageError>(())
/// ```
#[doc(alias = "MemStorage")]
#[derive(Clone)]
pub struct Memory {
    shared: Arc<Mutex<Shared>>,
    /// The number of crashes before this handle was made. A later crash makes the handle fail.
    epoch: u64,
    token: Token,
}

struct Shared {
    epoch: u64,
    owner: Owner,
    store: StoreId,
    current: State,
    /// How to take back each unsynced write, oldest first.
    unsynced: Vec<Undo>,
    failure: Option<StorageError>,
    syncs: u64,
}

#[derive(Clone, Default)]
struct State {
    hard_state: HardState,
    snapshot: Option<Snapshot>,
    before_first: EntryId,
    entries: VecDeque<Entry>,
}

/// What a write replaced or removed.
#[derive(Default)]
struct Undo {
    hard_state: Option<HardState>,
    snapshot: Option<Option<Snapshot>>,
    before_first: EntryId,
    discarded: Vec<Entry>,
    truncated: Vec<Entry>,
    appended: usize,
}

impl Memory {
    /// Creates an empty storage. Use a different store ID for each node and for each replacement disk.
    pub fn new(store: impl Into<StoreId>) -> Self {
        let shared = Shared {
            epoch: 0,
            owner: Owner::default(),
            store: store.into(),
            current: State::default(),
            unsynced: Vec::new(),
            failure: None,
            syncs: 0,
        };
        Self { shared: Arc::new(Mutex::new(shared)), epoch: 0, token: None }
    }

    /// Drops all unsynced writes, and returns a handle for the restart. Storage calls on older handles fail.
    pub fn crash(&self) -> Self {
        self.crash_keeping(0)
    }

    /// Like [`crash`](Memory::crash), but the first `writes` unsynced writes survive.
    pub fn crash_keeping(&self, writes: usize) -> Self {
        let mut shared = self.lock();
        for undo in std::mem::take(&mut shared.unsynced).into_iter().skip(writes).rev() {
            shared.current.undo(undo);
        }
        shared.failure = None;
        shared.owner = Owner::default();
        shared.epoch += 1;
        Self { shared: Arc::clone(&self.shared), epoch: shared.epoch, token: None }
    }

    /// Returns an independent, fully synced copy with the same store ID.
    pub fn fork(&self) -> Self {
        let shared = self.lock();
        let copy = Self::new(shared.store);
        copy.lock().current = shared.current.clone();
        copy
    }

    /// Makes reads, writes and syncs fail with `error` until the next [`crash`](Memory::crash).
    pub fn fail(&self, error: StorageError) {
        self.lock().failure = Some(error);
    }

    /// The number of completed syncs.
    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// The number of unsynced writes.
    pub fn unsynced(&self) -> usize {
        self.lock().unsynced.len()
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn usable(&self) -> Result<MutexGuard<'_, Shared>, StorageError> {
        let shared = self.lock();
        if shared.epoch != self.epoch {
            return Err(StorageError::Failed("the process that held this storage has crashed".to_owned()));
        }
        // Other clones may inspect the storage of a running node.
        if self.token.is_some() {
            shared.owner.admit(&self.token)?;
        }
        match &shared.failure {
            Some(failure) => Err(failure.clone()),
            None => Ok(shared),
        }
    }
}

impl Storage for Memory {
    fn recover(&mut self) -> Result<Recovered, StorageError> {
        let mut shared = self.usable()?;
        // Rule 2: recovered state must be durable.
        shared.unsynced.clear();
        let state = &shared.current;
        let mut outline = Outline::new(state.before_first);
        for entry in &state.entries {
            outline.append(entry);
        }
        let meta = state.snapshot.as_ref().map(|snapshot| snapshot.meta.clone());
        Ok(outline.recovered(shared.store, state.hard_state.clone(), meta))
    }

    fn write(&mut self, write: &Write) -> Result<(), StorageError> {
        let mut shared = self.usable()?;
        let mut undo = Undo::default();
        if let Err(reason) = shared.current.apply_write(write, &mut undo) {
            shared.current.undo(undo);
            let error = StorageError::Failed(reason);
            shared.failure = Some(error.clone());
            return Err(error);
        }
        shared.unsynced.push(undo);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        let mut shared = self.usable()?;
        shared.unsynced.clear();
        shared.syncs += 1;
        Ok(())
    }

    fn entries(&mut self, from: Index, to: Index, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        let shared = self.usable()?;
        let state = &shared.current;
        let Some(skip) = from.checked_sub(state.before_first.index + 1) else { return Ok(Vec::new()) };
        let mut bytes = 0usize;
        let entries = state.entries.iter().skip(skip as usize).take(to.saturating_sub(from) as usize);
        let fitting = entries.take_while(|entry| {
            let first = bytes == 0;
            bytes = bytes.saturating_add(entry.cost());
            first || bytes <= max_bytes
        });
        Ok(fitting.cloned().collect())
    }

    fn snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        Ok(self.usable()?.current.snapshot.clone())
    }

    fn blocks(&self) -> bool {
        false
    }

    fn claim(&mut self) -> Result<StorageClaim, StorageError> {
        let mut token = None;
        let claim = self.usable()?.owner.claim(&mut token)?;
        self.token = token;
        Ok(claim)
    }
}

impl State {
    fn apply_write(&mut self, write: &Write, undo: &mut Undo) -> Result<(), String> {
        undo.before_first = self.before_first;
        if let Some(hard_state) = &write.hard_state {
            undo.hard_state = Some(std::mem::replace(&mut self.hard_state, hard_state.clone()));
        }
        if let Some(snapshot) = &write.snapshot {
            undo.snapshot = Some(self.snapshot.replace(snapshot.clone()));
        }
        if let Some(after) = write.restart_after {
            undo.discarded = std::mem::take(&mut self.entries).into();
            self.before_first = after;
        } else if let Some(first) = write.discard_before {
            let count = self.entries.partition_point(|entry| entry.id.index < first);
            undo.discarded = self.entries.drain(..count).collect();
            self.before_first = undo.discarded.last().map_or(self.before_first, |entry| entry.id);
        }
        if let Some(from) = write.truncate_from {
            if from <= self.before_first.index {
                return Err(format!(
                    "cannot truncate from entry {from}: entries up to {} are discarded",
                    self.before_first.index
                ));
            }
            let kept = self.entries.partition_point(|entry| entry.id.index < from);
            undo.truncated = self.entries.drain(kept..).collect();
        }
        let mut last = self.entries.back().map_or(self.before_first, |last| last.id);
        for entry in &write.entries {
            if entry.id.index != last.index + 1 || entry.id.term < last.term {
                return Err(format!("entry {} does not follow {last}", entry.id));
            }
            last = entry.id;
        }
        self.entries.extend(write.entries.iter().cloned());
        undo.appended = write.entries.len();
        Ok(())
    }

    fn undo(&mut self, undo: Undo) {
        self.entries.truncate(self.entries.len() - undo.appended);
        self.entries.extend(undo.truncated);
        for entry in undo.discarded.into_iter().rev() {
            self.entries.push_front(entry);
        }
        self.before_first = undo.before_first;
        if let Some(snapshot) = undo.snapshot {
            self.snapshot = snapshot;
        }
        if let Some(hard_state) = undo.hard_state {
            self.hard_state = hard_state;
        }
    }
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shared = self.lock();
        f.debug_struct("Memory")
            .field("store", &shared.store)
            .field("before_first", &shared.current.before_first)
            .field("entries", &shared.current.entries.len())
            .field("unsynced", &shared.unsynced.len())
            .finish_non_exhaustive()
    }
}
