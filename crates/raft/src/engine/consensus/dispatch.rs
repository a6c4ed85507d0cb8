//! Applies the rules for terms to a Raft message (Raft, section 5.1), and routes the message to its handler.

use quorate_core::{NodeId, StoreId};

use super::election::{Campaign, VoteRequest};
use super::replication::{self, Chunk, follower};
use super::state::Flags;
use super::{Consensus, Hooks, State};
use crate::types::entry::TERM_MAX;
use crate::types::envelope::{Header, Pulse};
use crate::types::message::{Message, Payload};

impl Consensus {
    /// Handles a Raft message from a node of this cluster.
    pub(crate) fn receive(
        &mut self,
        state: &mut State,
        hooks: &mut impl Hooks,
        from: NodeId,
        header: &Header,
        message: Message,
    ) {
        let Message { term, store, payload, .. } = message;
        if term >= TERM_MAX {
            return state.refuse(from, "a term that is out of range");
        }

        // Two requests must not raise this node's term, because that would depose a working leader.
        match payload {
            // A PreVote names a term that its sender has not entered.
            Payload::PreVote { last } => {
                let request = VoteRequest { candidate: from, store, last };
                return self.election.pre_vote_requested(state, request, term);
            }
            Payload::Vote { last } => {
                let request = VoteRequest { candidate: from, store, last };
                if self.election.ignores(state, request, header.transfer) {
                    return;
                }
            }
            _ => {}
        }
        if term > state.term() {
            self.adopt_term(state, hooks, term);
        }

        if let Payload::PreVoteReply { round, granted } = payload {
            // The round identifies the campaign. The sender's own term may be older.
            if granted && self.election.pre_vote_granted(state, from, store, round) {
                self.campaign(state, hooks, Campaign::Timeout);
            }
        } else if term < state.term() {
            answer_stale(state, from, header, &payload);
        } else if !is_from_leader(&payload) {
            self.peer_message(state, hooks, from, store, header, payload);
        } else if self.follow(state, hooks, from) {
            hooks.leader_heard(state, header);
            self.leader_message(state, hooks, from, header, payload);
        }
    }

    /// Handles a message that only the leader of the current term sends.
    fn leader_message(
        &mut self,
        state: &mut State,
        hooks: &mut impl Hooks,
        from: NodeId,
        header: &Header,
        payload: Payload,
    ) {
        debug_assert_eq!(state.leader(), Some(from), "only the term's leader changes a follower's log");
        match payload {
            Payload::Append { previous, commit, entries } => {
                follower::append_received(state, hooks, from, previous, commit, entries);
            }
            Payload::Commit { id } => follower::commit_received(state, id),
            Payload::Heartbeat { commit, round } => {
                hooks.heartbeat_received(state, from);
                follower::commit_received(state, commit);
                let lease_ms = self.election.grant_lease(state, header.lease_ms);
                follower::answer_heartbeat(state, from, round, reply_flags(header, lease_ms));
            }
            Payload::Snapshot { meta, total, offset, data } => {
                let chunk = Chunk { meta, total, offset, data };
                if let Some(last) = self.snapshots.chunk_received(state, hooks, from, chunk) {
                    self.snapshot_installed(state, hooks, last);
                }
            }
            _ => {}
        }
    }

    /// Handles any other message of the current term.
    fn peer_message(
        &mut self,
        state: &mut State,
        hooks: &mut impl Hooks,
        from: NodeId,
        store: StoreId,
        header: &Header,
        payload: Payload,
    ) {
        // A follower's reply also shows that it is reachable. Only its leader handles it.
        let is_follower_reply = matches!(
            payload,
            Payload::AppendAccepted { .. }
                | Payload::AppendRejected { .. }
                | Payload::HeartbeatReply { .. }
                | Payload::SnapshotReply { .. }
        );
        if is_follower_reply && !replication::peer_heard(state, from, store) {
            return;
        }
        match payload {
            Payload::AppendAccepted { matched } => self.replication.append_accepted(state, from, matched),
            Payload::AppendRejected { previous, hint } => {
                replication::append_rejected(state, from, previous, hint);
            }
            Payload::HeartbeatReply { round, last } => {
                let lease_ms = header.lease_ms;
                if self.replication.heartbeat_answered(state, hooks, from, round, last, lease_ms) {
                    self.reads.finish_round(state);
                }
            }
            Payload::SnapshotReply { last, progress } => {
                let is_installed = self.replication.snapshot_answered(state, hooks, from, last, progress);
                if is_installed {
                    self.snapshots.follower_installed(from);
                }
            }
            Payload::Vote { last } => {
                let request = VoteRequest { candidate: from, store, last };
                let granted = self.election.vote_requested(state, request);
                if granted {
                    hooks.vote_granted(state, from);
                }
                // A node that forgot its vote in a crash could vote twice in this term.
                state.send_after_hard_state(from, Payload::VoteReply { granted });
            }
            Payload::VoteReply { granted: true } => {
                let has_won = self.election.vote_granted(state, from, store);
                if has_won {
                    self.lead(state, hooks);
                }
            }
            Payload::Forward { .. } | Payload::Forwarded { .. } => {
                hooks.forwarding_received(state, self, from, payload);
            }
            Payload::ReadIndex { boot, sequence } => self.reads.index_requested(state, from, boot, sequence),
            Payload::ReadIndexReply { boot, sequence, index: Some(index) } if boot == state.boot => {
                self.reads.index_received(sequence, index);
            }
            _ => {}
        }
    }
}

/// Whether only a leader sends this message.
pub(crate) fn is_from_leader(payload: &Payload) -> bool {
    matches!(
        payload,
        Payload::Append { .. }
            | Payload::Commit { .. }
            | Payload::Heartbeat { .. }
            | Payload::Snapshot { .. }
    )
}

/// Tells a deposed leader or a stale candidate the newer term, and drops other late messages.
fn answer_stale(state: &mut State, from: NodeId, header: &Header, payload: &Payload) {
    if is_from_leader(payload) && !matches!(payload, Payload::Commit { .. }) {
        follower::answer_heartbeat(state, from, 0, reply_flags(header, 0));
    } else if let Payload::Vote { .. } = payload {
        state.send_after_hard_state(from, Payload::VoteReply { granted: false });
    }
}

/// If the links may delay a heartbeat, they may delay its reply too.
fn reply_flags(request: &Header, lease_ms: u32) -> Flags {
    let pulse = request.pulse.min(Pulse::Periodic);
    Flags { lease_ms, pulse, ..Flags::default() }
}
