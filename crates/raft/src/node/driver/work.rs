//! The calls that wait in the driver, and the limits on them.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_core::Time;
use tokio::sync::oneshot;

use super::seed::SeedRequest;
use crate::engine::{
    AdminRequest, Answer, ApplyError, Committed, EncodedCommand, History, Input, Priority, ReadLevel, Slot,
    SnapshotReader, SnapshotView,
};
use crate::node::stop::StopReason;
use crate::types::config::Config;
use crate::types::error::{AdminError, ProposeError, ReadError};
use crate::types::identity::Instance;
use crate::types::membership::Members;
use crate::types::state_machine::QueryContext;

pub(crate) type Pending = oneshot::Receiver<Answer<Slot>>;

/// A proposal's reply channel. Dropping it tells the caller that the node has stopped.
pub(crate) struct Reply {
    sender: oneshot::Sender<Answer<Slot>>,
    /// `None` for a proposal that has no response, and once the state machine has taken the slot.
    pub(super) slot: Option<Slot>,
    /// Set when the engine's task takes the proposal.
    pub(super) deadline: Time,
    bytes: usize,
}

impl Reply {
    /// Sends the result, if the caller is still waiting. The proposal must have been
    /// [released](Quota::release).
    pub(super) fn send(self, result: Answer<Slot>) {
        let _ = self.sender.send(result);
    }
}

/// Limits the number and size of pending proposals. Its counts are not lowered once the node is stopping.
///
/// Callers and the node share it, so a whole batch is released at once.
#[derive(Debug)]
pub(crate) struct Quota {
    // Relaxed: the counts protect no other memory.
    count: AtomicUsize,
    bytes: AtomicUsize,
    count_max: usize,
    bytes_max: usize,
}

impl Quota {
    pub(super) fn new(config: &Config) -> Self {
        let count_max = config.proposals_max;
        let bytes_max = config.uncommitted_bytes_max;
        Self { count: 0.into(), bytes: 0.into(), count_max, bytes_max }
    }

    /// Counts a proposal, or names the limit that it exceeds. Any size fits if no other bytes are pending.
    pub(crate) fn admit(
        &self,
        bytes: usize,
        priority: Priority,
        slot: Option<Slot>,
    ) -> Result<(Reply, Pending), &'static str> {
        let used = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        let is_too_large = used > 0 && used.saturating_add(bytes) > priority.limit(self.bytes_max);
        if is_too_large || count >= priority.limit(self.count_max) {
            self.subtract(1, bytes);
            return Err(if is_too_large { "uncommitted_bytes_max" } else { "proposals_max" });
        }
        let (sender, answer) = oneshot::channel();
        Ok((Reply { sender, slot, deadline: Time::ZERO, bytes }, answer))
    }

    pub(super) fn release<'a>(&self, replies: impl IntoIterator<Item = &'a Reply>) {
        let mut count = 0;
        let mut bytes = 0;
        for reply in replies {
            count += 1;
            bytes += reply.bytes;
        }
        self.subtract(count, bytes);
    }

    pub(super) fn fail(&self, reply: Reply, error: ProposeError) {
        self.release([&reply]);
        reply.send(Err(error));
    }

    pub(crate) fn subtract(&self, count: usize, bytes: usize) {
        if count > 0 {
            self.count.fetch_sub(count, Ordering::Relaxed);
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }
}

/// A pending read, called with the state machine and its time, or with an error.
pub(crate) type ReadJob = Box<dyn FnOnce(Result<(&dyn Any, QueryContext), ReadError>) + Send>;

/// An application request to the engine's task.
pub(crate) enum Request {
    Propose(EncodedCommand, Reply),
    ProposeBatch(Vec<(EncodedCommand, Reply)>),
    /// A read that the engine releases.
    Read(ReadLevel, ReadJob),
    /// A possibly stale read.
    Local(ReadJob),
    /// A local read that a dispute does not refuse.
    Inspect(ReadJob),
    Admin(AdminRequest, AdminReply),
    LocalMembers(oneshot::Sender<Members>),
    /// Also whether this process has formed the cluster.
    #[cfg(feature = "typed")]
    Lineage(oneshot::Sender<(Vec<Instance>, bool)>),
    #[cfg(feature = "typed")]
    Sizes(oneshot::Sender<crate::engine::sizes::Sizes>),
    /// The term of the last stamped entry that was applied.
    #[cfg(feature = "typed")]
    StampedTerm(oneshot::Sender<crate::types::entry::Term>),
    Backup(ViewUse, BackupJob),
    Seed(SeedRequest),
}

/// What a [`BackupJob`] does with its view.
#[derive(Clone, Copy)]
pub(crate) enum ViewUse {
    /// It reads the whole state at its own pace, into memory or to verify it.
    Read,
    /// It writes to a file or a client, which may be slow.
    Stream(History),
}

/// Writes a backup and answers its caller. It gets the cluster's lineage, and a view or the reason why there
/// is none.
pub(crate) type BackupJob = Box<dyn FnOnce(Vec<Instance>, Result<SnapshotView, StopReason>) + Send>;

pub(crate) type AdminReply = oneshot::Sender<Result<Members, AdminError>>;

/// For each command of a batch, the caller that waits on this node. Empty if there is none.
pub(crate) type Replies = Vec<Option<Reply>>;

/// Work for the state machine's task.
pub(crate) enum Job {
    Apply(Vec<Committed>, Replies),
    /// A read and its deadline.
    Read(ReadJob, Time),
    TakeSnapshot,
    /// Makes an on-disk state machine's commits durable, so that the log can be compacted.
    Sync,
    /// A flush has finished, and this tells the engine.
    Flushed(Box<Input>),
    /// Hashes the state, for the comparison of the replicas.
    Digest,
    Backup(Vec<Instance>, ViewUse, BackupJob),
    /// Replaces the state with the snapshot that the storage's thread is opening.
    Restore(oneshot::Receiver<Result<SnapshotReader, ApplyError>>),
    /// Verifies the next part of an on-disk state machine.
    Scrub,
    /// Backs up a state that a majority contradicts. It has the cluster's lineage.
    BackUpContradicted(Vec<Instance>),
    /// Backs up a state that an operator has decided against. It has the cluster's lineage.
    BackUpOverruled(Vec<Instance>),
    /// Has the file of idle sessions written again, because it may be corrupt.
    RewriteSessions,
    /// Empties the change feed of a quarantined node.
    DropEvents,
    TryMigration,
    #[cfg(feature = "typed")]
    StampedTerm(oneshot::Sender<crate::types::entry::Term>),
}

/// Limits the number of pending reads. It is a counting semaphore that never waits.
#[derive(Debug)]
pub(crate) struct ReadLimit {
    used: Arc<AtomicUsize>,
    max: usize,
}

/// A share of a [`ReadLimit`], given back on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    used: Arc<AtomicUsize>,
}

impl ReadLimit {
    pub(crate) fn new(max: usize) -> Self {
        Self { used: Arc::new(AtomicUsize::new(0)), max }
    }

    pub(crate) fn acquire(&self) -> Option<Permit> {
        // Relaxed: the count protects no other memory.
        let before = self.used.fetch_add(1, Ordering::Relaxed);
        let permit = Permit { used: Arc::clone(&self.used) };
        (before == 0 || before < self.max).then_some(permit)
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.used.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A slab of pending calls. An ID combines a slot and its generation.
pub(crate) struct Waiting<T> {
    slots: Vec<WaitingSlot<T>>,
    free: Vec<u32>,
}

struct WaitingSlot<T> {
    /// Counts the slot's uses, so that a late answer to an earlier call does not reach the current one.
    generation: u32,
    waiter: Option<T>,
}

impl<T> Waiting<T> {
    pub(crate) fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new() }
    }

    /// Stores a call and returns its ID.
    pub(crate) fn insert(&mut self, waiter: T) -> u64 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(WaitingSlot { generation: 0, waiter: None });
            (self.slots.len() - 1) as u32
        });
        let entry = &mut self.slots[slot as usize];
        debug_assert!(entry.waiter.is_none(), "a free slot holds no call");
        entry.generation = entry.generation.wrapping_add(1);
        entry.waiter = Some(waiter);
        u64::from(entry.generation) << 32 | u64::from(slot)
    }

    /// Call it only while the engine holds no ID, because IDs start again.
    pub(crate) fn free_if_empty(&mut self) {
        if self.free.len() == self.slots.len() {
            *self = Self::new();
        }
    }

    pub(crate) fn remove_all(&mut self) -> Vec<T> {
        self.free = (0..self.slots.len() as u32).collect();
        self.slots.iter_mut().filter_map(|entry| entry.waiter.take()).collect()
    }

    /// Removes a call. Returns `None` for a stale ID.
    pub(crate) fn remove(&mut self, id: u64) -> Option<T> {
        let slot = id as u32;
        let entry = self.slots.get_mut(slot as usize)?;
        if u64::from(entry.generation) != id >> 32 {
            return None;
        }
        let waiter = entry.waiter.take()?;
        self.free.push(slot);
        Some(waiter)
    }
}
