//! This node's proposals, from the call to the outcome.
//!
//! A leader appends a proposal. A follower forwards it to the leader, which replies with its index. If the
//! entry that is applied at that index has the leader's term, the command is committed. Otherwise it never
//! will be.
//!
//! Under load, a proposal is first held until the [`window`] has room. An urgent proposal is never held.
//!
//! This file moves each proposal through the stages. [`forwards`] and [`appended`] keep those that have left the
//! queue. On a leader, [`receiver`] appends the proposals of other nodes.

mod appended;
mod call;
mod forwards;
mod receiver;
mod transcoding;
mod window;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use self::appended::Appended;
use self::call::{Call, Stage, Waiting};
use self::forwards::Forwards;
pub(super) use self::receiver::Forward;
use self::receiver::{Receiver, command_entry};
use self::transcoding::Requests;
use self::window::Window;
use super::clocks::Clocks;
use super::command::{EncodedCommand, Priority};
use super::consensus::applying::Applying;
use super::consensus::replication::Replication;
use super::consensus::{Consensus, State};
use super::deadlines::earliest;
use super::transcoder::Transcoder;
use super::vocabularies::{Author, Oldest, Vocabularies, mark_as_newer};
use super::{Committed, Output, ProposalId};
use crate::types::entry::{ENTRY_OVERHEAD_BYTES, Index};
use crate::types::envelope::{Control, Envelope, Program, Transcoded, Transcoding, Unfit};
use crate::types::error::ProposeError;
use crate::types::message::Payload;

/// The pending proposals, by stage.
#[derive(Clone, Debug, Default)]
pub(super) struct Proposals {
    /// Whether the commands are `Typed`, whose size limit applies without their names.
    has_typed_commands: bool,
    /// Not yet in the window, oldest first.
    held: VecDeque<Held>,
    held_bytes: usize,
    /// Counts the proposals of all later stages.
    window: Window,
    /// Neither appended nor forwarded yet.
    waiting: VecDeque<Waiting>,
    /// The application versions that waiting proposals need. None is handed over before these are checked.
    undecided: BTreeMap<ProposalId, u32>,
    /// Has older members transcode the waiting proposals.
    requests: Requests,
    /// Sent to the leader. Their indexes are not known yet.
    forwarded: Forwards,
    /// In the log.
    appended: Appended,
    waiting_bytes: usize,
    /// The number of proposals in all stages.
    count: usize,
    /// The number of the latest proposal.
    proposed: u64,
    /// On a leader: the number of the latest proposal that has come before a leadership transfer.
    accepted: u64,

    next_timeout_check: Option<Time>,
    /// Nothing is forwarded before this time, or before the next term.
    paused: Option<Time>,
    /// The leader waits to hear that no forward is in flight.
    draining: bool,
    /// When a proposal last succeeded.
    succeeded: Time,
    /// Whether one has timed out while none succeeded.
    has_timed_out: bool,
    /// On a leader: takes the forwards of other nodes.
    receiver: Receiver,
}

#[derive(Clone, Debug)]
struct Held {
    call: Call,
    command: Bytes,
    required_version: u32,
}

impl Proposals {
    pub(super) fn new(has_typed_commands: bool) -> Self {
        Self { has_typed_commands, ..Self::default() }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        earliest([self.next_timeout_check, self.paused])
    }

    /// Whether the leader has left a forward unanswered for an election timeout.
    pub(super) fn awaits_leader(&self, state: &State) -> bool {
        self.forwarded.oldest().is_some_and(|call| call.has_waited(state, state.config.election_timeout_max))
    }

    /// Whether proposals have only timed out of late, and the next one is slow too. The cause may have
    /// changed meanwhile.
    #[inline]
    pub(super) fn keep_timing_out(&self, state: &State) -> bool {
        let held = || self.held.front().map(|held| &held.call);
        let waiting = || self.waiting.front().map(|waiting| &waiting.call);
        let is_slow = |call: &Call| call.has_waited(state, state.config.election_timeout_min);
        self.has_timed_out
            && [held(), waiting(), self.forwarded.oldest(), self.appended.first()]
                .into_iter()
                .flatten()
                .any(is_slow)
    }

    /// Holds proposals back for a leadership transfer.
    pub(super) fn drain(&mut self, state: &State) {
        let until = state.now + state.config.election_timeout_max;
        self.paused = Some(until);
        self.draining = true;
    }

    fn requeue(&mut self, waiting: Waiting) {
        self.waiting_bytes += waiting.command.len();
        self.waiting.push_back(waiting);
    }

    /// Queues a proposal, or fails it at once if it exceeds a limit.
    pub(super) fn propose(
        &mut self,
        state: &mut State,
        vocabularies: &Vocabularies,
        id: ProposalId,
        command: EncodedCommand,
    ) {
        let counted = command.len();
        let EncodedCommand { bytes: mut command, required_version, priority, .. } = command;
        if vocabularies.uncommitted_version(state).is_some() {
            command = mark_as_newer(command);
        }
        let max = state.config.command_bytes_max;
        if counted > max {
            return state
                .outbox
                .push(Output::ProposalFailed { id, error: ProposeError::TooLarge { len: counted, max } });
        }
        let max = self.entry_bytes_max(state);
        if command.len() > max {
            let error = ProposeError::TooLarge { len: command.len(), max };
            return state.outbox.push(Output::ProposalFailed { id, error });
        }
        if self.count >= priority.limit(state.config.proposals_max) {
            let error = ProposeError::Overloaded("proposals_max");
            return state.outbox.push(Output::ProposalFailed { id, error });
        }
        let queued_bytes = self.held_bytes + self.waiting_bytes;
        if queued_bytes > 0
            && queued_bytes + command.len() > priority.limit(state.config.uncommitted_bytes_max)
        {
            let error = ProposeError::Overloaded("uncommitted_bytes_max");
            return state.outbox.push(Output::ProposalFailed { id, error });
        }
        let deadline = state.now + state.config.proposal_timeout;
        self.count += 1;
        let call = Call { id, number: 0, deadline, priority, cost: 0 };
        let proposal = Held { call, command, required_version };
        if priority == Priority::Urgent || (self.held.is_empty() && self.window.has_room(state)) {
            self.enter_window(proposal);
        } else {
            self.held_bytes += proposal.command.len();
            self.held.push_back(proposal);
        }
        // One timer serves all proposals, to within a sixteenth of the timeout.
        self.next_timeout_check.get_or_insert_with(|| state.now + state.config.proposal_timeout / 16);
    }

    #[inline]
    fn enter_window(&mut self, Held { mut call, command, required_version }: Held) {
        if required_version > 0 {
            self.undecided.insert(call.id, required_version);
        }
        self.proposed += 1;
        call.number = self.proposed;
        call.cost = self.window.enter(command.len());
        self.requeue(Waiting { call, command, stage: Stage::Proposed });
    }

    fn next_held(&mut self) -> Option<Held> {
        let next = self.held.pop_front()?;
        self.held_bytes -= next.command.len();
        Some(next)
    }

    /// Whether a proposal waits for the state machine's progress.
    #[inline]
    pub(super) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Fills the window, and ends a pause that is over. Returns whether there is anything to hand to the
    /// leader or to refuse.
    pub(super) fn poll(&mut self, state: &State, applied: Index) -> bool {
        self.window.release(state, applied);
        while self.has_held() && self.window.has_room(state) {
            let Some(held) = self.next_held() else { break };
            self.enter_window(held);
        }
        self.paused.take_if(|until| *until <= state.now);
        !self.waiting.is_empty() || self.has_held() || self.draining
    }

    /// Fails the proposals that have not left this node.
    pub(super) fn refuse_waiting(&mut self, state: &mut State, error: &ProposeError) {
        while let Some(Waiting { call, .. }) = self.next_waiting() {
            self.fail(state, call, error.clone());
        }
        while let Some(Held { call, .. }) = self.next_held() {
            self.fail(state, call, error.clone());
        }
    }

    /// Fails the waiting proposals that need a newer application version than the cluster has. Returns false
    /// if the known version is too old to decide that.
    pub(super) fn check_versions(
        &mut self,
        state: &mut State,
        known_version: impl FnOnce(&State) -> (u32, bool),
    ) -> bool {
        if self.undecided.is_empty() {
            return true;
        }
        let (current, is_up_to_date) = known_version(state);
        if !is_up_to_date && self.undecided.values().any(|required| *required > current) {
            return false;
        }
        for _ in 0..self.waiting.len() {
            let Some(waiting) = self.next_waiting() else { break };
            match self.undecided.remove(&waiting.call.id) {
                Some(required) if required > current => {
                    self.fail(state, waiting.call, ProposeError::needs_version(required, current));
                }
                _ => self.requeue(waiting),
            }
        }
        true
    }

    /// Tells a leader that is transferring leadership once no forward is in flight.
    pub(super) fn finish_draining(&mut self, state: &mut State, leader: NodeId) {
        if self.forwarded.is_empty() && self.draining {
            self.draining = false;
            state.send_control(leader, Control::Drained);
        }
    }

    /// Asks the oldest members to transcode the waiting proposals, if this program is newer. Returns false
    /// while it is unknown whether there are such members.
    pub(super) fn request_transcoding(&mut self, state: &mut State, vocabularies: &mut Vocabularies) -> bool {
        let Some(version) = vocabularies.uncommitted_version(state) else {
            self.requests.reset();
            return true;
        };
        self.requests.check_deadline(state);
        // A follower learns the oldest members when the leader returns a forward.
        if state.is_leader() {
            match vocabularies.oldest(state, version) {
                Oldest::None => self.requests.reset(),
                Oldest::Members(members) => self.requests.set_oldest(members),
                Oldest::Unknown => return false,
            }
        }
        self.requests.send(state, version, &mut self.waiting);
        true
    }

    /// A peer has restarted, perhaps with another program.
    pub(super) fn forget_oldest(&mut self) {
        self.requests.reset();
    }

    /// Replaces the proposals of a request by an older member's results, and fails those that it has refused.
    pub(super) fn transcoded(
        &mut self,
        state: &mut State,
        own: &Transcoder,
        from: Program,
        number: u64,
        results: Vec<Result<Transcoded, String>>,
    ) {
        let Some(calls) = self.requests.replied(state, from.node, number) else { return };
        let max = self.entry_bytes_max(state);
        let mut results = BTreeMap::from_iter(calls.into_iter().zip(results));
        for _ in 0..self.waiting.len() {
            let Some(waiting) = self.next_waiting() else { break };
            let call = waiting.call;
            let result = if self.requests.holds(&waiting) { results.remove(&call.number) } else { None };
            match result.map(|result| self.requests.accept(own, &waiting.command, result)) {
                None => self.requeue(waiting),
                Some(Ok(command)) if command.len() > max => {
                    self.fail(state, call, ProposeError::TooLarge { len: command.len(), max });
                }
                Some(Ok(command)) => self.requeue(Waiting { call, command, stage: Stage::Transcoded(from) }),
                Some(Err(error)) => self.fail(state, call, error),
            }
        }
    }

    /// Queues the commands of a forward again that the leader wants transcoded by one of the `oldest`
    /// members.
    pub(super) fn returned(&mut self, state: &State, sequence: u64, oldest: Vec<NodeId>, commands: &[Bytes]) {
        self.requests.set_oldest(oldest);
        self.take_back(state, sequence, commands, Stage::Proposed);
    }

    /// Queues the commands of a forward again that never left this node.
    pub(super) fn unsent(&mut self, state: &State, envelope: &Envelope) {
        let payload = envelope.message().map(|message| &message.payload);
        if let Some(Payload::Forward { sequence, commands, .. }) = payload {
            self.take_back(state, *sequence, commands, Stage::Proposed);
        } else if let Some(Transcoding::Forward { sequence, transcoder, commands, .. }) =
            envelope.transcoding()
        {
            self.take_back(state, *sequence, commands, Stage::Transcoded(*transcoder));
        }
    }

    /// The next forward follows after a pause, because it may meet the same obstacle.
    fn take_back(&mut self, state: &State, sequence: u64, commands: &[Bytes], stage: Stage) {
        let Some(forwarded) = self.forwarded.take(sequence) else { return };
        for (call, command) in forwarded.calls.into_iter().zip(commands).rev() {
            let Some(call) = call else { continue };
            let place = self.waiting.partition_point(|other| other.call.number < call.number);
            self.waiting_bytes += command.len();
            self.waiting.insert(place, Waiting { call, command: command.clone(), stage });
        }
        self.paused.get_or_insert(state.now + state.config.heartbeat_interval / 4);
    }

    /// On a leader that is not transferring its leadership: lets the waiting proposals into the log, even if
    /// a transfer begins while they are transcoded.
    #[inline]
    pub(super) fn accept_waiting(&mut self) {
        self.accepted = self.proposed;
    }

    /// Whether a leader has yet to append a proposal that it has accepted.
    #[inline]
    pub(super) fn has_accepted(&self) -> bool {
        self.waiting.front().is_some_and(|next| next.call.number <= self.accepted)
    }

    /// Appends the accepted proposals as the leader. It fails what a member cannot decode, and what would
    /// leave too much uncommitted.
    pub(super) fn append_waiting(
        &mut self,
        state: &mut State,
        replication: &mut Replication,
        vocabularies: &mut Vocabularies,
        clocks: &mut Clocks,
    ) {
        debug_assert!(state.is_leader(), "only a leader appends commands");
        let mut entries = Vec::with_capacity(self.waiting.len());
        let proposer = Author::Proposer(state.node(), state.boot);
        while self.has_accepted() && self.is_next_ready() {
            let Some(Waiting { call, command, stage }) = self.next_waiting() else { break };
            let author = stage.transcoder().map_or(proposer, Author::Transcoder);
            if let Some(unfit) = vocabularies.check(state, author, &command) {
                self.fail(state, call, unfit.into());
                continue;
            }
            let index = state.log.last() + 1 + entries.len() as u64;
            let cost = command.len() + ENTRY_OVERHEAD_BYTES;
            if !replication.reserve(state, index, cost, call.priority) {
                self.fail(state, call, ProposeError::Overloaded("uncommitted_bytes_max"));
                continue;
            }
            self.appended.place((index, state.term()), call);
            entries.push(command_entry(state, clocks, index, command));
        }
        clocks.entries_appended(&entries, state.now);
        state.append(entries);
    }

    #[inline]
    fn is_next_ready(&self) -> bool {
        self.waiting.front().is_some_and(|next| !self.requests.holds(next))
    }

    fn next_waiting(&mut self) -> Option<Waiting> {
        let next = self.waiting.pop_front()?;
        self.waiting_bytes -= next.command.len();
        Some(next)
    }

    /// Sends the waiting proposals to the leader, in batches. A command is sent again only if it was returned
    /// or never left, so it is appended at most once.
    pub(super) fn forward_waiting(&mut self, state: &mut State, leader: NodeId) {
        // A proposal that has spent half its time behind a full window would likely time out as unknown.
        let late = state.now + state.config.proposal_timeout / 2;
        while self.waiting.front().is_some_and(|next| next.call.deadline < late)
            && self.forwarded.is_congested()
        {
            let Some(Waiting { call, .. }) = self.next_waiting() else { break };
            self.fail(state, call, ProposeError::Overloaded("the link to the leader"));
        }
        while self.is_next_ready() && self.paused.is_none() && !self.forwarded.is_congested() {
            let transcoder = self.waiting.front().and_then(|next| next.stage.transcoder());
            let mut bytes = 0;
            let mut commands = Vec::new();
            let mut calls = Vec::new();
            while let Some(next) = self.waiting.front().filter(|next| next.stage.transcoder() == transcoder) {
                bytes += next.command.len() + ENTRY_OVERHEAD_BYTES;
                if bytes > state.config.append_bytes_max && !commands.is_empty() {
                    break;
                }
                let Some(Waiting { call, command, .. }) = self.next_waiting() else { break };
                commands.push(command);
                calls.push(Some(call));
            }
            self.forwarded.send(state, leader, transcoder, calls, commands);
        }
    }

    /// On a leader: appends another node's commands, at most once.
    pub(super) fn forward_received(
        &mut self,
        state: &mut State,
        consensus: &mut Consensus,
        vocabularies: &mut Vocabularies,
        clocks: &mut Clocks,
        forward: Forward,
    ) {
        let entry_bytes_max = self.entry_bytes_max(state);
        self.receiver.receive(state, consensus, vocabularies, clocks, entry_bytes_max, forward);
    }

    /// Fails the commands that the leader has left out of a forward. The others then have consecutive
    /// indexes.
    pub(super) fn fail_unfit(&mut self, state: &mut State, sequence: u64, unfit: BTreeMap<u32, Unfit>) {
        for (call, cause) in self.forwarded.take_unfit(sequence, unfit) {
            self.fail(state, call, cause.into());
        }
    }

    #[cfg(feature = "driver")]
    pub(super) fn free_buffers(&mut self) {
        self.held.shrink_to_fit();
        self.window.free_buffers();
        self.waiting.shrink_to_fit();
        self.appended.free_buffers();
    }

    pub(super) fn stepped_down(&mut self) {
        self.receiver.stepped_down();
    }

    /// Records where the leader has appended a forward, or that it has refused it.
    pub(super) fn forward_answered(
        &mut self,
        state: &mut State,
        applying: &Applying,
        from: NodeId,
        sequence: u64,
        first: Option<Index>,
    ) {
        if first.is_some_and(|first| first == 0 || first >= Index::MAX / 2) {
            return state.refuse(from, "a log index that is out of range");
        }
        let Some(forwarded) = self.forwarded.take(sequence) else { return };
        let Some(first) = first else {
            let error = match state.log.last() == 0 || state.is_member(state.node()) {
                true => ProposeError::Overloaded("the leader"),
                false => ProposeError::Misconfigured(state.not_member()),
            };
            return self.fail_all(state, forwarded.calls.into_iter().flatten(), error);
        };
        for (offset, call) in forwarded.calls.into_iter().enumerate() {
            let Some(call) = call else { continue };
            let index = first + offset as u64;
            if index <= applying.dispatched() {
                // The entry was applied before this reply arrived, so its response is gone.
                self.fail(state, call, ProposeError::Overtaken);
            } else {
                let displaced = self.appended.place((index, forwarded.term), call);
                if let Some(displaced) = displaced {
                    state.refuse(from, "two commands at the same index and term");
                    self.fail(state, displaced, ProposeError::LeaderLost);
                }
            }
        }
    }

    /// Fails the forwards in flight, because the old leader will not answer them.
    pub(super) fn term_changed(&mut self, state: &mut State) {
        self.paused = None;
        self.draining = false;
        self.requests.reset();
        // The next leader may reach other members, so it decides again who must transcode.
        for waiting in &mut self.waiting {
            waiting.stage = Stage::Proposed;
        }
        let lost = self.forwarded.take_all();
        self.fail_all(state, lost, ProposeError::LeaderLost);
    }

    /// Marks this node's proposals in a batch that is about to be applied, and fails those that were
    /// overwritten.
    pub(super) fn resolve(&mut self, state: &mut State, entries: &mut [Committed]) {
        let mut cost = 0;
        for entry in entries.iter_mut() {
            while let Some((id, call)) = self.appended.pop_through(entry.id.index) {
                // An index and a term identify one entry, so the command need not be compared.
                if id == entry.id {
                    self.count -= 1;
                    self.succeeded = state.now;
                    self.has_timed_out = false;
                    entry.proposal = Some(call.id);
                    cost += call.cost;
                } else {
                    self.fail(state, call, ProposeError::LeaderChanged);
                }
            }
        }
        let Some(last) = entries.last() else { return };
        self.window.dispatched(last.id.index, cost);
        let ruled_out = self.appended.take_earlier_terms(last.id.term);
        self.fail_all(state, ruled_out, ProposeError::LeaderChanged);
    }

    /// Fails the proposals whose entries a snapshot has replaced. Their outcome is unknown.
    pub(super) fn overtaken(&mut self, state: &mut State, through: Index) {
        while let Some((_, call)) = self.appended.pop_through(through) {
            self.fail(state, call, ProposeError::Overtaken);
        }
    }

    /// Fails the proposals that are overdue.
    pub(super) fn check_deadline(&mut self, state: &mut State, is_catching_up: impl Fn(&State) -> bool) {
        let now = state.now;
        if self.next_timeout_check.is_none_or(|next_timeout_check| next_timeout_check > now) {
            return;
        }
        let pending = self.count;
        self.expire_unsent(state, is_catching_up);
        let mut timed_out = self.forwarded.take_overdue(now);
        timed_out.extend(self.appended.take_overdue(now));
        self.fail_all(state, timed_out, ProposeError::TimedOut);
        self.has_timed_out |=
            self.count < pending && now.since(self.succeeded) >= state.config.proposal_timeout;
        let next = now + state.config.proposal_timeout / 16;
        self.next_timeout_check = (self.count > 0).then_some(next);
    }

    /// Fails the overdue proposals that have not left this node, and so are not done.
    fn expire_unsent(&mut self, state: &mut State, is_catching_up: impl Fn(&State) -> bool) {
        let error = |state: &State, bottleneck| match state.leader() {
            Some(_) if is_catching_up(state) => ProposeError::CatchingUp,
            Some(_) => ProposeError::Overloaded(bottleneck),
            None => state.problem().map_or(ProposeError::NoLeader, ProposeError::Misconfigured),
        };
        // An urgent proposal may have passed older ones, so the deadlines are not in order.
        for _ in 0..self.waiting.len() {
            let Some(waiting) = self.next_waiting() else { break };
            if waiting.call.deadline > state.now {
                self.requeue(waiting);
                continue;
            }
            let bottleneck = match self.requests.holds(&waiting) {
                true => "the link to the members with the oldest application version",
                false => "the link to the leader",
            };
            let error = error(state, bottleneck);
            self.fail(state, waiting.call, error);
        }
        // A proposal that entered the log just before its deadline would time out as unknown.
        let margin =
            if state.leader().is_some() { state.config.proposal_timeout / 4 } else { Duration::ZERO };
        while self.held.front().is_some_and(|held| held.call.deadline <= state.now + margin) {
            let Some(Held { call, .. }) = self.next_held() else { break };
            let error = error(state, "the commands ahead of it");
            self.fail(state, call, error);
        }
    }

    /// The largest stored command. A typed one may be larger than the limit with its names.
    fn entry_bytes_max(&self, state: &State) -> usize {
        let factor = if self.has_typed_commands { 8 } else { 1 };
        state.config.command_bytes_max.saturating_mul(factor).min(state.config.entry_bytes_max)
    }

    fn fail_all(&mut self, state: &mut State, calls: impl IntoIterator<Item = Call>, error: ProposeError) {
        for call in calls {
            self.fail(state, call, error.clone());
        }
    }

    fn fail(&mut self, state: &mut State, Call { id, cost, .. }: Call, error: ProposeError) {
        self.count -= 1;
        self.window.leave(cost);
        // A held proposal may fit now.
        state.dirty |= self.has_held();
        self.undecided.remove(&id);
        state.outbox.push(Output::ProposalFailed { id, error });
    }
}

impl From<Unfit> for ProposeError {
    fn from(Unfit { reason, members }: Unfit) -> Self {
        Self::Incompatible { reason, members }
    }
}
