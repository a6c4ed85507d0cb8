//! Adopts views and rosters, which decide the acknowledgements that are still valid.

use quorate_core::{NodeId, StoreId};

use super::Node;
use crate::error::Refusal;
use crate::io::Urgency;
use crate::leaderless::io::Event;
use crate::leaderless::message::{Body, Epoch, Roster};
use crate::leaderless::outbox::Promise;
use crate::leaderless::survey::Leftovers;
use crate::leaderless::view::View;

impl Node {
    /// Whether a message is from the store that its sender is known by. A new store has to be registered first, so that
    /// what an old one has promised is not added to what the new one does.
    pub(super) fn recognise(&mut self, from: NodeId, store: StoreId, body: &Body) -> bool {
        if self.view.member(from).is_none() {
            return true;
        }
        match self.roster.known(from) {
            Some((_, known)) if known == store => true,
            None => {
                if !matches!(body, Body::Register { .. }) {
                    self.roster.note(from, 0, store);
                    self.fence = self.write_roster();
                }
                true
            }
            Some(_) if matches!(body, Body::Register { .. } | Body::Roster(_) | Body::View(_)) => true,
            Some(_) => {
                self.refuse(from, "the sender's store ID is not the registered one");
                self.send_roster(from);
                false
            }
        }
    }

    /// Sends the roster once it is durable: a founder that finds itself in it relies on that.
    pub(crate) fn send_roster(&mut self, to: NodeId) {
        self.promise(self.fence, Promise::Roster(to));
    }

    pub(super) fn roster_is_durable(&mut self, to: NodeId) {
        let roster = self.roster.clone();
        self.send(to, Body::Roster(roster), Urgency::Normal);
    }

    /// Says why a request of another epoch is not carried out, and sends what the other lacks.
    pub(crate) fn refuse_epoch(&mut self, from: NodeId, epoch: Epoch) -> Refusal {
        if epoch.view > self.epoch.view {
            return Refusal::OwnerBehind;
        }
        if epoch.view < self.epoch.view {
            let view = self.view.clone();
            self.send(from, Body::View(view), Urgency::Normal);
            return Refusal::StaleView;
        }
        self.send_roster(from);
        Refusal::StaleRoster
    }

    /// A node says that it has a new store.
    pub(super) fn registered(&mut self, from: NodeId, generation: u32, store: StoreId) {
        if self.view.member(from).is_none() {
            return self.refuse(from, "store registration from a non-member");
        }
        if !self.roster.may_know(from, generation) {
            return self.refuse(from, "store generation out of range");
        }
        if self.roster.note(from, generation, store) {
            self.event(Event::Replaced { node: from, store });
            self.roster_changed();
        }
        self.send_roster(from);
    }

    pub(super) fn roster_received(&mut self, from: NodeId, roster: &Roster) {
        if roster.stores.len() > 2 * View::MEMBERS_MAX {
            return self.refuse(from, "the roster has too many nodes");
        }
        if !roster.stores.iter().all(|(node, (generation, _))| self.roster.may_know(*node, *generation)) {
            return self.refuse(from, "store generation out of range");
        }
        if self.is_foreign(roster) {
            return self
                .refuse(from, "the sender appears to be from another cluster; check the peer addresses");
        }
        if !self.is_kin(from, roster) {
            return;
        }
        if self.roster.merge(roster) {
            self.roster_changed();
        }
        match roster.known(self.config.node) {
            Some((generation, store)) if store == self.store && generation <= self.standing.generation => {
                self.confirmed(from)
            }
            Some(registered) => self.rejoin_if_replaced(from, registered),
            None => {}
        }
        // Two nodes that each lack what the other has would refuse each other for ever. Rosters only grow, and the answer
        // holds all of theirs, so that it is not answered in turn.
        if self.roster.is_news_to(roster) {
            self.send_roster(from);
        }
    }

    /// Whether the roster identifies the storage's cluster.
    pub(crate) fn has_cluster(&self) -> bool {
        self.standing.filled > 0 || self.standing.leftovers == Leftovers::Everything
    }

    /// Store IDs are random, so only rosters of one cluster share any. An empty roster is a request for this node's.
    fn is_foreign(&self, roster: &Roster) -> bool {
        let is_related = roster.stores.iter().any(|(node, (_, store))| self.roster.has(*node, *store));
        self.has_cluster() && !roster.stores.is_empty() && !is_related
    }

    /// Checks the generation and store that another node knows this one by.
    pub(crate) fn rejoin_if_replaced(&mut self, peer: NodeId, (generation, store): (u32, StoreId)) {
        // Of two stores of one generation the greater counts, except that the first founder stands.
        let wins_tie = store != self.store && (generation == 0 || store > self.store);
        if generation > self.standing.generation || (generation == self.standing.generation && wins_tie) {
            if !self.layout.used().is_empty() {
                self.event(Event::RolledBack { peer });
            }
            self.rejoin(generation);
        }
    }

    /// Registers as a new generation and catches up, because a later state of this node has made promises that this
    /// storage lacks.
    pub(crate) fn rejoin(&mut self, after: u32) {
        let this = self.config.node;
        self.standing.generation = after.max(self.standing.generation).saturating_add(1);
        self.standing.is_full = false;
        self.standing.is_founding = false;
        self.standing.filled = 0;
        // What it has may have been deleted since, and so may the deletions.
        self.standing.leftovers = Leftovers::Everything;
        self.roster.note(this, self.standing.generation, self.store);
        self.write_standing();
        self.change_actor();
        self.ordinals.skip(self.rng.next_u64() as u8);
        self.clock.catch_up();
        self.restart_marks();
        self.roster_changed();
        self.event(Event::Filling { epoch: self.view.epoch });
        self.start_survey();
        self.start_filling();
    }

    fn roster_changed(&mut self) {
        self.fence = self.write_roster();
        // Who has another store now has yet to be filled.
        self.filled_by.clear();
        let hash = self.roster.hash();
        if hash != self.epoch.roster {
            self.epoch.roster = hash;
            self.restart_operations();
        }
    }

    pub(super) fn view_received(&mut self, from: NodeId, view: View) {
        if view.validate().is_err() {
            return self.refuse(from, "invalid view");
        }
        if view.epoch < self.view.epoch {
            let view = self.view.clone();
            return self.send(from, Body::View(view), Urgency::Normal);
        }
        if view.epoch == self.view.epoch && view != self.view {
            return self
                .refuse(from, "the sender has a different view of the same epoch; check `Config::view`");
        }
        if view.epoch - self.view.epoch > VIEWS_MISSED_MAX {
            return self.refuse(from, "the view's epoch is too far ahead");
        }
        self.follow(view, from);
    }

    /// Takes over a view, unless it is old, or can't follow the one that this node has.
    pub(super) fn adopt(&mut self, view: View, known: Known, from: NodeId) {
        if view.epoch <= self.view.epoch || view.validate().is_err() {
            return;
        }
        if !view.may_follow(&self.view) {
            return self.refuse(from, "the view cannot follow the current one");
        }
        let this = self.config.node;
        let old = std::mem::replace(&mut self.view, view);
        self.epoch.view = self.view.epoch;
        self.completing.retain(|completing| completing.is_after(&self.view));
        self.config.strategy.prepare(&self.view.members, self.view.next.as_deref());
        self.layout.update(&self.config, &self.view);
        self.suspected.retain(|node| self.view.member(*node).is_some());
        let was_full = self.standing.is_full;
        if !self.view.is_member(this) {
            // Quorums no longer need it, so it misses what they write: if it comes back, it has to be filled.
            self.standing.is_full = false;
        }
        if old.epoch > 0 && self.view.is_member(this) {
            let same = old.members == self.view.members && old.replicas == self.view.replicas;
            let completed =
                old.next.as_ref() == Some(&self.view.members) && old.replicas == self.view.replicas;
            if completed && self.standing.filled >= old.epoch {
                self.standing.is_full = true;
            } else if !same {
                // It owns keys now that it was not filled with.
                self.standing.is_full = false;
            }
        }
        let owns_others = old.epoch > 0 && (old.next.is_some() || old.members != self.view.members);
        if owns_others {
            self.standing.leftovers = self.standing.leftovers.max(Leftovers::Unowned);
            self.start_survey();
        }
        if known == Known::New {
            self.write_standing();
            self.fence = self.write_view();
            self.event(Event::View { epoch: self.view.epoch });
            if !self.peers.is_starting() {
                self.greet_all();
            }
        }
        if self.view.is_member(this) && !self.standing.is_full && (was_full || old.epoch == 0) {
            self.event(Event::Filling { epoch: self.view.epoch });
        }
        self.start_filling();
        self.restart_operations();
    }
}

/// How many views a node may have missed. One that was away for more is started anew, with a view of today.
const VIEWS_MISSED_MAX: u64 = 1 << 20;

/// Whether a view is the one that was stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Known {
    Stored,
    New,
}
