//! Refuses older peers, keeps logs of different origin apart, and detects a disk that has lost acknowledged entries.

use quorate_core::NodeId;

use super::Event;
use super::consensus::{State, bootstrap, is_from_leader};
use super::repair::Repairs;
use crate::types::entry::{EntryId, Index};
use crate::types::envelope::{Contents, Control, Envelope, Header, LogState};
use crate::types::error::Misconfiguration;
use crate::types::identity::Identity;
use crate::types::message::{Message, Payload};

/// Whether the sender speaks this node's protocol, as far as its latest hello tells.
#[inline]
pub(super) fn is_supported(state: &mut State, from: NodeId, envelope: &Envelope) -> bool {
    if let Contents::Control(header, message) = &envelope.0 {
        if let Control::Hello(hello) = &message.control {
            let has_format_1_log = header.instance.is_none() && header.log != LogState::Empty;
            let is_too_old = has_format_1_log || !hello.has_supported_format();
            state.contacts.set_too_old(from, is_too_old);
            if is_too_old {
                state.report_problem(Misconfiguration::PeerTooOld { peer: from });
            }
        }
    }
    !state.contacts.is_too_old(from)
}

/// Returns false if a Raft message must be dropped.
pub(super) fn admit(
    state: &mut State,
    repairs: &Repairs,
    from: NodeId,
    header: &Header,
    message: &Message,
) -> bool {
    if !shares_origin(state, repairs, header) {
        foreign_message(state, from, header, is_from_leader(&message.payload));
        return false;
    }
    state.contacts.heard(from, message.store);
    bootstrap::note_existing_cluster(state, header);
    // A vote for this node's previous disk is not a vote for this one.
    !matches!(message.payload, Payload::VoteReply { .. }) || header.receiver == Some(state.store())
}

/// Whether the sender's log has the same origin as this node's. An empty log fits any.
pub(super) fn shares_origin(state: &State, repairs: &Repairs, header: &Header) -> bool {
    let ours = state.identity().instance;
    let theirs = header.instance;
    // A node that has set its log aside still belongs to its cluster.
    if state.log.last() == 0 && repairs.is_quarantined() {
        return ours.zip(theirs).is_none_or(|(ours, theirs)| ours == theirs);
    }
    (ours.is_some() && ours == theirs) || state.log.last() == 0 || header.log == LogState::Empty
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
    // A single initial member whose disk was lost bootstraps again if it hears nothing in time. A
    // cluster that was converted from format 1 did not start that way.
    let configuration = state.configuration();
    let bootstrapped = state.identity().instance.is_some_and(|ours| !ours.is_upgraded())
        && configuration.predecessors.is_empty();
    if from_leader && bootstrapped && configuration.members.len() == 1 {
        state.fence(Misconfiguration::ForeignCluster { peer });
    }
}

/// Takes the leader's instance, and checks that this disk still holds what it acknowledged.
pub(super) fn leader_header_received(state: &mut State, header: &Header) {
    if header.instance.is_some() {
        state.set_identity(Identity { instance: header.instance, ..state.identity() });
    }
    let EntryId { term, index } = header.acknowledged;
    let differs = term > 0 && state.log.term(index).is_some_and(|held| held != term);
    if header.receiver == Some(state.store()) && (index > state.log.last() || differs) {
        rolled_back(state, index);
    }
}

/// The disk may have lost votes too, so it continues as a new store without a vote.
fn rolled_back(state: &mut State, acknowledged: Index) {
    let salt = state.unique();
    state.set_identity(Identity { salt, ..state.identity() });
    state.event(Event::RollbackDetected { acknowledged, last: state.log.last() });
}
