//! The member list that operators see: each member's lag and version, and how many more failures the cluster
//! can survive.

mod duplicates;

use std::collections::BTreeMap;

use quorate_core::{NodeId, Time};

use self::duplicates::Duplicates;
use super::clocks::Clocks;
use super::consensus::leader_transfer::LeaderTransfer;
use super::consensus::{State, membership};
use super::repair::Repairs;
use super::report::report;
use super::sleep::Sleep;
use super::stop_checks::StopChecks;
use super::versions::Versions;
use super::{Event, greeting};
use crate::types::entry::Index;
use crate::types::membership::{Configuration, Members};

#[derive(Clone, Debug, Default)]
pub(super) struct MemberList {
    pub(super) duplicates: Duplicates,
    /// The version of the last configuration that an event announced.
    announced: Index,
    /// On a leader: how many more voters can fail.
    fault_tolerance: Option<usize>,
    /// On a leader: the voters last reported as unavailable.
    unavailable: Vec<NodeId>,
    /// On a leader: the peers that answer, but lack entries.
    lagging: BTreeMap<NodeId, Lag>,
}

#[derive(Clone, Copy, Debug)]
struct Lag {
    /// How far the peer has acknowledged the log and a snapshot.
    position: (Index, u64),
    unmoved_since: Time,
}

impl MemberList {
    pub(super) fn members(&self, state: &State, versions: &Versions, stop_checks: &StopChecks) -> Members {
        let mut report = report(state, versions, stop_checks.is_reserved(state));
        // The commit index is unknown after a restart, so a node without a leader shows its newest
        // configuration.
        if state.leader().is_none() {
            report.configuration = state.configuration().clone();
        }
        self.duplicates.mark(state, report.members(state.leader()))
    }

    pub(super) fn fault_tolerance(&self) -> Option<usize> {
        self.fault_tolerance
    }

    pub(super) fn stepped_down(&mut self) {
        self.unavailable.clear();
        self.lagging.clear();
        self.fault_tolerance = None;
    }

    /// On a leader: counts the voters that work, beyond those that a quorum needs.
    pub(super) fn measure_tolerance(&mut self, state: &State, sleep: &Sleep, repairs: &Repairs) {
        let Some(leadership) = state.leadership() else { return };
        let working_store = |node| {
            let Some(peer) = leadership.peer(node) else {
                return (node == state.node() && !repairs.is_quarantined()).then(|| state.store());
            };
            let is_impaired =
                peer.damaged_until > state.now || peer.is_absent(state) || self.is_stalled(state, node);
            // A process without a group that may sleep sends no coalesced heartbeats, and so seems down.
            let is_up = state.config.sleep_after.is_none() || sleep.is_up(node);
            let works = !is_impaired && is_up && leadership.keeps_up(state, peer);
            if works { peer.store } else { None }
        };
        self.fault_tolerance = Some(state.configuration().surplus(working_store));
    }

    /// Whether a peer has long made no durable progress. A peer whose disk has stalled still answers
    /// heartbeats.
    pub(super) fn is_stalled(&self, state: &State, node: NodeId) -> bool {
        let Some(lag) = self.lagging.get(&node) else { return false };
        let Some(peer) = state.leadership().and_then(|leadership| leadership.peer(node)) else {
            return false;
        };
        lag.position == peer.position() && state.now.since(lag.unmoved_since) >= state.config.disk_stall_max
    }

    /// Whether an event has announced the newest configuration.
    #[inline]
    pub(super) fn is_announced(&self, state: &State) -> bool {
        state.configuration().version <= self.announced
    }

    /// Emits the committed configuration if it is new. Returns whether it was.
    pub(super) fn announce(
        &mut self,
        state: &mut State,
        versions: &Versions,
        stop_checks: &StopChecks,
    ) -> bool {
        if self.is_announced(state) {
            return false;
        }
        let committed = state.log.committed_configuration();
        let is_new = committed.version > self.announced && !committed.is_joint();
        if is_new {
            self.announced = committed.version;
            let members = report(state, versions, stop_checks.is_reserved(state)).members(state.leader());
            state.event(Event::MembersChanged(self.duplicates.mark(state, members)));
        }
        is_new
    }

    /// On a leader: emits an event if the set of unavailable voters has changed.
    pub(super) fn check_fault_tolerance(
        &mut self,
        state: &mut State,
        versions: &Versions,
        stop_checks: &StopChecks,
    ) {
        let report = report(state, versions, stop_checks.is_reserved(state));
        self.track_lag(state);
        if report.configuration.is_joint() {
            return;
        }
        let voters = report.configuration.voters.keys().copied();
        let is_unavailable = |node: &NodeId| !report.is_healthy_voter(*node) || self.is_stalled(state, *node);
        let unavailable: Vec<_> = voters.clone().filter(is_unavailable).collect();
        if self.unavailable != unavailable {
            self.unavailable.clone_from(&unavailable);
            state.event(Event::FaultToleranceChanged { voters: voters.len(), unavailable });
        }
    }

    fn track_lag(&mut self, state: &State) {
        let previous = std::mem::take(&mut self.lagging);
        let Some(leadership) = state.leadership() else { return };
        for (node, peer) in leadership.peers().iter() {
            if peer.is_reachable(state) && peer.matched < state.log.last() {
                let position = peer.position();
                let unmoved_since = match previous.get(node) {
                    Some(lag) if lag.position == position => lag.unmoved_since,
                    _ => state.now,
                };
                self.lagging.insert(*node, Lag { position, unmoved_since });
            }
        }
    }
}

/// On a leader: appends the configuration that an operator's call asks for, if all members can run its
/// application version.
pub(super) fn change_requested(
    state: &mut State,
    transfer: &LeaderTransfer,
    versions: &Versions,
    clocks: &Clocks,
    next: Configuration,
) {
    let version = next.application_version();
    let is_supported =
        version == state.configuration().application_version() || versions.supported(state) >= Some(version);
    if is_supported && membership::record_goals(state, transfer, next) {
        greeting::greet_new_members(state, versions, clocks);
    }
}
