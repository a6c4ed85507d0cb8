//! A leader's confirmation that a node may give up its corrupt log.

use std::collections::BTreeMap;

use quorate_core::{BootId, NodeId, Time};

use super::quarantine::{Quarantine, report_lifetime};
use crate::engine::consensus::State;
use crate::engine::sender::Sender;
use crate::types::entry::{Index, Term};

#[derive(Clone, Debug, Default)]
pub(super) struct Confirmations(BTreeMap<NodeId, Request>);

#[derive(Clone, Debug)]
struct Request {
    term: Term,
    boot: BootId,
    /// When it last arrived, and the commit index then.
    at: Time,
    commit: Index,
    /// Whether the node still votes with the corrupt log.
    is_voting: bool,
    /// When it was last confirmed. For a while, it then counts for no other node's confirmation.
    confirmed: Option<Time>,
}

impl Confirmations {
    /// Whether a quorum without the node has answered since its previous request, with all that was committed
    /// then. So the first request is never confirmed.
    pub(super) fn request(
        &mut self,
        state: &State,
        quarantine: &Quarantine,
        sender: &Sender,
        boot: BootId,
    ) -> bool {
        let Some(leadership) = state.leadership() else { return false };
        let term = state.term();
        let at = state.now;
        let commit = state.log.commit();
        let is_recent = |time: Time| at.since(time) <= report_lifetime(state).saturating_mul(3);
        self.0.retain(|_, request| request.term == term && is_recent(request.at));
        let from = sender.node;
        let previous = self.0.remove(&sender.node);
        let is_voting = state.configuration().has_vote(from, sender.store);
        // Groups that share a log must all choose the same node.
        let has_turn = !is_voting || self.0.range(..from).all(|(_, other)| !other.is_voting);
        let holds_log = |node: NodeId, since: &Request| match leadership.peer(node) {
            _ if node == from || quarantine.has_peer(state, node) => None,
            _ if self.0.get(&node).and_then(|other| other.confirmed).is_some_and(is_recent) => None,
            Some(peer) if peer.heard > Some(since.at) && peer.matched >= since.commit => peer.store,
            None if node == state.node() && state.log.stable() >= since.commit => Some(state.store()),
            _ => None,
        };
        let is_confirmed = has_turn
            && !quarantine.is_active()
            && leadership.has_committed_in_term(state)
            && state.configuration().version <= commit
            && previous
                .as_ref()
                .filter(|since| since.boot == boot)
                .is_some_and(|since| state.configuration().has_quorum(|node| holds_log(node, since)));
        let confirmed = if is_confirmed { Some(at) } else { previous.and_then(|since| since.confirmed) };
        self.0.insert(from, Request { term, boot, at, commit, is_voting, confirmed });
        is_confirmed
    }

    /// Whether half of the voters have recently asked. Groups that share their logs can then each confirm
    /// another one, so that none is replaced.
    pub(super) fn involve_majority(&self, state: &State) -> bool {
        let voters = &state.configuration().voters;
        2 * voters.keys().filter(|node| self.0.contains_key(node)).count() >= voters.len()
    }
}
