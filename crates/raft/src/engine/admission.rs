//! Keeps logs of different origin apart, and detects a disk that has lost acknowledged entries.

use quorate_core::{NodeId, StoreId, Time};

use super::Event;
use super::membership::bootstrap;
use super::state::State;
use crate::entry::{EntryId, Index};
use crate::envelope::{Header, LogState};
use crate::error::Misconfiguration;
use crate::identity::{Identity, Instance};
use crate::message::{Message, Payload};
use crate::storage::Standing;

/// Returns false if a Raft message must be dropped.
pub(super) fn admit(state: &mut State, from: NodeId, header: Option<Header>, message: &Message) -> bool {
    let (format_1, header) = (header.is_none(), header.unwrap_or_default());
    if !shares_origin(state, from, message.store, &header) {
        foreign_message(state, from, &header, is_from_leader(&message.payload));
        return false;
    }
    state.contacts.heard(from, message.store, format_1);
    bootstrap::note_existing_cluster(state, &header);
    if format_1 {
        return state.term() > 0 || bootstrap::screen_format_1(state, from, &message.payload);
    }
    // A vote for this node's previous disk is not a vote for this one.
    !matches!(message.payload, Payload::VoteReply { .. }) || header.receiver == Some(state.store())
}

pub(super) fn is_from_leader(payload: &Payload) -> bool {
    matches!(
        payload,
        Payload::Append { .. }
            | Payload::Commit { .. }
            | Payload::Heartbeat { .. }
            | Payload::Snapshot { .. }
    )
}

/// Whether a peer's answers may count. Format 1 records no stores in the log, so there the first store
/// heard from is trusted. In format 2 the quorum calculation compares stores.
pub(super) fn counts(state: &mut State, from: NodeId, store: StoreId, standing: Standing) -> bool {
    let current = state.configuration();
    if !current.is_format_1() || state.log.last() == 0 {
        return true;
    }
    standing != Standing::Standby && current.voters.contains(from) && state.trust_first_store(from, store)
}

/// Whether the sender's log has the same origin as this node's. An empty log fits any.
pub(super) fn shares_origin(state: &State, from: NodeId, store: StoreId, header: &Header) -> bool {
    let (ours, theirs) = (state.identity().instance, header.instance);
    // A node that has set its log aside still belongs to its cluster.
    if state.is_quarantined() && state.log.last() == 0 {
        return ours.zip(theirs).is_none_or(|(ours, theirs)| ours == theirs);
    }
    if (ours.is_some() && ours == theirs) || state.log.last() == 0 || header.log == LogState::Empty {
        return true;
    }
    if !ours.into_iter().chain(theirs).all(Instance::is_upgraded) {
        return false;
    }
    if theirs.is_none() && state.configuration().is_format_1() {
        return state.is_member(from);
    }
    // During an upgrade from format 1 the nodes agree on no instance yet, but know each other's stores.
    state.format_1_store(from) == Some(store) || header.receiver == Some(state.store())
}

pub(super) fn foreign_message(state: &mut State, peer: NodeId, header: &Header, from_leader: bool) {
    // The winner of a bootstrap election may have crashed before its first entry was durable.
    if header.log != LogState::Durable {
        return;
    }
    if from_leader && state.is_newly_recovered() {
        return state.fence(Misconfiguration::RecoveryConflict { peer });
    }
    state.report_problem(Misconfiguration::ForeignCluster { peer });
    // A single initial member whose disk was lost bootstraps again if it hears nothing in time. An
    // upgraded cluster did not start that way, and may still get late messages from its own past.
    let configuration = state.configuration();
    let bootstrapped = state.identity().instance.is_some_and(|ours| !ours.is_upgraded())
        && configuration.predecessors.is_empty();
    if from_leader && bootstrapped && configuration.members.len() == 1 {
        state.fence(Misconfiguration::ForeignCluster { peer });
    }
}

/// Takes the leader's instance, and checks that this disk still holds what it acknowledged.
pub(super) fn leader_header_received(state: &mut State, header: &Header) {
    if header.instance != state.identity().instance && (header.instance.is_some() || state.log.last() == 0) {
        state.set_identity(Identity { instance: header.instance, ..state.identity() });
    }
    let EntryId { term, index } = header.acknowledged;
    let differs = term > 0 && state.log.term(index).is_some_and(|held| held != term);
    if header.receiver == Some(state.store()) && (index > state.log.last() || differs) {
        rolled_back(state, index);
    }
}

/// Detects a rollback in format 1, whose heartbeats do not say which store acknowledged the commit index. The leader
/// corrects a mix-up at the next reply, so only a claim that persists shows a rollback.
#[derive(Clone, Debug, Default)]
pub(super) struct Format1Rollback {
    /// Since when the leader has claimed that this log holds an entry that it lacks.
    behind_since: Option<Time>,
}

impl Format1Rollback {
    pub(super) fn check(&mut self, state: &mut State, commit: EntryId) {
        if commit.index <= state.log.commit() || state.log.contains(commit) {
            self.behind_since = None;
        } else if state.now.since(*self.behind_since.get_or_insert(state.now)) >= state.config.disk_stall_max
        {
            self.behind_since = None;
            rolled_back(state, commit.index);
        }
    }
}

/// The disk may have lost votes too, so it continues as a new store without a vote.
fn rolled_back(state: &mut State, acknowledged: Index) {
    state.set_standing(Standing::Standby);
    let salt = state.unique();
    state.set_identity(Identity { salt, ..state.identity() });
    state.event(Event::RollbackDetected { acknowledged, last: state.log.last() });
}
