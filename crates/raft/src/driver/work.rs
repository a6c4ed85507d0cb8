use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_core::Time;
use tokio::sync::oneshot;

use super::StopReason;
use crate::engine::io::Committed;
use crate::engine::{AdminRequest, Answer, EncodedCommand, ReadLevel, SnapshotReader, SnapshotView};
use crate::error::{AdminError, ReadError};
use crate::identity::Instance;
use crate::membership::Members;
use crate::state_machine::StateMachine;

/// A proposal's reply channel. Dropping it tells the caller that the node has stopped.
pub(crate) struct Reply<T> {
    sender: oneshot::Sender<Answer<T>>,
    /// Set when the engine's task takes the proposal.
    pub(super) deadline: Time,
    _permit: Permit,
}

impl<T> Reply<T> {
    pub(crate) fn new(sender: oneshot::Sender<Answer<T>>, permit: Permit) -> Self {
        Self { sender, deadline: Time::ZERO, _permit: permit }
    }

    /// Sends the result, if the caller is still waiting.
    pub(crate) fn send(self, result: Answer<T>) {
        let _ = self.sender.send(result);
    }
}

/// A pending read, called with the state or an error.
pub(crate) type ReadJob<S> = Box<dyn FnOnce(Result<&S, ReadError>) + Send>;

/// An application request to the engine's task.
pub(crate) enum Request<S: StateMachine> {
    /// Replicate a command.
    Propose {
        command: EncodedCommand,
        reply: Reply<S::Response>,
    },
    /// A read that the engine releases.
    Read(ReadLevel, ReadJob<S>),
    /// A possibly stale read.
    Local(ReadJob<S>),
    Admin(AdminRequest, AdminReply),
    LocalMembers(oneshot::Sender<Members>),
    Backup(BackupJob),
}

/// Writes a backup and answers its caller. It gets the cluster's lineage, and a view or the reason why there is none.
pub(crate) type BackupJob = Box<dyn FnOnce(Vec<Instance>, Result<SnapshotView, StopReason>) + Send>;

pub(crate) type AdminReply = oneshot::Sender<Result<Members, AdminError>>;

/// For each command of a batch, the caller that waits on this node. Empty if there is none.
pub(crate) type Replies<S> = Vec<Option<Reply<<S as StateMachine>::Response>>>;

/// Work for the state machine's task.
pub(crate) enum Job<S: StateMachine> {
    Apply(Vec<Committed>, Replies<S>),
    /// A read and its deadline.
    Read(ReadJob<S>, Time),
    TakeSnapshot,
    Sync,
    Digest,
    Backup(Vec<Instance>, BackupJob),
    Restore(oneshot::Receiver<SnapshotReader>),
}

/// A non-blocking counting semaphore.
#[derive(Debug)]
pub(crate) struct Gauge {
    used: Arc<AtomicUsize>,
    max: usize,
}

/// A share of a [`Gauge`], given back on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    used: Arc<AtomicUsize>,
    amount: usize,
}

impl Gauge {
    pub(crate) fn new(max: usize) -> Self {
        Self { used: Arc::new(AtomicUsize::new(0)), max }
    }

    /// Returns a permit if `amount` fits, or if nothing else is in use.
    pub(crate) fn acquire(&self, amount: usize) -> Option<Permit> {
        // Relaxed: the count protects no other memory.
        let before = self.used.fetch_add(amount, Ordering::Relaxed);
        let permit = Permit { used: Arc::clone(&self.used), amount };
        (before == 0 || before.saturating_add(amount) <= self.max).then_some(permit)
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The number of permits. A second gauge would double the atomic writes that callers share with the node.
    pub(crate) fn permits(&self) -> usize {
        Arc::strong_count(&self.used) - 1
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.used.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

/// A slab of pending calls. An ID combines a slot and its generation.
pub(crate) struct Waiting<T> {
    slots: Vec<(u32, Option<T>)>,
    free: Vec<u32>,
}

impl<T> Waiting<T> {
    pub(crate) fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new() }
    }

    /// Stores a call and returns its ID.
    pub(crate) fn insert(&mut self, waiter: T) -> u64 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push((0, None));
            (self.slots.len() - 1) as u32
        });
        let (uses, kept) = &mut self.slots[slot as usize];
        *uses = uses.wrapping_add(1);
        *kept = Some(waiter);
        u64::from(*uses) << 32 | u64::from(slot)
    }

    /// Removes a call. Returns `None` for a stale ID.
    pub(crate) fn remove(&mut self, id: u64) -> Option<T> {
        let slot = id as u32;
        let (uses, kept) = self.slots.get_mut(slot as usize)?;
        if u64::from(*uses) != id >> 32 {
            return None;
        }
        let waiter = kept.take()?;
        self.free.push(slot);
        Some(waiter)
    }
}
