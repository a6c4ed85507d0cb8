//! The steps that turn the engine's changed state into outputs, in their order.

use super::{Committed, Engine, Output, membership, replication, versions};

impl Engine {
    /// Turns the inputs since the last flush into outputs: one write and one broadcast, however many there were.
    #[inline(never)]
    pub(super) fn flush(&mut self) {
        // The node must stop before it acknowledges a newer version, which could give it a vote.
        if let Err(problem) = versions::check_own(&self.state) {
            return self.state.stop(problem);
        }
        if self.state.is_quarantined() {
            self.flush_quarantine();
        }
        let has_admin_work = self.state.attachment.replaying.is_some() || self.admin.deadline().is_some();
        if has_admin_work || !self.membership.is_settled(&self.state) {
            self.flush_membership();
        }
        let has_calls = self.proposals.deadline().or(self.reads.deadline()).is_some();
        self.readiness.update(&mut self.state, has_calls);
        self.readiness.track_progress(&self.state, self.applying.applied());
        if self.state.attachment.trial.is_pending() || self.state.attachment.unrecorded_program.is_some() {
            self.flush_upgrade();
        }
        if self.verification.is_starting() {
            let is_current = self.state.attachment.replaying.is_none()
                && self.applying.is_restored()
                && !self.readiness.is_catching_up(&self.state, self.snapshots.download_progress());
            self.verification.continue_start(&mut self.state, is_current.then(|| self.applying.applied()));
            self.quarantine_if_contradicted();
        }
        if self.proposals.poll(self.state.now) {
            self.flush_proposals();
        }
        if !self.reads.is_idle() {
            self.reads.flush(&mut self.state, &mut self.replication);
        }
        self.state.seal_write();
        if self.state.is_leader() {
            if self.state.attachment.has_digest && self.verification.advance(&mut self.state, &self.sleep) {
                self.repairs.get_or_insert_default();
                self.wake(false);
                self.quarantine_if_contradicted();
            }
            replication::flush_appends(&mut self.state);
        }
        self.finish_resolution();
        while self.applying.dispatched() < self.state.log.commit() {
            let Some(batch) = self.applying.next_batch(&mut self.state, self.verification.target()) else {
                break;
            };
            self.apply(batch);
        }
        let state = &mut self.state;
        let applying = &self.applying;
        if self.verification.target().is_some() {
            self.verification.request_digest_if_due(state, applying);
        }
        if state.attachment.is_on_disk {
            self.snapshots.take_if_due(state, applying);
        }
        if !self.reads.is_idle() {
            self.reads.release(state, applying, &self.verification);
        }
        self.snapshots.flush(state, applying, &self.membership);
        state.log.evict();
        if state.attachment.releases_entries {
            let peers = state.leadership().into_iter().flat_map(|leadership| leadership.peers().values());
            state.log.release(peers.fold(applying.dispatched(), |through, peer| through.min(peer.matched)));
        }
    }

    fn quarantine_if_contradicted(&mut self) {
        if let Some(index) = self.verification.take_own_contradiction() {
            self.contradicted(index);
            self.state.dirty = true;
        }
    }

    #[cold]
    fn flush_membership(&mut self) {
        if versions::finish_replay(&mut self.state, self.applying.applied()) {
            self.wake(true);
            self.handshake.announce_version(&mut self.state, &self.admin);
        }
        if self.membership.announce(&mut self.state) {
            self.admin.poll_at(self.state.now);
        }
        self.admin.poll(&mut self.state, &mut self.membership, &self.readiness);
        if let Some(raised) = self.membership.reconfigure(&mut self.state) {
            self.wake(false);
            membership::append_configuration(&mut self.state, raised);
        }
        self.membership.transfer.advance(&mut self.state);
    }

    /// Appends or forwards the waiting proposals, if there is a leader.
    fn flush_proposals(&mut self) {
        let state = &mut self.state;
        let download = self.snapshots.download_progress();
        if let Some(error) = self.readiness.proposal_refusal(state, download) {
            self.proposals.refuse_waiting(state, &error);
        }
        let is_encoded = self.proposals.encode(state, |state| self.handshake.known_revision(state));
        let is_prepared = is_encoded && self.vocabularies.is_introduced(state);
        if !is_prepared {
            self.handshake.ask_for_revision(state, &self.admin);
        }
        let may_send = is_prepared && !self.verification.is_starting();
        if state.is_leader() {
            if may_send && !self.membership.transfer.is_active() {
                self.proposals.append_waiting(state, &mut self.replication, &mut self.vocabularies);
            }
        } else if let Some(leader) = state.leader() {
            let may_be_member = state.log.last() == 0 || state.is_member(state.node());
            if may_send && may_be_member && !self.readiness.is_catching_up(state, download) {
                self.proposals.forward_waiting(state, leader);
            }
            self.proposals.finish_draining(state, leader);
        }
    }

    pub(super) fn apply(&mut self, mut batch: Vec<Committed>) {
        self.snapshots.count(&self.state, &batch);
        self.proposals.resolve(&mut self.state, &mut batch);
        self.state.outbox.push(Output::Apply(batch));
        self.snapshots.take_if_due(&mut self.state, &self.applying);
    }
}
