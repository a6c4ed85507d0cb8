//! The probation after a restart.
//!
//! An older copy of the storage looks like a restart, so only the peers can tell the two apart. A restarted
//! node is on probation, and does not vouch for its acknowledgements, until it has caught up or the peers
//! have had time to object. A restarted leader also writes in a new epoch of the same
//! [lineage](super::Epoch::is_related), so that no log position is ever used twice.

use quorate_core::Time;

use super::config::{Acknowledge, Start};
use super::context::Ctx;
use super::entry::Mark;
use super::handshake::Handshakes;
use super::role::Role;
use super::sync_state::SyncState;

#[derive(Clone, Debug, Default)]
pub(crate) struct Restart {
    started: Time,
    /// When the probation ends at the latest.
    probation: Option<Time>,
    /// The end of the leader's log at its first reply. The probation ends there.
    target: Option<u64>,
    /// The newest entry that a peer reported during the probation.
    newest: Mark,
    /// The storage batch that records that this node has caught up.
    caught_up_in: u64,
    handshake_at: Time,
    /// Whether this node leads in an epoch that began before this start.
    is_inherited: bool,
    /// An initial member that no peer has shown to have had other storage.
    is_initial: bool,
}

impl Restart {
    /// Starts the probation. A node that was the leader resumes that role.
    pub(crate) fn begin(&mut self, cx: &mut Ctx) {
        self.started = cx.now;
        self.is_initial = cx.config.start != Start::Join;
        self.probation = Some(cx.now + cx.config.election_timeout());
        if cx.state.has_led && cx.sync == SyncState::CaughtUp {
            cx.role = Role::Leader;
            cx.is_unverified = true;
            self.is_inherited = true;
        }
    }

    pub(crate) fn new_epoch(&mut self, cx: &mut Ctx) {
        cx.is_unverified = false;
        self.is_inherited = false;
        self.target = None;
        self.handshake_at = Time::ZERO;
    }

    pub(crate) fn is_inherited(&self) -> bool {
        self.is_inherited
    }

    pub(crate) fn epoch_renewed(&mut self) {
        self.is_inherited = false;
    }

    pub(crate) fn peer_holds(&mut self, mark: Mark) {
        if self.probation.is_some() {
            self.newest = self.newest.max(mark);
        }
    }

    /// A peer has shown that this node once acknowledged more than its storage holds.
    pub(crate) fn had_other_storage(&mut self) {
        self.is_initial = false;
    }

    /// The open batch records that this node has caught up.
    pub(crate) fn caught_up(&mut self, cx: &Ctx) {
        self.caught_up_in = cx.out.newest_batch();
    }

    /// The last entry that this node can have acknowledged, if it knows.
    pub(crate) fn witness(&self, cx: &Ctx) -> Option<Mark> {
        let has_own_log = cx.sync == SyncState::CaughtUp || cx.sync.is_installing();
        let acknowledged = if has_own_log { cx.state.floor.max(cx.log.last()) } else { cx.state.floor };
        (cx.state.is_trusted && self.probation.is_none()).then_some(acknowledged)
    }

    /// Whether this node's acknowledgements count, also after a crash.
    pub(crate) fn counts(&self, cx: &Ctx) -> bool {
        let may_be_a_copy = self.probation.is_some() && cx.state.is_trusted;
        cx.is_caught_up() && !may_be_a_copy && cx.out.is_durable(self.caught_up_in)
    }

    /// Whether this node counts, and no peer has given reason to think that the storage is an older copy.
    pub(crate) fn is_ready(&self, cx: &Ctx, has_been_current: bool) -> bool {
        if cx.config.others() == 0 {
            return cx.is_caught_up();
        }
        let is_current =
            cx.is_leader() || has_been_current || cx.log.mark_at(cx.log.durable()) >= self.newest;
        self.counts(cx) && is_current
    }

    /// Whether a leader that was confirmed at `confirmed` holds all that this node's earlier storage
    /// acknowledged.
    ///
    /// In the first epoch of a new group, the other members need not confirm the leader.
    pub(crate) fn trusts_leader(&self, cx: &Ctx, confirmed: Option<Time>) -> bool {
        let is_bootstrapping = self.is_initial && cx.state.epoch.number == 1 && cx.group.restore.is_none();
        cx.state.is_trusted || is_bootstrapping || confirmed.is_some_and(|at| at >= self.started)
    }

    pub(crate) fn end_probation(&mut self, cx: &mut Ctx) {
        self.probation = None;
        cx.is_unverified = false;
    }

    /// The leader has sent entries of a log that ends at `last`. The probation lasts while this node catches
    /// up.
    pub(crate) fn extend_probation(&mut self, cx: &Ctx, last: u64) {
        if cx.role == Role::Follower && self.probation.is_some() {
            self.probation = Some(cx.now + cx.config.election_timeout());
            if !cx.is_staging {
                self.target.get_or_insert(last);
            }
        }
    }

    /// Sends the handshakes, and ends the probation when it can. `overrides` are the modes of the held
    /// writes.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Ctx,
        handshakes: &mut Handshakes,
        overrides: impl Iterator<Item = Acknowledge>,
    ) {
        if let Some(until) = self.probation {
            if cx.now >= until || self.target.is_some_and(|target| cx.log.durable() >= target) {
                self.probation = None;
            }
            if cx.is_epoch_durable && cx.now >= self.handshake_at {
                self.handshake_at = cx.now + cx.config.idle;
                cx.peers().into_iter().for_each(|node| handshakes.request(cx, node));
            }
        }
        if cx.is_unverified {
            // Waiting for as many peers as a write needs costs no availability.
            let others = cx.config.others();
            let answered = handshakes.completed();
            let mut modes = overrides.chain([cx.config.acknowledge]);
            if answered == others
                || self.probation.is_none() && modes.any(|mode| mode.replicas(others) <= answered)
            {
                self.end_probation(cx);
            }
        }
    }

    pub(crate) fn deadline(&self, cx: &Ctx) -> Option<Time> {
        let handshake_at = if cx.is_epoch_durable { self.handshake_at } else { Time::MAX };
        self.probation.map(|until| until.min(handshake_at))
    }
}
