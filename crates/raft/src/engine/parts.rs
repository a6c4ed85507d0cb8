//! The operational parts of the engine, and their answers to the questions of
//! [`consensus`](super::consensus).

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{NodeId, StoreId};

use super::admin::{self, Admin};
use super::clocks::Clocks;
use super::compat::bincode::Conversion;
use super::consensus::leader_transfer::LeaderTransfer;
use super::consensus::{Consensus, Hooks, State};
use super::handshake::{self, Handshake};
use super::member_list::MemberList;
use super::proposals::{Forward, Proposals};
use super::readiness::Readiness;
use super::repair::Repairs;
use super::setup::Setup;
use super::sleep::Sleep;
use super::stop_checks::StopChecks;
use super::transcoder::Transcoder;
use super::verification::Verification;
use super::versions::Versions;
use super::vocabularies::Vocabularies;
use super::{ReadLevel, admission};
use crate::types::entry::{Entry, Index};
use crate::types::envelope::{Control, Header, StopCheck};
use crate::types::error::ReadError;
use crate::types::membership::{Members, Revision};
use crate::types::message::Payload;

/// What a node does beyond the Raft algorithm. Each part owns its state, and its functions name the other
/// parts that they need.
#[derive(Clone, Debug)]
pub(super) struct Parts {
    /// Follows each proposal to its outcome, and forwards it to the leader.
    pub(super) proposals: Proposals,
    /// Follows an operator's calls to their outcome.
    pub(super) admin: Admin,
    /// Reports the members and their health.
    pub(super) member_list: MemberList,
    /// Decides whether this node can answer calls.
    pub(super) readiness: Readiness,
    /// Decides whether this node may stop.
    pub(super) stop_checks: StopChecks,
    /// Exchanges hellos with the peers.
    pub(super) handshake: Handshake,
    /// Raises the cluster's format and application version.
    pub(super) versions: Versions,
    /// Keeps commands out of the log that a member could not decode.
    pub(super) vocabularies: Vocabularies,
    /// Decodes commands for a newer member, if their encoding has names.
    pub(super) transcoder: Option<Transcoder>,
    /// Gives a leader the time with which it stamps commands.
    pub(super) clocks: Clocks,
    /// Compares the states of the replicas.
    pub(super) verification: Verification,
    /// Repairs a corrupt state, snapshot or log.
    pub(super) repairs: Repairs,
    /// Stops the timers of an idle group.
    pub(super) sleep: Sleep,
    /// Removes stored bincode data.
    pub(super) conversion: Conversion,
    /// What these parts were made from.
    pub(super) setup: Arc<Setup>,
}

impl Parts {
    pub(super) fn new(state: &State, setup: Arc<Setup>, has_log: bool) -> Self {
        Self {
            proposals: Proposals::new(setup.is_bincode.is_some()),
            admin: Admin::default(),
            member_list: MemberList::default(),
            readiness: Readiness::default(),
            stop_checks: StopChecks::default(),
            handshake: Handshake::new(state, has_log),
            versions: Versions::new(state, setup.application_version, setup.vocabulary.is_some()),
            vocabularies: Vocabularies::new(setup.vocabulary.clone()),
            transcoder: setup.transcoder,
            clocks: Clocks::new(setup.uses_time),
            verification: Verification::new(setup.has_digest, setup.has_type_layout),
            repairs: Repairs::new(setup.can_replace_log),
            sleep: Sleep::default(),
            conversion: Conversion::new(setup.is_bincode),
            setup,
        }
    }

    /// For an engine that has started again without its log: takes over what the process has learned, and
    /// not what describes the log. The driver fails the pending calls.
    pub(super) fn inherit(&mut self, old: Self) {
        self.stop_checks.inherit(&old.stop_checks);
        self.handshake.cluster_name = old.handshake.cluster_name;
        self.versions = old.versions.without_log();
        self.clocks = old.clocks;
        self.verification.start_in_quarantine();
        self.repairs = old.repairs;
        self.sleep = old.sleep;
    }

    /// Borrows the administrative calls together with the parts that they need.
    pub(super) fn admin_with_context<'a>(
        &'a mut self,
        transfer: &'a mut LeaderTransfer,
    ) -> (&'a mut Admin, admin::Context<'a>) {
        let context = admin::Context {
            transfer,
            member_list: &self.member_list,
            readiness: &self.readiness,
            stop_checks: &self.stop_checks,
            versions: &self.versions,
            clocks: &self.clocks,
        };
        (&mut self.admin, context)
    }
}

impl Hooks for Parts {
    fn may_campaign(&mut self, state: &State) -> bool {
        self.repairs.allows_campaign(state)
    }

    fn may_lead(&self, state: &mut State) -> bool {
        self.handshake.check_takeover(state);
        !state.is_stopped()
    }

    fn may_send_snapshot(&self, state: &State) -> bool {
        self.repairs.is_snapshot_usable() && self.verification.may_send_snapshot(state)
    }

    fn may_promote(&self, state: &State, node: NodeId) -> bool {
        !self.member_list.duplicates.suspects(state, node)
    }

    fn may_serve_read(&self, state: &State, level: ReadLevel) -> bool {
        !self.verification.holds_read(state, level)
    }

    fn read_refusal(&self, state: &State, level: ReadLevel) -> Option<ReadError> {
        (state.identity().disputed && level != ReadLevel::Administrative).then_some(ReadError::Disputed)
    }

    fn rebuild_from(&self) -> Option<Index> {
        self.repairs.rebuild_from()
    }

    fn first_revision(&self, state: &State, voters: &BTreeMap<NodeId, StoreId>) -> Revision {
        self.versions.first_revision(state, voters.keys().copied())
    }

    fn members(&self, state: &State) -> Members {
        self.member_list.members(state, &self.versions, &self.stop_checks)
    }

    fn term_changed(&mut self, state: &mut State) {
        self.proposals.term_changed(state);
    }

    fn leader_changed(&mut self, state: &mut State, previous: Option<NodeId>) {
        self.clocks.leader_changed(previous, state.now);
        self.handshake.leader_changed(state);
        self.admin.poll_at(state.now);
        self.readiness.leader_changed(state.leader());
    }

    fn elected(&mut self, state: &State) {
        self.verification.require_comparison(state.now);
        self.clocks.start_stamping(state);
        self.handshake.poll_profiles(state, &self.versions, &self.clocks);
    }

    fn stepped_down(&mut self) {
        self.member_list.stepped_down();
        self.proposals.stepped_down();
    }

    fn quorum_check_due(&mut self, state: &mut State) {
        self.member_list.check_fault_tolerance(state, &self.versions, &self.stop_checks);
    }

    fn vote_granted(&mut self, state: &mut State, candidate: NodeId) {
        handshake::send_profile(state, &self.admin, &self.versions, &self.clocks, candidate);
    }

    fn leader_heard(&mut self, state: &mut State, header: &Header) {
        admission::leader_header_received(state, header);
    }

    fn heartbeat_received(&mut self, state: &mut State, leader: NodeId) {
        // The reply to the heartbeat would otherwise make this node look available.
        if self.stop_checks.may_stop(state) || self.readiness.has_stalled_disk(state) {
            state.send_control(leader, Control::StopCheck(0, StopCheck::Absent));
        }
    }

    fn leader_has_committed(&mut self, index: Index) {
        self.readiness.leader_has_committed(index);
    }

    fn entries_accepted(&mut self, state: &State, entries: &[Entry]) {
        self.clocks.entries_appended(entries, state.now);
    }

    fn snapshot_installed(&mut self, state: &mut State, last: Index) {
        self.clocks.command_appended(state.now);
        self.verification.forget_dissent();
        self.repairs.state_replaced(state, last);
        self.proposals.overtaken(state, last);
    }

    fn forwarding_received(
        &mut self,
        state: &mut State,
        consensus: &mut Consensus,
        from: NodeId,
        payload: Payload,
    ) {
        match payload {
            Payload::Forward { boot, sequence, commands } => {
                let forward = Forward { from, boot, sequence, transcoder: None, commands };
                self.proposals.forward_received(
                    state,
                    consensus,
                    &mut self.vocabularies,
                    &mut self.clocks,
                    forward,
                );
            }
            Payload::Forwarded { boot, sequence, first }
                if state.leader() == Some(from) && boot == state.boot =>
            {
                self.proposals.forward_answered(state, &consensus.applying, from, sequence, first);
            }
            _ => {}
        }
    }
}
