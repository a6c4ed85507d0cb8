//! Routes messages, storage results and deferred actions to the components.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, Scanned};

use super::Node;
use crate::maintenance::state_transfer::{TransferSource, takes_incomplete};
use crate::maintenance::storage_scan::{Maintenance, StorageScan};
use crate::replication::context::{Asker, Ctx, Deferred};
use crate::replication::coordinator::{Background, Coordinator, Effect};
use crate::replication::membership::roster;
use crate::replication::replica::{Job, Observer, Replica};
use crate::types::error::Refusal;
use crate::types::io::ScanId;
use crate::types::message::control::Control;
use crate::types::message::exchange::Exchange;
use crate::types::message::{Answer, Ask, Body, Epoch, Message, Reply, Request};
use crate::types::record::{Record, Traits};

/// The components that follow what happens to the replica's records.
pub(super) struct Observers<'a> {
    coordinator: &'a mut Coordinator,
    storage_scan: &'a mut StorageScan,
    maintenance: &'a mut Maintenance,
    transfer_source: &'a mut TransferSource,
}

impl Observer for Observers<'_> {
    fn changed(&mut self, cx: &Ctx, key: &Key, before: Traits, after: Traits) {
        self.storage_scan.changed(cx, self.maintenance, key, before, after);
        self.transfer_source.written(cx, key);
    }

    fn damaged(&mut self, cx: &mut Ctx, key: &Key) {
        self.maintenance.repair.report(cx, key);
    }

    fn repaired(&mut self, key: &Key) {
        self.maintenance.repair.repaired(key);
    }

    fn contended(&mut self, key: &Key) {
        self.coordinator.forget_promise(key);
    }

    fn push(&mut self, cx: &mut Ctx, to: NodeId, key: &Key, record: Option<(&Record, &Bytes)>, batch: u64) {
        self.maintenance.anti_entropy.push.send(cx, to, key, record, batch);
    }
}

impl Node {
    pub(super) fn split_replica(&mut self) -> (&mut Replica, &mut Ctx, Observers<'_>) {
        let Self { replica, cx, coordinator, storage_scan, maintenance, transfer_source, .. } = self;
        (replica, cx, Observers { coordinator, storage_scan, maintenance, transfer_source })
    }

    pub(super) fn submit(&mut self, key: Key, job: Job) {
        let (replica, cx, mut observers) = self.split_replica();
        replica.submit(cx, &mut observers, key, job);
    }

    pub(super) fn submit_transferred(&mut self) {
        for (key, job) in self.transfer.take_jobs() {
            self.submit(key, job);
        }
    }

    /// Routes the coordinator's effects and releases the queued messages.
    ///
    /// A release can add a hello or ping that describes the node. To keep those in order, call this before
    /// using `peers` directly, and before changing the view, roster or standing.
    pub(super) fn flush(&mut self) {
        while let Some(effect) = self.coordinator.pop_effect() {
            match effect {
                Effect::HandOff(write) => self.handoff.track(&self.cx, write),
                Effect::Rebuild { key, record } => self.submit(key, Job::Rebuild { record }),
                Effect::RebuildFailed(key) => self.maintenance.repair.failed(key),
            }
        }
        self.peers.flush(&mut self.cx);
    }

    /// Handles loopback messages and the actions whose writes are durable, until none is left.
    pub(super) fn settle(&mut self) {
        loop {
            self.flush();
            let message = if self.peers.is_starting() { None } else { self.cx.outbox.loopback.pop_front() };
            if let Some(message) = message {
                self.deliver(self.cx.config.node, message);
            } else if let Some(action) = self.cx.outbox.pop_durable() {
                self.run_deferred(action);
            } else {
                return;
            }
        }
    }

    /// Runs an action whose write has become durable.
    fn run_deferred(&mut self, action: Deferred) {
        let cx = &mut self.cx;
        match action {
            Deferred::Answer { to, call, answer } => self.replica.answer(cx, 0, to, call, answer),
            Deferred::Ordinals(reserved) => {
                cx.ordinals.reserved(reserved);
                self.coordinator.resume_waiting(cx);
            }
            Deferred::Clock(reserved) => {
                cx.clock.reserved(reserved);
                self.coordinator.resume_waiting(cx);
            }
            Deferred::Mark { generation, counter } => self.peers.mark_is_durable(cx, generation, counter),
            Deferred::Roster(to) => cx.send(to, Body::Roster(cx.roster.clone()), Urgency::Normal),
            Deferred::Send { to, epoch, body } if epoch == cx.epoch => cx.send(to, *body, Urgency::Bulk),
            Deferred::Send { .. } => {}
            Deferred::Transferred { transfer, refused } => {
                self.transfer.record_stored(cx, transfer, refused);
                self.submit_transferred();
            }
            Deferred::Compared { asker: Asker::Transfer { id, source }, lacking } => {
                self.transfer.compared(cx, id, source, lacking)
            }
            Deferred::Compared { asker: Asker::Peer(peer), lacking } => {
                self.offers.compared(cx, peer, lacking)
            }
            Deferred::CaughtUp { epoch } => {
                if !self.transfer.finish(cx, epoch) {
                    self.restart_transfer();
                }
                self.membership.agreement.caught_up(&mut self.cx);
            }
        }
    }

    /// Handles a message from the network, or holds it until the sender is verified.
    pub(super) fn receive(&mut self, from: NodeId, message: Message) {
        let cx = &mut self.cx;
        let peers = &mut self.peers;
        peers.prune(cx);
        cx.heard_from(from);
        if let Some(autopilot) = &mut self.procedures.autopilot {
            autopilot.heard_from(cx, from);
        }
        if peers.is_forsaken(from) {
            self.transfer.returned(from);
        }
        let store = message.store;
        let is_verified = peers.is_verified(cx, from, &message);
        let is_accepted = match &message.body {
            Body::Hello(_) | Body::Outdated | Body::Ping(_) | Body::Pong(_) => true,
            Body::Control(_) | Body::List(_) | Body::Listed(_) if is_verified => true,
            body if is_verified => {
                if !roster::recognise(cx, from, store, Some(body)) {
                    return;
                }
                true
            }
            Body::Control(control) => match **control {
                Control::Seek(_) => true,
                // The handshake agrees on this view only once both nodes have its plan.
                Control::View(_) if peers.has_met(from, store) => true,
                // Nodes with rival views still vote on the next one, for which they need the same roster.
                _ => control.is_voting() && peers.is_rival(cx, from),
            },
            Body::Roster(_) => peers.is_rival(cx, from),
            _ => false,
        };
        if is_accepted { self.deliver(from, message) } else { peers.hold(cx, from, message) }
    }

    /// Passes an accepted message to its component.
    fn deliver(&mut self, from: NodeId, message: Message) {
        let cx = &mut self.cx;
        let peers = &mut self.peers;
        let Message { store, epoch, .. } = message;
        match message.body {
            Body::Request { call, key, manner, ask: Ask::Hint { owner, record } } => {
                self.handoff.requested(cx, Request { from, epoch, call, key, manner }, owner, record);
            }
            // A page that is still in flight could bring back the deleted value. The purge comes again.
            Body::Request { ask: Ask::Purge { .. }, .. } if self.transfer.is_active() => {}
            Body::Request { call, key, manner, ask } => {
                let (replica, cx, mut observers) = self.split_replica();
                replica.requested(cx, &mut observers, Request { from, epoch, call, key, manner }, ask);
            }
            Body::Reply { call, answer } => self.answered(Reply { from, store, epoch, call }, answer),
            Body::View(view) => self.view_received(from, view.into()),
            Body::Roster(roster) => self.roster_received(from, &roster),
            Body::Register { generation } => self.registered(from, epoch, generation, store),
            Body::Standing { filled, asks } => {
                self.membership.standing_received(cx, from, epoch, filled, asks);
                self.complete_views();
            }
            Body::Pull { .. } => peers.greet(cx, from),
            Body::Compare { .. } => self.maintenance.anti_entropy.receive(cx, from, message),
            Body::Hello(hello) => {
                self.hello_received(from, epoch.view, &hello);
                self.release_held();
            }
            Body::Outdated => {
                peers.reject_outdated(cx, from);
                self.release_held();
            }
            Body::Ping(ping) => peers.ping_received(cx, from, store, ping),
            Body::Pong(ping) => peers.pong_received(cx, from, ping),
            Body::List(list) => self.scans.requested(cx, from, epoch, list),
            #[cfg(feature = "driver")]
            Body::Listed(listed) => self.scans.listed(cx, from, store, epoch, listed),
            #[cfg(not(feature = "driver"))]
            Body::Listed(_) => {}
            Body::Control(control) => self.control_received(from, store, epoch, *control),
            Body::Exchange(exchange) => self.exchange(from, epoch, *exchange),
        }
    }

    /// Ends the start if the peers have answered, and handles the held messages that may now pass.
    pub(super) fn release_held(&mut self) {
        self.peers.end_start(&self.cx);
        self.peers.update_clock_check(&mut self.cx);
        if !self.peers.is_starting() {
            for node in std::mem::take(&mut self.forsaken_early) {
                self.forsake(node);
            }
        }
        for _ in 0..self.peers.releasable() {
            if let Some((from, message)) = self.peers.next_held(&self.cx) {
                self.flush();
                self.receive(from, message);
            }
        }
    }

    /// Routes a message of state transfer, or of the handover of moved keys.
    fn exchange(&mut self, from: NodeId, epoch: Epoch, exchange: Exchange) {
        let Self { cx, replica, maintenance, .. } = self;
        match exchange {
            Exchange::Pull(pull) => {
                if epoch == cx.epoch && takes_incomplete(cx, &self.peers, from) {
                    self.keep_records();
                }
                self.transfer_source.requested(&mut self.cx, &mut self.peers, from, epoch, pull);
            }
            Exchange::Page(page) => {
                self.transfer.page_received(cx, from, epoch, page);
                self.submit_transferred();
            }
            Exchange::Offer { .. } if !cx.accepts_epoch(from, epoch) => {}
            Exchange::Offer { number, digests } => {
                for (key, job) in self.offers.received(cx, from, number, digests) {
                    self.submit(key, job);
                }
            }
            Exchange::Lacks { number, keys } => {
                let step = self.storage_scan.offer_answered(cx, replica, maintenance, from, number, keys);
                self.after_scan(step);
            }
        }
    }

    /// Routes a replica's reply to the component that has sent the request.
    fn answered(&mut self, reply: Reply, answer: Answer) {
        // Request numbers start again in each process incarnation.
        if reply.call.boot != self.cx.boot {
            return;
        }
        if answer == Answer::Refused(Refusal::Drift) && reply.from != self.cx.config.node {
            // The peer's clock may have been set since the last handshake.
            if self.cx.clock_lead(reply.from).is_some_and(|lead| lead <= self.cx.config.drift_max) {
                self.peers.greet(&mut self.cx, reply.from);
            }
            self.cx.clock.doubt();
            self.correct_clock();
        }
        let Some(answer) = self.coordinator.answered(&mut self.cx, reply, answer) else {
            return;
        };
        // No operation waits for it. Request numbers are unique, so at most one of these components does.
        let Self { cx, replica, maintenance, .. } = self;

        if let Some(took) = self.handoff.answered(cx, reply, &answer) {
            self.coordinator.record_write_time(took);
        }
        if let Some(key) = maintenance.anti_entropy.push.answered(cx, reply, &answer) {
            self.coordinator.run_background(cx, key, Background::Settle);
        }
        self.transfer_source.answered(cx, &mut self.peers, reply, &answer);
        let step = self.storage_scan.answered(cx, replica, maintenance, reply, &answer);
        self.after_scan(step);
    }

    pub(super) fn scanned(&mut self, id: ScanId, page: Scanned) {
        let Self { cx, replica, maintenance, .. } = self;
        if self.storage_scan.is_reading(id) {
            let step = self.storage_scan.scanned(cx, replica, maintenance, page);
            self.after_scan(step);
        } else if self.sweep.is_reading(id) {
            self.sweep.scanned(cx, maintenance, page);
        } else if self.scans.is_serving(id) {
            self.scans.scanned(cx, replica, id, page);
        } else {
            self.transfer_source.scanned(cx, &mut maintenance.repair, id, page);
        }
    }
}
