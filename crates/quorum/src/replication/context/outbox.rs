//! Outputs, and the writes they wait for.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{BootId, NodeId};
use quorate_storage::internal::checksum::Location;
use quorate_storage::io::{Urgency, WriteId};
use quorate_storage::{Key, StateName, Write};

use crate::types::io::{Output, ScanId};
use crate::types::message::{Answer, Body, CallId, Epoch, Message};

/// Queues outputs, groups writes into batches, and holds back actions until the batch they depend on is
/// durable.
///
/// Batches are identified by sequence numbers, starting at 1.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    boot: BootId,
    /// The last batch that was output.
    sealed: u64,
    /// The last batch that is durable.
    persisted: u64,
    /// The batch that makes the current epoch durable.
    pub(crate) epoch_batch: u64,
    /// The writes of batch `sealed + 1`.
    staged: Vec<Write>,
    /// Sorted by batch.
    deferred: VecDeque<(u64, Deferred)>,
    outputs: VecDeque<Output>,
    /// How many outputs the driver may take. The rest start with a message that the peers component has yet
    /// to release.
    released: usize,
    /// Messages from this node to itself.
    pub(crate) loopback: VecDeque<Message>,
    last_number: u64,
    last_scan: u64,
}

/// The source of a digest that this node compares with its own record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asker {
    /// A state transfer of this node.
    Transfer { id: u64, source: NodeId },
    /// A former replica.
    Peer(NodeId),
}

/// An action that waits for a durable write.
#[derive(Clone, Debug)]
pub(crate) enum Deferred {
    /// Send a replica's reply, in the epoch of that moment.
    Answer { to: NodeId, call: CallId, answer: Answer },
    /// Use ordinals up to this bound.
    Ordinals(u64),
    /// Use timestamps up to this bound.
    Clock(u64),
    /// Announce this mark.
    Mark { generation: u32, counter: u64 },
    /// Send the roster.
    Roster(NodeId),
    /// Send a message, unless the epoch has changed.
    Send { to: NodeId, epoch: Epoch, body: Box<Body> },
    /// Count one record of this state transfer as stored, unless the replica has refused it.
    Transferred { transfer: u64, refused: Option<(Key, Bytes)> },
    /// Report a comparison, with the key if the record differs.
    Compared { asker: Asker, lacking: Option<Key> },
    /// Finish the state transfer of this epoch.
    CaughtUp { epoch: Epoch },
}

impl Outbox {
    pub(crate) fn new(boot: BootId) -> Self {
        Self { boot, ..Self::default() }
    }

    /// Allocates the number of an operation or of a single request.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    #[inline]
    pub(crate) fn push(&mut self, output: Output) {
        if self.released == self.outputs.len() && !matches!(output, Output::Send { .. }) {
            self.released += 1;
        }
        self.outputs.push_back(output);
    }

    /// Releases the outputs before the next unreleased message, and returns that message. It stays in place,
    /// because outputs are large. Follow with [`resolve`](Self::resolve).
    #[inline]
    pub(crate) fn next_unreleased(&mut self) -> Option<(NodeId, &Body, Urgency)> {
        loop {
            if let Output::Send { to, message, urgency } = self.outputs.get(self.released)? {
                return Some((*to, &message.body, *urgency));
            }
            self.released += 1;
        }
    }

    /// Releases or drops the message that [`next_unreleased`](Self::next_unreleased) returned.
    pub(crate) fn resolve(&mut self, is_sent: bool) {
        if is_sent {
            self.released += 1;
        } else {
            self.outputs.remove(self.released);
        }
    }

    /// Makes a message available to the driver, ahead of the unreleased ones.
    pub(crate) fn release(&mut self, to: NodeId, message: Message, urgency: Urgency) {
        self.outputs.insert(self.released, Output::Send { to, message, urgency });
        self.released += 1;
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<Output> {
        debug_assert_eq!(self.released, self.outputs.len(), "the node flushes messages after each input");
        self.released = self.released.checked_sub(1)?;
        self.outputs.pop_front()
    }

    /// Adds a write to the open batch, and returns that batch.
    pub(crate) fn write(&mut self, write: Write) -> u64 {
        self.staged.push(write);
        self.sealed + 1
    }

    pub(crate) fn write_state(&mut self, name: StateName, value: &[u8]) -> u64 {
        self.write(Write::State { name, value: Location::from(name).protect(value) })
    }

    /// Outputs the open batch, if it has writes.
    pub(crate) fn seal(&mut self) {
        if !self.staged.is_empty() {
            self.sealed += 1;
            let id = WriteId { boot: self.boot, sequence: self.sealed };
            // The next batch is about as long.
            let next = Vec::with_capacity(self.staged.len());
            let batch = std::mem::replace(&mut self.staged, next);
            self.push(Output::Persist { id, batch });
        }
    }

    /// Starts a scan that sees all earlier writes. Also returns the last batch that it sees.
    pub(crate) fn scan(&mut self, from: Key, bytes_max: usize) -> (ScanId, u64) {
        self.seal();
        self.last_scan += 1;
        let id = ScanId(self.last_scan);
        self.push(Output::Scan { id, keyspace: from.keyspace, from: from.bytes, bytes_max });
        (id, self.sealed)
    }

    /// Records a completed write. Ignores one that this process incarnation did not request.
    pub(crate) fn persisted(&mut self, id: WriteId) {
        if id.boot == self.boot && id.sequence <= self.sealed {
            self.persisted = self.persisted.max(id.sequence);
        }
    }

    pub(crate) fn is_durable(&self, sequence: u64) -> bool {
        sequence <= self.persisted
    }

    /// The latest batch, unless it is durable.
    pub(crate) fn newest_unpersisted(&self) -> Option<u64> {
        let newest = self.sealed + u64::from(!self.staged.is_empty());
        (!self.is_durable(newest)).then_some(newest)
    }

    pub(crate) fn defer(&mut self, sequence: u64, action: Deferred) {
        debug_assert!(sequence <= self.sealed + 1, "an action waits only for a batch that exists");
        // New actions mostly belong at the end.
        let at = self.deferred.iter().rposition(|(other, _)| *other <= sequence).map_or(0, |at| at + 1);
        self.deferred.insert(at, (sequence, action));
    }

    pub(crate) fn deferred_len(&self) -> usize {
        self.deferred.len()
    }

    /// The next action whose batch is durable.
    pub(crate) fn pop_durable(&mut self) -> Option<Deferred> {
        let (sequence, _) = self.deferred.front()?;
        if !self.is_durable(*sequence) {
            return None;
        }
        self.deferred.pop_front().map(|(_, action)| action)
    }
}
