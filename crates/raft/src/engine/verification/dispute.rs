//! With quarantine, a leader sends a snapshot only after a later comparison has left its state undisputed. A copy of a wrong
//! state would count as a second witness for it, and could outvote the correct replica.

use quorate_core::Time;

use crate::engine::replication::{self, Leadership, Progress};
use crate::engine::state::State;

pub(crate) fn may_send_snapshot(state: &State) -> bool {
    let Some(leadership) =
        state.leadership().filter(|_| !state.is_quarantined() && !state.is_rewriting_snapshot)
    else {
        return false;
    };
    // A comparison needs a committed entry.
    let is_compared = leadership.uncompared_since.is_none() || leadership.quorum_needs_snapshot(state);
    !super::is_enforced(state) || (is_compared && !is_open(state) && !is_unmatched(state))
}

/// Whether this node has restarted with a state that no other replica confirms. Of two voters, neither can be outvoted.
pub(crate) fn is_unmatched(state: &State) -> bool {
    state.is_unmatched && state.configuration().voters.len() > 2
}

/// On a leader: whether a member's state differs from its own, with no quorum known on either side.
pub(crate) fn is_open(state: &State) -> bool {
    let Some(leadership) = state.leadership().filter(|_| state.config.quarantine) else { return false };
    state.dissent.iter().any(|(node, store)| {
        leadership
            .peer(*node)
            .is_some_and(|peer| peer.store.is_none_or(|now| now == *store) && !peer.is_being_rebuilt())
    })
}

/// On a leader: whether a peer needs a snapshot that only another leader could send. That one may be unmatched too, hence the pause.
pub(crate) fn needs_other_leader(state: &State) -> bool {
    let Some(leadership) = state.leadership().filter(|_| is_unmatched(state)) else { return false };
    state.now.since(leadership.elected()) >= state.config.proposal_timeout
        && awaits_snapshot(state, leadership)
}

/// Whether a peer waits for the next comparison.
pub(super) fn holds_back_snapshot(state: &State, leadership: &Leadership) -> bool {
    leadership.uncompared_since.is_some() && awaits_snapshot(state, leadership)
}

fn awaits_snapshot(state: &State, leadership: &Leadership) -> bool {
    let waits =
        |peer: &Progress| (peer.receives_snapshot() || peer.is_being_rebuilt()) && peer.is_reachable(state);
    leadership.peers().values().any(waits)
}

/// A round that began at this time has heard from the replicas that could object.
pub(super) fn state_compared(state: &mut State, began: Time) {
    let has_quorum = state.leadership().is_some_and(|leadership| leadership.reaches_quorum(state));
    let Some(leadership) = state.leadership_mut().filter(|_| has_quorum) else { return };
    if leadership.uncompared_since.take_if(|since| *since <= began).is_some() {
        state.peers().into_iter().for_each(|peer| replication::fill_window(state, peer));
    }
}
