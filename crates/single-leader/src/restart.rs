//! Restarts and restores.
//!
//! An older copy of the storage looks like a restart, so only the peers can tell the two apart. A restarted node is on
//! probation, and does not vouch for its acknowledgements, until it has caught up or the peers have had time to object.
//! A restarted leader also writes in a new epoch of the same [lineage](Epoch::is_related), so that no log position is
//! ever used twice.

use std::collections::VecDeque;

use quorate_core::{NodeId, StoreId, Time};

use super::config::Start;
use super::entry::{Epoch, Mark};
use super::error::Error;
use super::io::{Event, Request, RequestId};
use super::message::Body;
use super::node::{Node, Promise, Role};
use super::standing::Standing;

/// How a node came to hold older data than it had acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Restore {
    /// A peer has shown that the storage is an older copy.
    Copy = 1,
    /// The storage was restored from a backup file.
    Backup = 2,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Restart {
    /// When the probation ends at the latest.
    probation: Option<Time>,
    /// The end of the leader's log at its first reply. The probation ends there.
    target: Option<u64>,
    /// The newest entry that a peer reported during the probation.
    newest: Mark,
    /// The storage batch that records that this node has caught up.
    pub(crate) caught_up: u64,
    /// Whether this node has joined a rebuild since it started.
    pub(crate) has_joined_rebuild: bool,
    greet_at: Time,
    /// A restarted leader that has not heard from enough peers. It serves no follower and holds writes back.
    pub(crate) is_unverified: bool,
    /// A leader whose epoch began before this start.
    pub(crate) is_inherited: bool,
    /// An initial member that no peer has shown to have had other storage.
    is_initial: bool,
    /// Requests that wait for the migration, or for this node to resume leading.
    held: VecDeque<(RequestId, Request, Time)>,
}

impl Restart {
    pub(crate) fn peer_holds(&mut self, mark: Mark) {
        if self.probation.is_some() {
            self.newest = self.newest.max(mark);
        }
    }

    pub(crate) fn new_epoch(&mut self) {
        (self.is_unverified, self.is_inherited, self.target, self.greet_at) =
            (false, false, None, Time::ZERO);
    }
}

impl Node {
    /// Begins to take part in the group.
    pub(crate) fn start(&mut self) {
        self.started = self.now;
        self.restart.is_initial = self.config.start != Start::Join;
        self.restart.probation = Some(self.now + self.silence());
        if self.has_led && self.standing == Standing::Full {
            self.role = Role::Leader;
            (self.restart.is_unverified, self.restart.is_inherited) = (true, true);
        } else if self.is_restored_leader() {
            self.offer_after(0);
        } else if !self.is_led() {
            self.offer_after(self.turn_to_offer());
        }
    }

    /// Whether the storage may be an older copy that no peer has exposed yet.
    pub(crate) fn is_on_probation(&self) -> bool {
        self.restart.probation.is_some() && self.is_trusted
    }

    /// Whether this node's acknowledgements count, also after a crash.
    pub(crate) fn counts(&self) -> bool {
        self.is_full() && !self.is_on_probation() && self.stage.is_durable(self.restart.caught_up)
    }

    /// Whether this node counts, and no peer has given reason to think that the storage is an older copy.
    pub(crate) fn is_ready(&self) -> bool {
        if self.config.others() == 0 {
            return self.is_full();
        }
        let is_current = self.role == Role::Leader
            || self.pulling.fresh.is_some()
            || self.log.mark_at(self.durable) >= self.restart.newest;
        self.counts() && self.migration.is_none() && is_current
    }

    pub(crate) fn end_probation(&mut self) {
        (self.restart.probation, self.restart.is_unverified) = (None, false);
    }

    /// The leader has sent entries of a log that ends at `last`. The probation lasts while this node catches up.
    pub(crate) fn extend_probation(&mut self, last: u64) {
        if self.role == Role::Replica && self.restart.probation.is_some() {
            self.restart.probation = Some(self.now + self.silence());
            if self.pulling.staging.is_none() {
                self.restart.target.get_or_insert(last);
            }
        }
    }

    /// Whether this node joins the first epoch of a new group, so that the other members need not confirm the leader.
    pub(crate) fn is_bootstrapping(&self) -> bool {
        self.restart.is_initial && self.epoch.number == 1 && self.group.restore.is_none()
    }

    /// Whether the group waits for this node to lead again.
    pub(crate) fn is_restored_leader(&self) -> bool {
        self.group.restore.is_some() && self.leader == Some(self.config.node)
    }

    /// Greets the peers, and ends the probation when it can.
    pub(crate) fn resume(&mut self) {
        if let Some(until) = self.restart.probation {
            if self.now >= until || self.restart.target.is_some_and(|target| self.durable >= target) {
                self.restart.probation = None;
            }
            if self.speaks && self.now >= self.restart.greet_at {
                self.restart.greet_at = self.now + self.config.idle;
                self.others().into_iter().for_each(|node| self.greet(node));
            }
        }
        if self.restart.is_unverified {
            // Waiting for as many peers as a write needs costs no availability.
            let overrides = self.restart.held.iter().filter_map(|(_, request, _)| match request {
                Request::Write { acknowledge, .. } => *acknowledge,
                _ => None,
            });
            let (others, greeted) = (self.config.others(), self.greeted_count());
            let mut modes = overrides.chain([self.config.acknowledge]);
            let is_over = self.restart.probation.is_none();
            if greeted == others || is_over && modes.any(|mode| mode.replicas(others) <= greeted) {
                self.end_probation();
            }
        }
    }

    /// Starts a request, or holds it back.
    pub(crate) fn submit(&mut self, id: RequestId, request: Request, deadline: Time) {
        let is_behind = matches!(request, Request::Write { .. }) && !self.restart.held.is_empty();
        let limit = self.config.writes_max;
        if !is_behind && !self.must_wait(&request) {
            self.execute(id, request, deadline);
        } else if self.restart.held.len() >= limit {
            self.reply(id, Err(Error::Overloaded { limit }));
        } else {
            self.restart.held.push_back((id, request, deadline));
        }
    }

    /// Starts or expires the requests that were held back.
    pub(crate) fn release(&mut self) {
        for (id, request, deadline) in std::mem::take(&mut self.restart.held) {
            if deadline <= self.now {
                self.reply(id, Err(Error::Stale));
            } else if self.must_wait(&request) {
                self.restart.held.push_back((id, request, deadline));
            } else {
                self.execute(id, request, deadline);
            }
        }
    }

    fn must_wait(&self, request: &Request) -> bool {
        let is_resuming = self.restart.is_unverified || self.is_restored_leader();
        self.migration.is_some() || is_resuming && matches!(request, Request::Write { .. })
    }

    pub(crate) fn restart_deadline(&self) -> Option<Time> {
        let greet_at = if self.speaks { self.restart.greet_at } else { Time::MAX };
        let probation = self.restart.probation.map(|until| until.min(greet_at));
        self.restart.held.iter().map(|(.., deadline)| *deadline).chain(probation).min()
    }

    /// Moves a restarted leader to a new epoch of its lineage, which fences no other leader.
    pub(crate) fn renew_epoch(&mut self) {
        self.epoch = self.epoch.renewed(self.boot.get() as u32);
        (self.restart.is_inherited, self.speaks) = (false, false);
        self.peers.values_mut().for_each(|peer| peer.forget_request());
        self.write_reign();
        self.stage.promise(Promise::Reign(self.epoch));
        for to in self.others() {
            let body = Box::new(Body::Claim { by: self.config.node });
            self.stage.promise(Promise::Send { to, epoch: self.epoch, body });
        }
        self.event(Event::Leads(self.epoch));
    }

    /// Returns a new epoch for a promotion. The boot ID keeps a restored node from choosing one that it has used.
    ///
    /// A backup that takes over alone starts a new cluster instance. Survivors of the old one then keep their data,
    /// also when the backup was restored into a staging group.
    pub(crate) fn next_epoch(&mut self, fenced: usize) -> Epoch {
        let store = StoreId::new(self.store.get() ^ u128::from(self.boot.get()) << 64);
        if !self.would_rebuild(fenced) {
            return Epoch { number: self.epoch.number + 1, store };
        }
        self.history = StoreId::new(self.history.get() ^ u128::from(self.boot.get() | 1) << 64);
        Epoch { number: self.epoch.number + REBUILD_EPOCHS, store }
    }

    /// Whether a promotion that fences so many peers starts a new cluster instance. A node that has joined another's
    /// rebuild takes over within that instance.
    pub(crate) fn would_rebuild(&self, fenced: usize) -> bool {
        fenced == 0 && self.group.restore == Some(Restore::Backup) && !self.restart.has_joined_rebuild
    }

    /// Whether this node is empty or a restored backup, and `history` is a later rebuild of its group.
    pub(crate) fn may_join_rebuild(&self, history: StoreId, epoch: Epoch) -> bool {
        let is_rebuild = history.get() as u64 == self.history.get() as u64 && epoch > self.epoch;
        let is_empty = !self.is_trusted && self.last() == Mark::ZERO;
        is_rebuild && (is_empty || self.group.restore == Some(Restore::Backup))
    }

    /// Records the leader of the current epoch.
    pub(crate) fn learn_leader(&mut self, leader: NodeId) {
        if self.leader.is_some() {
            return;
        }
        self.leader = Some(leader);
        self.write_reign();
        self.event(Event::Epoch { epoch: self.epoch, leader });
        // A node stores its own epoch before it announces it.
        if leader == self.config.node && (self.is_trusted || self.group.restore.is_some()) {
            self.restored(Restore::Copy);
        }
    }

    /// A peer holds `mark`. A leader stores its entries before it sends them.
    pub(crate) fn check_own_entry(&mut self, mark: Mark) {
        let has_written = self.role == Role::Leader && !self.restart.is_inherited;
        let is_own = self.leader == Some(self.config.node) && mark.epoch.is_related(self.epoch);
        if !has_written && is_own && self.is_trusted && !self.log.contains(mark) {
            self.restored(Restore::Copy);
        }
    }

    /// The leader says that this node has acknowledged `mark`.
    pub(crate) fn check_acknowledged(&mut self, mark: Mark) {
        if mark > self.last().max(self.floor) {
            self.restart.is_initial = false;
            if self.is_trusted && self.standing == Standing::Full {
                self.restored(Restore::Copy);
            }
        }
    }

    /// Keeps the data, but counts as new storage until the node has caught up.
    pub(crate) fn restored(&mut self, restore: Restore) {
        if self.group.restore != Some(Restore::Backup) {
            self.group.restore = Some(restore);
        }
        self.is_trusted = false;
        if matches!(self.standing, Standing::Full | Standing::New { .. }) {
            self.standing = Standing::New { through: None };
        }
        self.write_group();
        // A promotion that has not begun its epoch goes on, and now needs one more peer.
        let canvass = self.canvass.take();
        self.reign(self.epoch, self.leader);
        self.canvass = canvass;
        if self.is_restored_leader() {
            self.offer_after(0);
        }
        self.event(Event::Restored);
    }
}

/// A rebuild skips the epochs that the lost group may have used, so that their log positions are reported as lost.
const REBUILD_EPOCHS: u64 = 1 << 32;
