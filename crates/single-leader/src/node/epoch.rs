//! Changes of epoch and role, which reset several components.

use quorate_core::NodeId;

use super::Node;
use crate::entry::Epoch;
use crate::io::Event;
use crate::message::Payload;
use crate::metadata::Restore;
use crate::role::{Candidacy, Role};
use crate::sync_state::SyncState;

impl Node {
    /// Starts a new log, with this node as its leader.
    pub(super) fn bootstrap(&mut self) {
        let store = self.cx.store;
        self.cx.state.history = store;
        self.cx.group.is_unfollowed = true;
        self.become_follower(Epoch { number: 1, store }, Some(self.cx.config.node));
        self.election.cancel_timeout();
        self.become_leader();
    }

    pub(super) fn become_follower(&mut self, epoch: Epoch, leader: Option<NodeId>) {
        let cx = &mut self.cx;
        self.writes.abandon(cx, &self.followers);
        self.election.leave_epoch(cx, epoch);
        self.reads.restart();
        cx.state.epoch = epoch;
        cx.state.leader = leader;
        cx.state.has_led = false;
        cx.role = Role::Follower;
        (self.followers, self.transfers, self.records.repairs) = Default::default();
        self.handshakes.new_epoch();
        self.restart.new_epoch(cx);
        self.puller.reset(cx);
        cx.sync.new_epoch();
        cx.write_sync_state();
        cx.write_epoch_state();
        cx.await_epoch_sync();
    }

    /// Begins an epoch of this node. A peer that hears of it stops following earlier leaders.
    pub(super) fn become_candidate(&mut self, candidacy: Candidacy) {
        let epoch = self.election.next_epoch(&mut self.cx, &candidacy);
        self.become_follower(epoch, Some(self.cx.config.node));
        self.election.stand(&mut self.cx, candidacy);
    }

    pub(super) fn become_leader(&mut self) {
        let cx = &mut self.cx;
        cx.role = Role::Leader;
        cx.state.has_led = true;
        cx.state.is_trusted = true;
        cx.group.restore = None;
        self.restart.end_probation(cx);
        cx.write_epoch_state();
        cx.set_sync_state(SyncState::CaughtUp);
        cx.write_group();
        self.puller.reset(cx);
        // An empty entry marks the start of the epoch. No peer may roll back before it is durable: if it were
        // lost, the entries that they dropped could be the newest ones.
        self.append(&[]);
        self.reads.became_leader(self.cx.log.last());
        self.cx.await_epoch_sync();
        self.cx.event(Event::Leads(self.cx.state.epoch));
    }

    /// Moves a restarted leader to a new epoch of its lineage, which fences no other leader.
    pub(super) fn renew_epoch(&mut self) {
        let cx = &mut self.cx;
        cx.state.epoch = cx.state.epoch.renewed(cx.boot.get() as u32);
        self.restart.epoch_renewed();
        self.followers.forget_pulls();
        cx.write_epoch_state();
        cx.await_epoch_sync();
        cx.peers().into_iter().for_each(|to| cx.send_after_sync(to, Payload::Claim { by: cx.config.node }));
        cx.event(Event::Leads(cx.state.epoch));
    }

    /// Keeps the data, but counts as new storage until the node has caught up.
    pub(super) fn restored(&mut self, restore: Restore) {
        let cx = &mut self.cx;
        if cx.group.restore != Some(Restore::Backup) {
            cx.group.restore = Some(restore);
        }
        cx.state.is_trusted = false;
        if matches!(cx.sync, SyncState::CaughtUp | SyncState::New { .. }) {
            cx.sync = SyncState::New { through: None };
        }
        cx.write_group();
        // A pre-vote continues, and now needs one more peer.
        let pre_vote = self.election.replace_pre_vote(None);
        self.become_follower(self.cx.state.epoch, self.cx.state.leader);
        self.election.replace_pre_vote(pre_vote);
        self.election.await_leader(&self.cx, true);
        self.cx.event(Event::Restored);
    }
}
