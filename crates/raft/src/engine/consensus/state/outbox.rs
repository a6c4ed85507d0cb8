//! Outputs, and the writes they wait for.

use std::collections::VecDeque;

use quorate_core::BootId;
#[cfg(feature = "driver")]
use quorate_core::NodeId;

use crate::engine::Output;
use crate::storage::{HardState, Snapshot, Write, WriteId};
use crate::types::entry::{Entry, EntryId, Index};
#[cfg(feature = "driver")]
use crate::types::envelope::Envelope;
use crate::types::message::Payload;

/// Batches storage changes into a [`Write`], and holds back the outputs that depend on it.
///
/// An output queued with [`Outbox::push_after_sync`] cannot be polled until its write is durable.
#[derive(Clone, Debug)]
pub(crate) struct Outbox {
    boot: BootId,
    /// How often the log has lost entries at its end. A read from storage that spans such a change is stale.
    truncation: u64,
    /// The sequence of the last write that was sealed.
    sealed: u64,
    /// The sequence of the last write that is durable.
    persisted: u64,
    /// The write that holds the newest term and vote.
    hard_state: u64,
    /// The write being built. Its sequence will be `sealed + 1`.
    staged: Write,
    is_staged: bool,
    /// Outputs, each with the sequence of the write that it waits for, in order of that sequence.
    held: VecDeque<(u64, Output)>,
    /// The outputs that the driver may poll.
    ready: VecDeque<Output>,
}

impl Outbox {
    pub(super) fn new(boot: BootId) -> Self {
        Self {
            boot,
            truncation: 0,
            sealed: 0,
            persisted: 0,
            hard_state: 0,
            staged: Write::default(),
            is_staged: false,
            held: VecDeque::new(),
            ready: VecDeque::new(),
        }
    }

    pub(crate) fn truncation(&self) -> u64 {
        self.truncation
    }

    /// The sequence that covers everything staged so far.
    pub(crate) fn sequence(&self) -> u64 {
        self.sealed + u64::from(self.is_staged)
    }

    /// Writes term and vote, which messages then wait for.
    pub(super) fn hard_state(&mut self, hard_state: &HardState) {
        self.note_in_hard_state(hard_state);
        self.hard_state = self.sequence();
    }

    /// Writes the hard state without delaying messages.
    pub(super) fn note_in_hard_state(&mut self, hard_state: &HardState) {
        self.is_staged = true;
        self.staged.hard_state = Some(hard_state.clone());
    }

    pub(super) fn extend(&mut self, mut entries: Vec<Entry>) {
        self.is_staged |= !entries.is_empty();
        if self.staged.entries.is_empty() {
            self.staged.entries = entries;
        } else {
            self.staged.entries.append(&mut entries);
        }
    }

    pub(super) fn truncate(&mut self, from: Index) {
        self.seal_before_reshaping();
        self.truncation += 1;
        self.staged.truncate_from = Some(from);
    }

    pub(super) fn snapshot(&mut self, snapshot: Snapshot, discard_before: Index) {
        self.seal_before_reshaping();
        self.staged.snapshot = Some(snapshot);
        self.staged.discard_before = Some(discard_before);
    }

    pub(crate) fn discard(&mut self, before: Index) {
        self.seal_before_reshaping();
        self.staged.discard_before = Some(before);
    }

    pub(super) fn restart(&mut self, snapshot: Option<Snapshot>, after: EntryId) {
        self.seal_before_reshaping();
        self.truncation += 1;
        self.staged.snapshot = snapshot;
        self.staged.restart_after = Some(after);
    }

    /// A write's fields take effect in a fixed order, so a truncation or snapshot after staged log changes
    /// needs a new write.
    fn seal_before_reshaping(&mut self) {
        let staged = &self.staged;
        let reshaped =
            staged.snapshot.is_some() || staged.restart_after.is_some() || staged.truncate_from.is_some();
        if reshaped || staged.discard_before.is_some() || !staged.entries.is_empty() {
            self.seal();
        }
        self.is_staged = true;
    }

    pub(super) fn is_staged(&self) -> bool {
        self.is_staged
    }

    /// Emits the staged write. Returns whether there was one.
    pub(super) fn seal(&mut self) -> bool {
        if !self.is_staged {
            return false;
        }
        self.is_staged = false;
        self.sealed += 1;
        let mut write = std::mem::take(&mut self.staged);
        write.id = WriteId { boot: self.boot, truncation: self.truncation, sequence: self.sealed };
        self.push(Output::Persist(write));
        true
    }

    /// Queues an output that waits for no write.
    #[inline]
    pub(crate) fn push(&mut self, output: impl Into<Output>) {
        self.ready.push_back(output.into());
    }

    /// Queues an output that is released once everything staged so far is durable.
    pub(crate) fn push_after_sync(&mut self, output: Output) {
        self.hold(self.sequence(), output);
    }

    /// Queues an output that is released once the newest term and vote are durable.
    pub(crate) fn push_after_hard_state(&mut self, output: Output) {
        self.hold(self.hard_state, output);
    }

    /// The sequence of the last durable write.
    pub(crate) fn durable(&self) -> u64 {
        self.persisted
    }

    /// True while something staged or written is not yet durable.
    pub(crate) fn has_unpersisted(&self) -> bool {
        self.sequence() > self.persisted
    }

    #[cfg(feature = "driver")]
    pub(crate) fn holds_outputs(&self) -> bool {
        !self.held.is_empty()
    }

    /// Removes the only held output, if it acknowledges an append and waits for no write after `sequence`.
    #[cfg(feature = "driver")]
    pub(crate) fn take_acknowledgement(&mut self, sequence: u64) -> Option<(NodeId, Envelope)> {
        let (awaited, Output::Send { envelope, .. }) = self.held.front()? else { return None };
        let is_acknowledgement = matches!(envelope.message()?.payload, Payload::AppendAccepted { .. });
        if !is_acknowledgement || *awaited > sequence || self.held.len() > 1 {
            return None;
        }
        let (_, Output::Send { to, envelope }) = self.held.pop_back()? else { return None };
        Some((to, envelope))
    }

    #[cfg(feature = "driver")]
    pub(crate) fn free_buffers(&mut self) {
        self.held.shrink_to_fit();
        self.ready.shrink_to_fit();
    }

    pub(crate) fn is_persisted(&self, sequence: u64) -> bool {
        sequence <= self.persisted
    }

    fn hold(&mut self, sequence: u64, output: Output) {
        debug_assert!(sequence <= self.sequence(), "an output waits only for a write that exists");
        if sequence <= self.persisted {
            return self.ready.push_back(output);
        }
        // The queue is in order of sequence, so an output behind a later one waits for that too.
        let sequence = self.held.back().map_or(sequence, |(last, _)| sequence.max(*last));
        // Drop superseded replies, to limit the queue while the disk is stalled.
        let first_recent = self.held.len().saturating_sub(HELD_COMPARED);
        let redundant = self
            .held
            .range(first_recent..)
            .rposition(|(earlier, held)| *earlier == sequence && supersedes(&output, held));
        if let Some(at) = redundant {
            self.held.remove(first_recent + at);
        }
        self.held.push_back((sequence, output));
    }

    /// Releases the outputs that waited for this write. Returns false if this incarnation did not issue it.
    pub(super) fn persisted(&mut self, id: WriteId) -> bool {
        if id.boot != self.boot || id.sequence > self.sealed {
            return false;
        }
        self.persisted = self.persisted.max(id.sequence);
        while self.held.front().is_some_and(|(sequence, _)| *sequence <= self.persisted) {
            let Some((_, output)) = self.held.pop_front() else { break };
            let stale = self
                .held
                .front()
                .is_some_and(|(sequence, next)| *sequence <= self.persisted && supersedes(next, &output));
            if !stale {
                self.ready.push_back(output);
            }
        }
        true
    }

    /// Cancels held restores, because a newer snapshot has replaced theirs.
    pub(crate) fn withdraw_restores(&mut self) {
        self.held.retain(|(_, output)| !matches!(output, Output::Restore(_)));
    }

    /// Cancels the restore of a new engine.
    pub(crate) fn cancel_restore(&mut self) {
        self.ready.retain(|output| !matches!(output, Output::Restore(_)));
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<Output> {
        if self.ready.is_empty() {
            // The next outputs then use the same few cache lines.
            self.ready.clear();
        }
        self.ready.pop_front()
    }
}

/// Whether a later message to the same node, in the same term, makes an earlier one redundant.
fn supersedes(later: &Output, earlier: &Output) -> bool {
    let (Output::Send { to: later_to, envelope: later }, Output::Send { to: earlier_to, envelope: earlier }) =
        (later, earlier)
    else {
        return false;
    };
    let (Some(later), Some(earlier)) = (later.message(), earlier.message()) else { return false };
    let covers = match (&later.payload, &earlier.payload) {
        (Payload::AppendAccepted { matched: more }, Payload::AppendAccepted { matched: less }) => {
            more >= less
        }
        (Payload::HeartbeatReply { round: more, .. }, Payload::HeartbeatReply { round: less, .. }) => {
            more >= less
        }
        (Payload::PreVoteReply { round: more, .. }, Payload::PreVoteReply { round: less, .. }) => {
            more >= less
        }
        (Payload::AppendRejected { .. }, Payload::AppendRejected { .. }) => true,
        _ => false,
    };
    covers && later_to == earlier_to && later.term == earlier.term
}

/// How many of the latest held outputs a new one is compared with.
const HELD_COMPARED: usize = 64;
