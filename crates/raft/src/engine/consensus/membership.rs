//! Membership changes by joint consensus (Raft, section 6).
//!
//! A configuration is an entry in the log. A node uses the newest one that it has, committed or not. A change
//! takes these steps, and the leader appends each only after the one before is committed:
//!
//! 1. The leader records the members' new goals. The voters stay the same, and a new member catches up
//!    without a vote (Ongaro's thesis, section 4.2.1).
//! 2. The leader appends a joint configuration, in which a decision needs a majority of the old voters and
//!    one of the new.
//! 3. The leader appends the configuration that has only the new voters.
//!
//! The goals are in the log, so a new leader finishes its predecessor's change.
//! [`Report::next_configuration`] plans each step, and [`Configuration::has_quorum`] counts the majorities.

use quorate_core::NodeId;

use super::leader_transfer::LeaderTransfer;
use super::state::{Leadership, Progress};
use super::{Hooks, State};
use crate::types::entry::EntryPayload;
use crate::types::membership::{Configuration, Report};

/// Whether this node may append a configuration.
///
/// A leader makes one change at a time, and none before an entry of its own term is committed: until then an
/// earlier leader's uncommitted configuration could still win.
pub(crate) fn may_reconfigure(state: &State, transfer: &LeaderTransfer) -> bool {
    state.leadership().is_some_and(|leadership| leadership.has_committed_in_term(state))
        && state.configuration().version <= state.log.commit()
        && !transfer.is_active()
}

/// Appends the members' new goals, if they are based on the current configuration. Returns whether it has.
pub(crate) fn record_goals(state: &mut State, transfer: &LeaderTransfer, next: Configuration) -> bool {
    let current = state.configuration();
    let follows = next.version == current.version && next.instance == current.instance;
    // Only `take_next_step` changes the voters.
    let same_voters = next.voters == current.voters && !next.is_joint() && !current.is_joint();
    let is_accepted = follows && same_voters && may_reconfigure(state, transfer);
    if is_accepted {
        append_configuration(state, next);
    }
    is_accepted
}

/// Whether a change may need another step.
pub(crate) fn has_work(state: &State) -> bool {
    let Some(leadership) = state.leadership() else { return false };
    let current = state.configuration();
    let awaits_vote_on_new_disk = |(node, peer): (&NodeId, &Progress)| {
        current.voters.get(*node).is_some_and(|bound| *bound != peer.store)
            && leadership.is_caught_up(state, peer)
    };
    current.is_joint()
        || current.members.values().any(|member| member.pending.is_some())
        || leadership.peers().iter().any(awaits_vote_on_new_disk)
}

/// Appends the next configuration on the way to the members' goals, if the members are ready. Returns whether
/// it has.
///
/// Call it only if [`may_reconfigure`] holds.
pub(crate) fn take_next_step(state: &mut State, hooks: &impl Hooks, report: &Report) -> bool {
    let Some(leadership) = state.leadership() else { return false };
    let may_promote = |node| may_promote_disks(state, leadership) && hooks.may_promote(state, node);
    let Some(next) = report.next_configuration(may_promote) else { return false };
    append_configuration(state, next);
    true
}

/// Notes that the configuration needs no further step, unless a voter may still need a promotion.
pub(crate) fn settle(state: &mut State) {
    if has_unbound_voter(state) {
        return;
    }
    let version = state.configuration().version;
    if let Some(leadership) = state.leadership_mut() {
        leadership.settled = Some(version);
    }
}

/// False on a leader whose configuration may need a further step.
#[inline]
pub(crate) fn is_settled(state: &State) -> bool {
    state.leadership().is_none_or(|leadership| leadership.settled == Some(state.configuration().version))
}

/// Appends a configuration, which takes effect at once. A leader starts to replicate to the new members.
pub(crate) fn append_configuration(state: &mut State, mut next: Configuration) {
    debug_assert!(state.configuration().version <= state.log.commit(), "one configuration changes at a time");
    let index = state.log.last() + 1;
    next.version = index;
    state.append_payload(EntryPayload::Membership(next.to_membership()));
    state.log.push_configuration(index, next);
    state.publish_addresses();
    for node in state.peers() {
        let Some(leadership) = state.leadership_mut() else { return };
        leadership.add_peer(node, index - 1);
    }
}

/// At each quorum check: drops the removed peers, and raises the index that a peer needs to count as caught
/// up.
pub(super) fn review_peers(state: &mut State, hooks: &mut impl Hooks) {
    let members = state.peers();
    let commit = state.log.commit();
    let is_committed = state.configuration().version <= commit;
    if let Some(leadership) = state.leadership_mut() {
        leadership.drop_removed_peers(|node| is_committed && !members.contains(&node));
    }
    // The peers are judged by the index of the previous check, which they have had time to reach.
    hooks.quorum_check_due(state);
    if let Some(leadership) = state.leadership_mut() {
        leadership.raise_catch_up_index(commit);
    }
}

/// The other voters must have answered since the new disk appeared. A promotion that they cannot commit
/// would also take the vote from the old disk, which may only be unmounted.
fn may_promote_disks(state: &State, leadership: &Leadership) -> bool {
    let appeared = leadership.peers().values().filter_map(|peer| peer.first_heard).max();
    state.config.promote_replaced_disks
        && leadership.quorum_value(state, 1, |peer| (peer.heard > appeared).into()) == 1
}

/// Whether a voter has not answered from its bound store, and so may need a promotion once it has caught up.
fn has_unbound_voter(state: &State) -> bool {
    let Some(leadership) = state.leadership() else { return false };
    let voters = &state.configuration().voters;
    leadership.peers().iter().any(|(node, peer)| voters.get(*node).is_some_and(|bound| *bound != peer.store))
}
