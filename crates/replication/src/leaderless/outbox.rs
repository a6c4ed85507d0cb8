//! Outputs, and the writes they wait for.

use std::collections::VecDeque;

use quorate_core::{BootId, NodeId};

use crate::io::WriteId;
use crate::leaderless::io::Output;
use crate::leaderless::message::{Answer, Body, CallId, Epoch};
use crate::leaderless::peers::Mark;
use crate::storage::Write;

/// Gathers what one wake-up wants written into a single batch, and holds back all that promises something until the write
/// it depends on is durable.
///
/// A promise is pushed with [`promise`](Outbox::promise). There is no way to get at it before `persisted` has passed the
/// write, so an acknowledgement that is sent too early can't be expressed.
#[derive(Clone, Debug)]
pub(crate) struct Outbox {
    boot: BootId,
    /// The sequence of the last batch that was sealed.
    sealed: u64,
    persisted: u64,
    /// Being gathered; its sequence will be `sealed + 1`.
    staged: Vec<Write>,
    promised: VecDeque<(u64, Promise)>,
    ready: VecDeque<Output>,
}

/// What may happen only once a write is durable.
#[derive(Clone, Debug)]
pub(crate) enum Promise {
    /// An answer goes out, in the epoch of that moment.
    Answer { to: NodeId, call: CallId, answer: Answer },
    /// So many ordinals are reserved.
    Ordinals(u64),
    /// The clock is reserved up to this stamp.
    Clock(u64),
    /// This mark may be announced.
    Mark(Mark),
    /// The roster goes out to a node that has registered itself.
    Roster(NodeId),
    /// The filling is complete, in this epoch.
    Filled { epoch: Epoch },
    /// A message of this epoch goes out, unless there is another one.
    Send { to: NodeId, epoch: Epoch, body: Box<Body> },
    /// A piece of this filling is stored.
    FillStored { fill: u64 },
}

impl Outbox {
    pub(crate) fn new(boot: BootId) -> Self {
        Self {
            boot,
            sealed: 0,
            persisted: 0,
            staged: Vec::new(),
            promised: VecDeque::new(),
            ready: VecDeque::new(),
        }
    }

    /// Adds to the batch that is being gathered, and tells its sequence.
    pub(crate) fn write(&mut self, write: Write) -> u64 {
        self.staged.push(write);
        self.sealed + 1
    }

    /// What is durable.
    pub(crate) fn persisted_sequence(&self) -> u64 {
        self.persisted
    }

    /// How many promises wait.
    pub(crate) fn promised(&self) -> usize {
        self.promised.len()
    }

    pub(crate) fn push(&mut self, output: Output) {
        self.ready.push_back(output);
    }

    /// Holds something back until the batch of this sequence is durable. Hands it back if that is so already.
    #[must_use]
    pub(crate) fn promise(&mut self, sequence: u64, promise: Promise) -> Option<Promise> {
        if sequence <= self.persisted {
            return Some(promise);
        }
        // In order of sequence. New ones mostly belong at the end.
        let at = self.promised.iter().rposition(|(other, _)| *other <= sequence).map_or(0, |at| at + 1);
        self.promised.insert(at, (sequence, promise));
        None
    }

    /// Hands the gathered batch out, and tells the sequence of the last one that was.
    pub(crate) fn seal(&mut self) -> u64 {
        if !self.staged.is_empty() {
            self.sealed += 1;
            let id = WriteId { boot: self.boot, sequence: self.sealed };
            // The next batch is about as long.
            let next = Vec::with_capacity(self.staged.len());
            self.ready.push_back(Output::Persist { id, batch: std::mem::replace(&mut self.staged, next) });
        }
        self.sealed
    }

    /// Takes a completion in; false if it is none of this boot's writes.
    pub(crate) fn persisted(&mut self, id: WriteId) -> bool {
        if id.boot != self.boot || id.sequence > self.sealed {
            return false;
        }
        self.persisted = self.persisted.max(id.sequence);
        true
    }

    /// A promise whose write is durable.
    pub(crate) fn kept(&mut self) -> Option<Promise> {
        let (sequence, _) = self.promised.front()?;
        if *sequence > self.persisted {
            return None;
        }
        self.promised.pop_front().map(|(_, promise)| promise)
    }

    pub(crate) fn pop(&mut self) -> Option<Output> {
        self.ready.pop_front()
    }
}
