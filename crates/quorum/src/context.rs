//! The state that all components of a node share: its configuration, cluster view, clocks and outbox.

pub(super) mod losses;
pub(super) mod metadata;
mod outbox;
mod silence;
mod time;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{BootId, NodeId, Rng, StoreId, Time};
use quorate_storage::internal::clock::StampClock;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, KeyspaceId};

use self::losses::Losses;
use self::metadata::{Leftovers, Standing};
pub(super) use self::outbox::{Asker, Deferred, Outbox};
use super::crdt::DataType;
use super::envelope::{Envelope, Payload, compat};
use super::layout::Layout;
use super::membership::message::Control;
use super::version::Ordinals;
use super::view::{Plan, PlannedView};
use crate::{
    Answer, Ask, Body, CallId, Config, Epoch, Event, Manner, Output, Owners, Progress, Refusal, Roster, View,
    Zone,
};

/// The context that the node passes to a component with each call. It holds no component.
#[derive(Clone, Debug)]
pub(super) struct Ctx {
    pub(super) config: Config,
    pub(super) boot: BootId,
    pub(super) store: StoreId,
    /// The ID under which the replica assigns dots.
    pub(super) actor: StoreId,
    pub(super) now: Time,
    pub(super) rng: Rng,
    pub(super) clock: StampClock,
    pub(super) ordinals: Ordinals,
    pub(super) view: View,
    pub(super) plan: Option<Plan>,
    /// A submitted view that waits for its members to catch up or to agree. It is stored with the current one.
    pub(super) pending_view: Option<View>,
    pub(super) layout: Layout,
    pub(super) roster: Roster,
    pub(super) epoch: Epoch,
    pub(super) standing: Standing,
    pub(super) losses: Losses,
    pub(super) suspected: BTreeSet<NodeId>,
    /// For each node of the view that has sent nothing since it was asked something, when it was first asked.
    pub(super) unanswered: BTreeMap<NodeId, Time>,
    /// The peers that have not passed the driver's last probe.
    pub(super) unconfirmed: BTreeSet<NodeId>,
    /// For each peer, the local time of the last handshake and the peer's wall clock then.
    pub(super) peer_clocks: BTreeMap<NodeId, (Time, Time)>,
    pub(super) outbox: Outbox,
    pub(super) counts: Progress,
    /// The pages that state transfer and the storage scan have handled.
    pub(super) pages: u64,
    /// A bound on the internal caps, which simulations lower.
    pub(super) cap_max: usize,
}

impl Ctx {
    pub(super) fn cap(&self, usual: usize) -> usize {
        usual.min(self.cap_max)
    }

    /// The size of a page of the local storage.
    pub(super) fn page_bytes(&self) -> usize {
        (self.config.fill_bytes_max as usize).min(PAGE_BYTES_MAX)
    }

    pub(super) fn zone(&self) -> Zone {
        self.view.member(self.config.node).map_or(Zone::default(), |member| member.zone)
    }

    pub(super) fn peers(&self) -> Vec<NodeId> {
        self.view.nodes().into_iter().filter(|node| *node != self.config.node).collect()
    }

    pub(super) fn is_member(&self) -> bool {
        self.view.is_member(self.config.node)
    }

    pub(super) fn is_suspected(&self, node: NodeId) -> bool {
        node != self.config.node && self.suspected.contains(&node)
    }

    /// Whether the roster identifies the storage's cluster.
    pub(super) fn has_cluster(&self) -> bool {
        self.standing.filled > 0 || self.standing.leftovers == Leftovers::Everything
    }

    pub(super) fn planned_view(&self) -> PlannedView {
        PlannedView { view: self.view.clone(), plan: self.plan.clone() }
    }

    /// The replication factor once the change in progress, if any, is complete.
    pub(super) fn next_replicas(&self) -> u8 {
        self.plan.as_ref().map_or(self.view.replicas, |plan| plan.replicas)
    }

    /// The view that completes the change in progress.
    pub(super) fn completed_view(&self) -> View {
        View { replicas: self.next_replicas(), ..self.view.complete() }
    }

    pub(super) fn owners(&self, key: &Key) -> Owners {
        self.view.owners(&*self.config.strategy, key, self.next_replicas())
    }

    /// Whether this node is a current or joining replica of the key, and whether it is a current one.
    pub(super) fn owns(&self, key: &Key) -> (bool, bool) {
        if self.view.next.is_none() && self.view.members.len() <= usize::from(self.view.replicas) {
            let is_member = self.is_member();
            return (is_member, is_member);
        }
        let owners = self.owners(key);
        (owners.has(self.config.node), owners.has_current(self.config.node))
    }

    pub(super) fn manner_of(&self, keyspace: KeyspaceId) -> Option<Manner> {
        self.config.keyspaces.get(&keyspace).map(|keyspace| keyspace.manner)
    }

    pub(super) fn data_type_of(&self, keyspace: KeyspaceId) -> Option<DataType> {
        self.config.keyspaces.get(&keyspace)?.data_type()
    }

    pub(super) fn event(&mut self, event: Event) {
        self.counts.count(&event);
        self.outbox.push(Output::Event(event));
    }

    /// Reports a dropped message.
    pub(super) fn refuse(&mut self, from: NodeId, reason: &'static str) {
        self.event(Event::Refused { from, reason });
    }

    pub(super) fn call(&self, operation: u64, attempt: u32) -> CallId {
        CallId { boot: self.boot, operation, attempt }
    }

    /// A request ID that belongs to no operation.
    pub(super) fn new_call(&mut self) -> CallId {
        let number = self.outbox.next_number();
        self.call(number, 0)
    }

    pub(super) fn send(&mut self, to: NodeId, payload: impl Into<Payload>, urgency: Urgency) {
        let envelope = Envelope { store: self.store, epoch: self.epoch, payload: payload.into() };
        if to == self.config.node {
            self.outbox.loopback.push_back(envelope);
        } else {
            if let Payload::Base(Body::Request { .. } | Body::Compare { .. }) = envelope.payload {
                self.expect_answer(to);
            }
            self.outbox.push(Output::Send { to, message: compat::encode(envelope), urgency });
        }
    }

    /// Sends to a peer ahead of the queued messages, without causing a handshake or ping.
    pub(super) fn send_now(&mut self, to: NodeId, payload: Payload, urgency: Urgency) {
        self.outbox.release(to, Envelope { store: self.store, epoch: self.epoch, payload }, urgency);
    }

    pub(super) fn send_bulk_request(
        &mut self,
        to: NodeId,
        call: CallId,
        key: &Key,
        manner: Manner,
        ask: Ask,
    ) {
        self.send(to, Body::Request { call, key: key.clone(), manner, ask }, Urgency::Bulk);
    }

    pub(super) fn reply(&mut self, to: NodeId, call: CallId, answer: Answer) {
        self.send(to, Body::Reply { call, answer }, Urgency::Normal);
    }

    /// Sends on the bulk lane once batch `sequence` and the epoch are durable, unless the epoch changes first.
    pub(super) fn send_when_durable(&mut self, sequence: u64, to: NodeId, payload: impl Into<Payload>) {
        let sequence = sequence.max(self.outbox.fence);
        let payload = payload.into();
        if self.outbox.is_durable(sequence) {
            self.send(to, payload, Urgency::Bulk);
        } else {
            self.outbox.defer(sequence, Deferred::Send { to, epoch: self.epoch, payload: Box::new(payload) });
        }
    }

    pub(super) fn send_view(&mut self, to: NodeId) {
        if self.plan.is_some() {
            self.send_control(to, Control::View(self.planned_view()));
        } else {
            self.send(to, Body::View(self.view.clone()), Urgency::Normal);
        }
    }

    pub(super) fn send_control(&mut self, to: NodeId, control: Control) {
        self.send(to, control, Urgency::Normal);
    }

    /// Sends the roster once it is durable, because an initial member that finds itself in it relies on that.
    pub(super) fn send_roster(&mut self, to: NodeId) {
        if self.outbox.is_durable(self.outbox.fence) {
            self.send(to, Body::Roster(self.roster.clone()), Urgency::Normal);
        } else {
            self.outbox.defer(self.outbox.fence, Deferred::Roster(to));
        }
    }

    /// Sends a replica the view or roster that its refusal shows it to lack.
    pub(super) fn update_replica(&mut self, to: NodeId, refusal: Refusal) {
        match refusal {
            Refusal::OwnerBehind => self.send_view(to),
            Refusal::StaleRoster => self.send_roster(to),
            _ => {}
        }
    }

    /// Refuses a request from another epoch, and sends its sender what it lacks.
    pub(super) fn check_epoch(&mut self, from: NodeId, epoch: Epoch) -> Result<(), Refusal> {
        if epoch == self.epoch {
            Ok(())
        } else if epoch.view > self.epoch.view {
            Err(Refusal::OwnerBehind)
        } else if epoch.view < self.epoch.view {
            self.send_view(from);
            Err(Refusal::StaleView)
        } else {
            self.send_roster(from);
            Err(Refusal::StaleRoster)
        }
    }

    /// [`check_epoch`](Self::check_epoch) for messages that get no refusal. A sender that is ahead gets this node's old
    /// view, and answers with its own.
    pub(super) fn accepts_epoch(&mut self, from: NodeId, epoch: Epoch) -> bool {
        let checked = self.check_epoch(from, epoch);
        if checked == Err(Refusal::OwnerBehind) {
            self.send_view(from);
        }
        checked.is_ok()
    }
}

/// Keeps a page, and the digests of its records, within one message.
pub(super) const PAGE_BYTES_MAX: usize = 512 << 10;
