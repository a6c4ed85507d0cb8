//! Membership changes on the leader (Raft, section 6), and the member list.

pub(super) mod bootstrap;
mod duplicates;
mod leader_transfer;

use std::collections::BTreeMap;

use quorate_core::{NodeId, Time};

use self::duplicates::Duplicates;
pub(super) use self::leader_transfer::{LeaderTransfer, successor};
use super::replication::{Leadership, Progress};
use super::state::State;
use super::{Event, handshake, trial, versions};
use crate::engine::compat::format_1;
use crate::types::entry::{EntryPayload, Index};
use crate::types::membership::{Configuration, Members, Replica, Report};

#[derive(Clone, Debug, Default)]
pub(super) struct Membership {
    pub(super) transfer: LeaderTransfer,
    pub(super) duplicates: Duplicates,
    pub(super) fault_tolerance: Option<usize>,
    /// The version of the last configuration that an event announced.
    announced: Index,
    /// On a leader: the voters last reported as unavailable.
    unavailable: Vec<NodeId>,
    /// On a leader: the position of each peer that answers but lacks entries, and since when it has not moved.
    behind: BTreeMap<NodeId, ((Index, u64), Time)>,
}

impl Membership {
    pub(super) fn stepped_down(&mut self) {
        self.transfer = LeaderTransfer::default();
        self.unavailable.clear();
        self.behind.clear();
        self.fault_tolerance = None;
    }

    pub(super) fn measure_tolerance(&mut self, state: &State, is_up: impl Fn(NodeId) -> bool) {
        let Some(leadership) = state.leadership() else { return };
        let working_store = |node| match leadership.peer(node) {
            Some(peer)
                if peer.damaged_until > state.now
                    || peer.is_absent(state)
                    || self.is_stalled(state, node) =>
            {
                None
            }
            Some(peer) => {
                peer.store.filter(|_| peer.counts && is_up(node) && leadership.keeps_up(state, peer))
            }
            None => (node == state.node() && !state.is_quarantined()).then(|| state.store()),
        };
        self.fault_tolerance = Some(state.configuration().surplus(working_store));
    }

    /// Whether a peer has long made no durable progress. One whose disk has stalled still answers heartbeats.
    pub(super) fn is_stalled(&self, state: &State, node: NodeId) -> bool {
        let peer = state.leadership().and_then(|leadership| leadership.peer(node));
        self.behind.get(&node).zip(peer).is_some_and(|((position, since), peer)| {
            *position == peer.position() && state.now.since(*since) >= state.config.disk_stall_max
        })
    }

    pub(super) fn members(&self, state: &State) -> Members {
        let mut report = report(state);
        // The commit index is unknown after a restart, so a node without a leader shows its newest configuration.
        if state.leader().is_none() {
            report.configuration = state.configuration().clone();
        }
        self.duplicates.mark(state, report.members(state.leader()))
    }

    /// One change at a time, and none before an entry of this term is committed: until then an earlier
    /// leader's uncommitted configuration could still win.
    fn may_reconfigure(&self, state: &State) -> bool {
        state.leadership().is_some_and(|leadership| leadership.has_committed_in_term(state))
            && state.configuration().version <= state.log.commit()
            && !self.transfer.is_active()
    }

    /// Appends the members' new goals, if they are based on the current configuration.
    pub(super) fn configure_requested(&self, state: &mut State, next: Configuration) {
        let current = state.configuration();
        let follows = next.version == current.version && next.instance == current.instance;
        let same_voters = next.voters == current.voters && !next.is_joint() && !current.is_joint();
        let version = next.application_version();
        let is_supported =
            version == current.application_version() || versions::supported(state) >= Some(version);
        if follows && same_voters && is_supported && !current.is_format_1() && self.may_reconfigure(state) {
            append_configuration(state, next);
        }
    }

    /// Whether the configuration is announced and, on a leader, needs no further step.
    #[inline]
    pub(super) fn is_settled(&self, state: &State) -> bool {
        let version = state.configuration().version;
        version <= self.announced
            && !self.transfer.is_active()
            && state.leadership().is_none_or(|leadership| leadership.settled == Some(version))
    }

    /// Takes the next step towards the members' goals.
    ///
    /// A configuration that raises the cluster's version is returned instead of appended. No call has asked for it,
    /// so the caller must first wake the group.
    pub(super) fn reconfigure(&mut self, state: &mut State) -> Option<Configuration> {
        if !state.managed || !self.may_reconfigure(state) {
            return None;
        }
        let current = state.configuration();
        if current.is_format_1() {
            format_1::upgrade_if_ready(state);
        } else if !current.binds(&current.voters, state.node(), state.store()) {
            self.transfer.begin(state, successor(state)?);
        } else if let Some(raised) = versions::raised_configuration(state) {
            return trial::allows(state, &raised).then_some(raised);
        } else if let Some(leadership) = state.leadership().filter(|leadership| has_work(state, leadership)) {
            let may_promote =
                |node| may_promote_disks(state, leadership) && !self.duplicates.suspects(state, node);
            let next = report(state).next_configuration(may_promote)?;
            append_configuration(state, next);
        } else if !versions::is_ahead_of_cluster(state) && !has_unbound_voter(state) {
            let version = current.version;
            state.leadership_mut()?.settled = Some(version);
        }
        None
    }

    /// Emits the committed configuration if it is new. Returns whether it was.
    pub(super) fn announce(&mut self, state: &mut State) -> bool {
        if state.configuration().version <= self.announced {
            return false;
        }
        let committed = state.log.committed_configuration();
        let is_new = committed.version > self.announced && !committed.is_joint();
        if is_new {
            self.announced = committed.version;
            state.event(Event::MembersChanged(
                self.duplicates.mark(state, report(state).members(state.leader())),
            ));
        }
        is_new
    }

    /// At each quorum check: drops removed peers, reports unavailable voters, and raises the mark for catching up.
    pub(super) fn review_peers(&mut self, state: &mut State) {
        let members = state.peers();
        let commit = state.log.commit();
        let is_committed = state.configuration().version <= commit;
        if let Some(leadership) = state.leadership_mut() {
            leadership.drop_removed_peers(|node| is_committed && !members.contains(&node));
        }
        self.check_fault_tolerance(state);
        if let Some(leadership) = state.leadership_mut() {
            leadership.raise_catch_up_index(commit);
        }
    }

    fn check_fault_tolerance(&mut self, state: &mut State) {
        let report = report(state);
        let peers = state.leadership().into_iter().flat_map(|leadership| leadership.peers().iter());
        let observe = |(node, peer): (&NodeId, &Progress)| {
            let unmoved = self.behind.get(node).filter(|(position, _)| *position == peer.position());
            (*node, unmoved.copied().unwrap_or((peer.position(), state.now)))
        };
        self.behind = peers
            .filter(|(_, peer)| peer.is_reachable(state) && peer.matched < state.log.last())
            .map(observe)
            .collect();
        if !state.managed || report.configuration.is_joint() {
            return;
        }
        let voters = report.configuration.voters.keys().copied();
        let unavailable: Vec<_> = voters
            .clone()
            .filter(|node| !report.is_healthy_voter(*node) || self.is_stalled(state, *node))
            .collect();
        if self.unavailable != unavailable {
            self.unavailable.clone_from(&unavailable);
            state.event(Event::FaultToleranceChanged { voters: voters.len(), unavailable });
        }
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
    let voters = &state.configuration().voters;
    let mut peers = state.leadership().into_iter().flat_map(|leadership| leadership.peers().iter());
    peers.any(|(node, peer)| voters.get(*node).is_some_and(|bound| *bound != peer.store))
}

/// Whether a change may need another step.
pub(super) fn has_work(state: &State, leadership: &Leadership) -> bool {
    let current = state.configuration();
    let replaced = |(node, peer): (&NodeId, &Progress)| {
        current.voters.get(*node).is_some_and(|bound| *bound != peer.store)
            && leadership.is_caught_up(state, peer)
    };
    current.is_joint()
        || current.members.values().any(|member| member.pending.is_some())
        || leadership.peers().iter().any(replaced)
}

pub(super) fn append_configuration(state: &mut State, mut next: Configuration) {
    let index = state.log.last() + 1;
    next.version = index;
    state.append_payload(EntryPayload::Membership(next.to_membership()));
    state.log.push_configuration(index, next);
    state.publish_addresses();
    for node in state.peers() {
        let Some(leadership) = state.leadership_mut() else { return };
        if leadership.add_peer(node, index - 1).heard.is_none() {
            // A new member needs the leader's address to answer.
            handshake::greet_new_member(state, node);
        }
    }
}

/// The committed configuration and, on a leader, the state of each replica.
pub(super) fn report(state: &State) -> Report {
    let mut configuration = state.log.committed_configuration().clone();
    // A restored node has no recorded address.
    for (node, member) in configuration.members.iter_mut().filter(|(_, member)| member.address.is_empty()) {
        member.address = state.config.addresses.get(node).cloned().unwrap_or_default();
    }
    let version = |node| configuration.revision.and(versions::reported(state, node));
    let lag = state.is_leader().then_some(0);
    let own = Replica {
        store: state.store(),
        lag,
        caught_up: state.reserved_until <= state.now,
        application: version(state.node()),
    };
    let mut replicas = BTreeMap::from([(state.node(), own)]);
    if let Some(leadership) = state.leadership() {
        for (node, peer) in leadership.peers().iter().filter(|(_, peer)| peer.counts) {
            let lag = peer.is_reachable(state).then(|| state.log.commit().saturating_sub(peer.matched));
            let caught_up = leadership.is_caught_up(state, peer) && !peer.is_absent(state);
            let application = version(*node);
            replicas.extend(peer.store.map(|store| (*node, Replica { store, lag, caught_up, application })));
        }
    }
    Report { configuration, replicas }
}
