//! The steps that turn the engine's changed state into outputs, in their order.

use super::compat::format_2_0;
use super::consensus::leader_transfer::successor;
use super::consensus::{membership, replication};
use super::report::report;
use super::sleep::Wake;
use super::{Committed, Engine, Output, greeting};

impl Engine {
    /// Turns the inputs since the last flush into outputs: one write and one broadcast, however many there
    /// were.
    #[inline(never)]
    pub(super) fn flush(&mut self) {
        // The node must stop before it acknowledges a newer version, which could give it a vote.
        if let Err(problem) = self.parts.versions.check_own(&self.state) {
            return self.state.stop(problem);
        }

        // The operational parts come first, because they decide whether this node serves calls.
        if self.parts.repairs.is_quarantined() {
            self.flush_quarantine();
        }
        let has_admin_work = self.parts.versions.is_replaying() || self.parts.admin.deadline().is_some();
        if has_admin_work || !self.is_membership_settled() {
            self.flush_membership();
        }
        let has_calls = self.has_calls();
        self.parts.readiness.update(&mut self.state, has_calls);
        self.parts.readiness.track_progress(&self.state, &self.consensus.applying);
        if self.parts.versions.is_trial_pending() {
            self.flush_upgrade();
        }
        if self.parts.verification.is_starting() {
            self.flush_first_comparison();
        }

        // New calls.
        if self.parts.proposals.poll(&self.state, self.consensus.applying.applied()) {
            self.flush_proposals();
        }
        if !self.consensus.reads.is_idle() {
            self.consensus.reads.flush(&mut self.state, &mut self.consensus.replication);
        }

        // A leader writes its entries and sends them in parallel (Ongaro's thesis, section 10.2.1).
        self.state.seal_write();
        if self.state.is_leader() {
            if self.parts.verification.has_digest() {
                self.flush_comparison();
            }
            replication::flush_appends(&mut self.state, &self.parts);
        }
        self.finish_resolution();
        self.flush_state_machine();
        self.trim_cache();
    }

    /// Whether the configuration is announced and, on a leader, needs no further step.
    #[inline]
    pub(super) fn is_membership_settled(&self) -> bool {
        self.parts.member_list.is_announced(&self.state)
            && !self.consensus.transfer.is_active()
            && membership::is_settled(&self.state)
    }

    #[cold]
    fn flush_membership(&mut self) {
        if self.parts.versions.finish_replay(&self.state, self.consensus.applying.applied()) {
            self.announce_version();
        }
        let Self { state, consensus, parts } = self;
        if parts.member_list.announce(state, &parts.versions, &parts.stop_checks) {
            parts.admin.poll_at(state.now);
        }
        let (admin, mut context) = parts.admin_with_context(&mut consensus.transfer);
        admin.poll(state, &mut context);
        if membership::may_reconfigure(state, &consensus.transfer) && self.reconfigure() {
            greeting::greet_new_members(&mut self.state, &self.parts.versions, &self.parts.clocks);
        }
        if !self.parts.proposals.has_accepted() {
            self.consensus.transfer.drained(self.state.node());
        }
        self.consensus.transfer.advance(&mut self.state);
    }

    /// On a leader: takes the most urgent step that changes the configuration. Returns whether it has
    /// appended one.
    fn reconfigure(&mut self) -> bool {
        let Self { state, consensus, parts } = self;
        let current = state.configuration();
        // A leader that is losing its vote leaves the rest of the change to its successor (Ongaro's thesis,
        // section 4.2.2).
        if !current.binds(&current.voters, state.node(), state.store()) {
            if let Some(successor) = successor(state) {
                consensus.transfer.begin(state, successor);
            }
            return false;
        }
        if let Some(raised) = parts.versions.raised_configuration(state) {
            if !parts.versions.may_commit(state, &raised) {
                return false;
            }
            // No call has asked for this change, so the group may be asleep.
            self.wake(Wake::Alone);
            membership::append_configuration(&mut self.state, raised);
            return true;
        }
        if membership::has_work(state) {
            let report = report(state, &parts.versions, parts.stop_checks.is_reserved(state));
            return membership::take_next_step(state, parts, &report);
        }
        if !parts.versions.is_ahead_of_cluster(state) {
            membership::settle(state);
        }
        false
    }

    #[cold]
    fn flush_upgrade(&mut self) {
        let applied = self.consensus.applying.applied();
        let is_current = self.state.leader().is_some() && applied > 0 && self.has_caught_up();
        let Self { state, parts, .. } = self;
        parts.versions.continue_upgrade(state, &parts.repairs, is_current.then_some(applied));
    }

    /// Has the leader compare the state with which this node has started.
    #[cold]
    fn flush_first_comparison(&mut self) {
        let applied = self.has_caught_up().then_some(self.consensus.applying.applied());
        self.parts.verification.continue_start(&mut self.state, applied);
        self.quarantine_if_contradicted();
    }

    /// Whether the state machine has replayed the recovered log, and the log is close to the leader's.
    fn has_caught_up(&self) -> bool {
        let Self { state, consensus, parts } = self;
        !parts.versions.is_replaying()
            && consensus.applying.is_restored()
            && !parts.readiness.is_catching_up(state, consensus.snapshots.download_progress())
    }

    /// Appends or forwards the waiting proposals, if there is a leader.
    fn flush_proposals(&mut self) {
        let Self { state, consensus, parts } = self;
        let download = consensus.snapshots.download_progress();
        if let Some(error) = parts.readiness.proposal_refusal(state, &parts.repairs, download) {
            parts.proposals.refuse_waiting(state, &error);
        }
        let known_version = |state: &_| parts.handshake.known_version(state, &parts.versions);
        let is_prepared = !format_2_0::holds_proposals(state)
            && parts.proposals.check_versions(state, known_version)
            && parts.vocabularies.is_introduced(state);
        if !is_prepared {
            parts.handshake.ask_for_version(state, &parts.admin, &parts.versions, &parts.clocks);
        }
        let may_send = is_prepared
            && !parts.verification.is_starting()
            && parts.proposals.request_transcoding(state, &mut parts.vocabularies);
        if state.is_leader() {
            if may_send && !consensus.transfer.is_active() {
                parts.proposals.accept_waiting();
            }
            if may_send && parts.proposals.has_accepted() && !consensus.transfer.is_drained() {
                let replication = &mut consensus.replication;
                parts.proposals.append_waiting(
                    state,
                    replication,
                    &mut parts.vocabularies,
                    &mut parts.clocks,
                );
            }
        } else if let Some(leader) = state.leader() {
            let may_be_member = state.log.last() == 0 || state.is_member(state.node());
            if may_send && may_be_member && !parts.readiness.is_catching_up(state, download) {
                parts.proposals.forward_waiting(state, leader);
            }
            parts.proposals.finish_draining(state, leader);
        }
    }

    /// On a leader: starts or ends a comparison of the replicas.
    fn flush_comparison(&mut self) {
        let Self { state, parts, .. } = self;
        let has_diverged = parts.verification.advance(state, &parts.sleep, &parts.repairs);
        if has_diverged || state.identity().disputed {
            parts.repairs.activate();
            self.wake(Wake::Alone);
            self.quarantine_if_contradicted();
        }
    }

    fn quarantine_if_contradicted(&mut self) {
        if let Some(index) = self.parts.verification.take_own_contradiction() {
            self.contradicted(index);
            self.state.dirty = true;
        }
    }

    /// Hands the committed entries to the state machine, and then the digests, reads and snapshots that wait
    /// for them.
    fn flush_state_machine(&mut self) {
        while self.consensus.applying.dispatched() < self.state.log.commit() {
            let limit = self.parts.verification.target();
            let Some(batch) = self.consensus.applying.next_batch(&mut self.state, limit) else { break };
            self.apply(batch);
        }
        let Self { state, consensus, parts } = self;
        let applying = &consensus.applying;
        if parts.verification.target().is_some() {
            parts.verification.request_digest_if_due(state, applying);
        }
        if state.driver.is_on_disk {
            consensus.snapshots.take_if_due(state, applying);
        }
        if !consensus.reads.is_idle() {
            consensus.reads.release(state, applying, parts);
        }
        if parts.conversion.is_bincode.is_some() {
            parts.conversion.advance(state, applying, &mut consensus.snapshots.compaction);
        }
        consensus.snapshots.flush(state, applying, parts);
    }

    pub(super) fn apply(&mut self, mut batch: Vec<Committed>) {
        let Self { state, consensus, parts } = self;
        consensus.snapshots.count(state, &batch);
        parts.conversion.note(&batch);
        parts.proposals.resolve(state, &mut batch);
        state.outbox.push(Output::Apply(batch));
        consensus.snapshots.take_if_due(state, &consensus.applying);
    }

    /// Drops entries from memory. The storage has been given all of them by now.
    fn trim_cache(&mut self) {
        let state = &mut self.state;
        state.log.evict();
        // An entry leaves the cache once it is applied and, on a leader, replicated to all peers.
        let mut unneeded = self.consensus.applying.dispatched();
        if let Some(leadership) = state.leadership() {
            for peer in leadership.peers().values() {
                unneeded = unneeded.min(peer.matched);
            }
        }
        state.log.release(unneeded);
    }
}
