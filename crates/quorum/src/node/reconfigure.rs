//! Restarts the affected components when the view, the roster or the trust in this node's storage changes.

use quorate_core::{NodeId, StoreId};

use super::Node;
use crate::maintenance::state_transfer::{Mode, StateTransfer, send_losses};
use crate::maintenance::storage_scan::Step;
use crate::replication::context::standing::Leftovers;
use crate::replication::membership::{check_view, roster};
use crate::replication::peers::Witness;
use crate::types::io::Event;
use crate::types::message::Epoch;
use crate::types::message::handshake::Hello;
use crate::types::roster::Roster;
use crate::types::view::{PlannedView, View};

/// Whether a view was read from this node's storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    Stored,
    New,
}

impl Node {
    /// Queues a view that no procedure has proposed.
    pub(super) fn submit_view(&mut self, view: View) {
        if let Err(reason) = self.membership.submit(&mut self.cx, view) {
            self.cx.refuse(self.cx.config.node, reason);
        }
        self.complete_views();
    }

    pub(super) fn view_received(&mut self, from: NodeId, value: PlannedView) {
        if !check_view(&mut self.cx, from, &value.view) {
            return;
        }
        let witness = self.peers.witness(from, &value);
        if witness == Witness::Configured && value.view.epoch > self.cx.view.epoch {
            // It may have caught up since its last hello.
            self.flush();
            self.peers.greet(&mut self.cx, from);
        }
        if let Some(value) = self.membership.follow(&mut self.cx, value, witness) {
            self.adopt(value, Origin::New);
        }
        self.complete_views();
    }

    /// Adopts the views that are due.
    pub(super) fn complete_views(&mut self) {
        while let Some((value, notify)) = self.membership.next_view(&mut self.cx, &self.peers) {
            self.adopt(value, Origin::New);
            for node in notify {
                self.cx.send_view(node);
            }
        }
        self.flush();
    }

    /// Makes a view current, and restarts the work that depends on the placement of keys.
    pub(super) fn adopt(&mut self, value: PlannedView, origin: Origin) {
        self.flush();
        let epoch = self.cx.epoch;
        let was_serving = self.cx.standing.is_caught_up || self.cx.view.epoch == 0;
        let was_listed = self.cx.view.member(self.cx.config.node).is_some();
        let Some(keys_moved) = self.membership.install(&mut self.cx, value) else { return };
        self.transfer_source.view_changed();
        if keys_moved {
            self.restart_scan();
        }
        {
            self.procedures.view_changed(&self.cx);
            self.follow_join(was_listed, self.cx.standing.transferred_epoch < epoch.view);
        }
        let cx = &mut self.cx;
        if origin == Origin::New {
            cx.write_standing();
            cx.outbox.epoch_batch = cx.write_view();
            cx.event(Event::View { epoch: cx.view.epoch });
            self.peers.forget_forsaken(cx, |cx, node| !cx.view.is_member(node));
            self.peers.greet_all(cx);
        }
        if cx.is_member() && !cx.standing.is_caught_up && was_serving {
            cx.event(Event::Filling { epoch: cx.view.epoch });
        }
        self.restart_transfer();
        self.restart_operations(self.cx.epoch != epoch);
    }

    fn restart_operations(&mut self, is_new_epoch: bool) {
        self.coordinator.restart_all(&mut self.cx);
        self.flush();
        if is_new_epoch {
            self.maintenance.repair.epoch_changed(&self.cx);
        }
    }

    /// Handles a peer's registration of its store. A new store starts a new epoch, in which the old one's
    /// answers do not count.
    pub(super) fn registered(&mut self, from: NodeId, epoch: Epoch, generation: u32, store: StoreId) {
        if !roster::check_registration(&mut self.cx, from, epoch, generation) {
            return;
        }
        let had_store = self.cx.roster.known(from).is_some();
        if self.cx.roster.note(from, generation, store) {
            if had_store {
                self.cx.event(Event::Replaced { node: from, store });
            }
            self.roster_changed();
        }
        self.cx.send_roster(from);
        send_losses(&mut self.cx, from);
    }

    /// Merges a peer's roster, which may confirm this node's bootstrap or show that its store was replaced.
    pub(super) fn roster_received(&mut self, from: NodeId, theirs: &Roster) {
        if !roster::check(&mut self.cx, from, theirs) {
            return;
        }
        match self.membership.verify_cluster(&mut self.cx, from, theirs) {
            Some(true) => self.complete_views(),
            Some(false) if self.cx.view.member(from).is_none() => return,
            _ => {}
        }
        if self.cx.roster.merge(theirs) {
            self.roster_changed();
        }
        match theirs.known(self.cx.config.node) {
            Some((generation, store))
                if store == self.cx.store && generation <= self.cx.standing.generation =>
            {
                self.transfer.bootstrap_confirmed(&self.cx, from);
            }
            Some(registered) => self.rejoin_if_replaced(from, registered),
            None => {}
        }
        // Two nodes that each lack an entry of the other would refuse each other forever. The answer includes
        // all their entries, so it is not answered in turn.
        if self.cx.roster.is_news_to(theirs) {
            self.cx.send_roster(from);
        }
    }

    fn roster_changed(&mut self) {
        self.cx.update_loss();
        if self.membership.roster_changed(&mut self.cx) {
            self.restart_operations(true);
        }
    }

    /// Completes a handshake. A compatible peer may show that this node's storage is out of date.
    pub(super) fn hello_received(&mut self, from: NodeId, epoch: u64, hello: &Hello) {
        if !self.peers.hello_received(&mut self.cx, from, epoch, hello) {
            return;
        }
        if let Some(generation) = self.peers.detect_rollback(&mut self.cx, from, hello) {
            self.rejoin(generation);
        }
        // New storage learns this from the roster, which also lists the cluster's stores.
        match hello.registered {
            Some(registered) if self.cx.has_cluster() => self.rejoin_if_replaced(from, registered),
            _ => {}
        }
        if hello.has_forsaken {
            self.keep_records();
        }
        if epoch < self.cx.view.epoch || (self.cx.plan.is_some() && !hello.has_plan) {
            self.cx.send_view(from);
        }
    }

    fn rejoin_if_replaced(&mut self, peer: NodeId, registered: (u32, StoreId)) {
        if roster::is_replaced(&mut self.cx, peer, registered) {
            self.rejoin(registered.0);
        }
    }

    /// Registers as a new generation and catches up, because a later state of this node has made promises
    /// that this storage lacks.
    pub(super) fn rejoin(&mut self, after: u32) {
        let cx = &mut self.cx;
        let forsaken = cx.open_loss();
        roster::next_generation(cx, after);
        self.peers.remember_cluster(cx);
        self.peers.forget_forsaken(cx, |_, _| true);
        self.replica.change_actor(cx);
        cx.ordinals.skip(cx.rng.next_u64() as u8);
        cx.clock.catch_up();
        self.peers.withdraw_mark();
        self.replica.new_mark(cx);
        self.roster_changed();
        self.cx.event(Event::Filling { epoch: self.cx.view.epoch });
        self.restart_scan();
        self.restart_transfer();
        // Peers can report one loss in several steps.
        for node in forsaken {
            self.forsake(node);
        }
    }

    /// Keeps the records of outdated storage, because no replica is known to hold anything newer.
    pub(super) fn keep_records(&mut self) {
        if self.cx.standing.leftovers != Leftovers::Everything {
            return;
        }
        self.peers.remember_cluster(&mut self.cx);
        self.cx.standing.leftovers = Leftovers::Unowned;
        self.cx.write_standing();
        self.restart_scan();
        self.restart_transfer();
    }

    pub(super) fn restart_scan(&mut self) {
        self.storage_scan.restart(&self.cx, &mut self.maintenance);
    }

    pub(super) fn after_scan(&mut self, step: Step) {
        match step {
            Step::Continue => {}
            Step::Blocked => self.restart_transfer(),
            Step::Cleaned => self.wake_transfer(),
        }
    }

    pub(super) fn restart_transfer(&mut self) {
        let mode = if self.storage_scan.is_blocked() { Mode::Probe } else { Mode::Pull };
        self.transfer.restart(&mut self.cx, mode);
        self.membership.agreement.standing_changed(&mut self.cx);
        self.flush();
    }

    /// State transfer waits for the removal of leftovers, unless that waits for a probe of the sources.
    pub(super) fn may_pull(&self) -> bool {
        !self.peers.is_starting()
            && (self.cx.standing.leftovers == Leftovers::Nothing || self.storage_scan.is_blocked())
    }

    pub(super) fn wake_transfer(&mut self) {
        let has_probed = self.may_pull() && self.transfer.wake(&mut self.cx, &mut self.peers);
        self.submit_transferred();
        if has_probed && StateTransfer::can_restore(&self.cx) {
            self.storage_scan.unblock();
            self.restart_transfer();
        } else if has_probed {
            self.keep_records();
        }
    }
}
