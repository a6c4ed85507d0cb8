//! Routes each message from a peer to the part that handles it.

use quorate_core::{NodeId, StoreId};

use super::handshake::{self, Sender};
use super::proposals::Forward;
use super::replication::{self, Chunk, follower};
use super::state::{Flags, State};
use super::{Engine, Event, TERM_MAX, admission, sleep};
use crate::engine::compat::format_1;
use crate::types::envelope::{Contents, Control, ControlMessage, Envelope, Header, Pulse, StopCheck};
use crate::types::message::{Message, Payload};

impl Engine {
    /// Handles a peer's message, and sleeps or wakes accordingly.
    pub(super) fn receive(&mut self, from: NodeId, envelope: Envelope) {
        if self.is_suspended() && !self.admit_while_suspended(from, &envelope) {
            return;
        }
        let is_last_heartbeat = sleep::is_last_heartbeat(&self.state, &envelope);
        if !sleep::is_reply(&self.state, &envelope) {
            self.wake(self.state.leader() != Some(from));
        }
        match envelope.0 {
            _ if from == self.state.node() => self.state.refuse(from, "a message from this node to itself"),
            Contents::Raft(header, message) => {
                if !self.state.managed || admission::admit(&mut self.state, from, header, &message) {
                    self.message_received(from, header, message);
                }
            }
            Contents::Control(header, message) => {
                let ControlMessage { term, store, control } = *message;
                self.control_received(&Sender { node: from, term, store, header }, control);
            }
        }
        if is_last_heartbeat && self.state.leader() == Some(from) {
            let has_no_work = self.has_no_work();
            self.sleep.leader_fell_asleep(&mut self.state, from, has_no_work);
        } else if self.sleep.has_lagging_peer(&self.state) {
            self.wake(false);
        }
    }

    fn control_received(&mut self, sender: &Sender, control: Control) {
        let state = &mut self.state;
        let from = sender.node;
        let is_current = match control {
            Control::Hello(hello) => {
                let format = hello.format;
                let is_reply = hello.is_reply;
                if self.handshake.hello_received(state, &mut self.admin, sender, hello) {
                    self.verification.peer_restarted(from);
                    let has_calls = self.proposals.deadline().or(self.reads.deadline()).is_some();
                    self.readiness.greeted(state, from, has_calls);
                }
                if state.recent_hello(from).is_some() {
                    self.vocabularies.hello_received(state, from, format, is_reply);
                }
                return;
            }
            Control::Repair(message) => return self.repair_received(sender, message),
            // A removed node hears of no new term, but must still learn how its calls ended.
            Control::Query { .. } | Control::StopCheck(..) => true,
            Control::Vocabulary { .. } => true,
            Control::Report { .. } => sender.term >= state.term(),
            _ => sender.term == state.term(),
        };
        if !is_current || !admission::shares_origin(state, from, sender.store, &sender.header) {
            return;
        }
        let from_leader = state.leader() == Some(from);
        match control {
            Control::Query { boot, sequence } => {
                if let Some(report) = super::admin::answer_query(state) {
                    state.send_control(from, Control::Report { boot, sequence, report });
                }
            }
            Control::Report { boot, sequence, report } => {
                self.readiness.report_received(state, from, &sender.header, &report);
                if boot == state.boot {
                    self.verification.leader_reported();
                    self.admin.report_received(
                        state,
                        &mut self.membership,
                        &self.readiness,
                        from,
                        sequence,
                        &report,
                    );
                }
            }
            Control::StopCheck(number, step) => {
                let status = self.status();
                self.stop_checks.received(&mut self.state, &status, sender, number, step);
            }
            Control::Vocabulary { boot, is_reply, bytes } => {
                self.vocabularies.received(state, from, boot, is_reply, bytes);
            }
            Control::PartlyForwarded { boot, sequence, first, unfit }
                if from_leader && boot == state.boot =>
            {
                self.proposals.fail_unfit(state, sequence, unfit);
                self.proposals.forward_answered(state, &self.applying, from, sequence, first);
            }
            Control::Configure(next) => self.membership.configure_requested(state, next),
            Control::Transfer(target) => self.membership.transfer.begin(state, target),
            Control::Drain if from_leader => self.proposals.drain(state),
            Control::Drained => self.membership.transfer.drained(from),
            Control::TimeoutNow(last) if from_leader => self.timeout_now(last),
            Control::Duplicate(node) => self.membership.duplicates.reported(state, node),
            Control::SnapshotWindow(bytes) => replication::snapshot_window_received(state, from, bytes),
            Control::LeaseRead { boot, sequence } => {
                self.reads.lease_read_requested(state, from, boot, sequence)
            }
            Control::Comparison(message) => self.verification.comparison_received(state, from, message),
            Control::Dispute(message) => self.dispute_received(from, message),
            Control::Verify(index) if from_leader => self.verification.digest_requested(state, index),
            Control::Digest(index, digest) => self.verification.digest_received(state, from, index, digest),
            Control::Diverged(index, node) if from_leader => {
                if node == state.node() && !state.is_quarantined() {
                    state.dissent.insert(from, sender.store);
                }
                state.event(Event::Diverged { node, index });
            }
            _ => {}
        }
    }

    /// Applies the rules for terms (Raft, section 5.1), to which PreVote is an exception.
    fn message_received(&mut self, from: NodeId, header: Option<Header>, message: Message) {
        let Message { term, store, standing, payload } = message;
        let request = |state: &State, last| format_1::vote_request(state, from, store, last, header);
        let is_transfer = || header.is_some_and(|header| header.transfer);
        match payload {
            _ if term >= TERM_MAX => return self.state.refuse(from, "a term that is out of range"),
            Payload::PreVote { last } => {
                format_1::counts(&mut self.state, from, store, standing);
                let request = request(&self.state, last);
                return self.election.pre_vote_requested(&mut self.state, request, term);
            }
            Payload::Vote { last }
                if self.election.ignores(&self.state, request(&self.state, last), is_transfer()) =>
            {
                return;
            }
            _ if term > self.state.term() => self.adopt_term(term),
            _ => {}
        }
        let counts = format_1::counts(&mut self.state, from, store, standing);
        if let Payload::PreVoteReply { round, granted } = payload {
            // The round identifies the campaign. The sender's own term may be older.
            if granted && counts && self.election.pre_vote_granted(&mut self.state, from, store, round) {
                self.campaign(false);
            }
        } else if term < self.state.term() {
            self.answer_stale(from, header, &payload);
        } else if !admission::is_from_leader(&payload) {
            self.peer_message(from, store, counts, header, payload);
        } else if self.follow(from) {
            admission::leader_header_received(&mut self.state, &header.unwrap_or_default());
            self.leader_message(from, header, payload);
        }
    }

    /// Tells a deposed leader or a stale candidate the newer term, and drops other late messages.
    fn answer_stale(&mut self, from: NodeId, header: Option<Header>, payload: &Payload) {
        if admission::is_from_leader(payload) && !matches!(payload, Payload::Commit { .. }) {
            follower::answer_heartbeat(&mut self.state, from, 0, reply_flags(header, 0));
        } else if let Payload::Vote { .. } = payload {
            self.state.send_after_hard_state(from, Payload::VoteReply { granted: false });
        }
    }

    /// Handles a message that only the leader of the current term sends.
    fn leader_message(&mut self, from: NodeId, header: Option<Header>, payload: Payload) {
        let state = &mut self.state;
        match payload {
            Payload::Append { previous, commit, entries } => {
                follower::append_received(state, &mut self.readiness, from, previous, commit, entries);
            }
            Payload::Commit { id } => follower::commit_received(state, id),
            Payload::Heartbeat { commit, round } => {
                if header.is_some()
                    && (self.stop_checks.may_stop(state) || self.readiness.has_stalled_disk(state))
                {
                    state.send_control(from, Control::StopCheck(0, StopCheck::Absent));
                }
                if state.managed && header.is_none() {
                    self.rollback.check(state, commit);
                }
                follower::commit_received(state, commit);
                let lease_ms = self.election.grant_lease(state, header.map_or(0, |header| header.lease_ms));
                follower::answer_heartbeat(state, from, round, reply_flags(header, lease_ms));
            }
            Payload::Snapshot { meta, total, offset, data } => {
                let chunk = Chunk { meta, total, offset, data };
                let installed = self.snapshots.chunk_received(state, &mut self.readiness, from, chunk);
                self.snapshot_installed(installed);
            }
            _ => {}
        }
    }

    /// Handles any other message of the current term.
    fn peer_message(
        &mut self,
        from: NodeId,
        store: StoreId,
        counts: bool,
        header: Option<Header>,
        payload: Payload,
    ) {
        let state = &mut self.state;
        let mut is_peer = || replication::peer_heard(state, from, store, counts);
        match payload {
            Payload::AppendAccepted { matched } if is_peer() => {
                self.replication.append_accepted(state, from, matched)
            }
            Payload::AppendRejected { previous, hint } if is_peer() => {
                replication::append_rejected(state, from, previous, hint);
            }
            Payload::HeartbeatReply { round, last } if is_peer() => {
                let lease_ms = header.map_or(0, |header| header.lease_ms);
                if self.replication.heartbeat_answered(state, from, round, last, lease_ms) {
                    self.reads.finish_round(state);
                }
            }
            Payload::SnapshotReply { last, progress } if is_peer() => {
                let is_installed = self.replication.snapshot_answered(state, from, last, progress);
                if is_installed {
                    self.snapshots.follower_installed(from);
                }
            }
            Payload::Vote { last } => {
                let request = format_1::vote_request(state, from, store, last, header);
                let granted = self.election.vote_requested(state, request);
                if granted {
                    handshake::send_profile(state, &self.admin, from);
                }
                state.send_after_hard_state(from, Payload::VoteReply { granted });
            }
            Payload::VoteReply { granted: true }
                if counts && self.election.vote_granted(state, from, store) =>
            {
                self.lead()
            }
            Payload::Forward { boot, sequence, commands } => {
                let forward = Forward { from, boot, sequence, commands };
                let is_closed = self.membership.transfer.is_drained();
                self.proposals.forward_received(
                    state,
                    &mut self.replication,
                    &mut self.vocabularies,
                    is_closed,
                    forward,
                );
            }
            Payload::Forwarded { boot, sequence, first }
                if state.leader() == Some(from) && boot == state.boot =>
            {
                self.proposals.forward_answered(state, &self.applying, from, sequence, first);
            }
            Payload::ReadIndex { boot, sequence } => self.reads.index_requested(state, from, boot, sequence),
            Payload::ReadIndexReply { boot, sequence, index: Some(index) } if boot == state.boot => {
                self.reads.index_received(sequence, index);
            }
            _ => {}
        }
    }
}

/// The reply to a heartbeat that the links may delay may be delayed too.
fn reply_flags(request: Option<Header>, lease_ms: u32) -> Flags {
    let pulse = request.map_or(Pulse::None, |header| header.pulse.min(Pulse::Periodic));
    Flags { lease_ms, pulse, ..Flags::default() }
}
