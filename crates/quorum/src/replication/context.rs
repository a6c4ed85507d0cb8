//! The state that all components of a node share: its configuration, cluster view, clocks and outbox.

mod backlog;
mod clock_check;
mod losses;
pub(crate) mod metadata;
mod outbox;
mod silence;
pub(crate) mod standing;
mod time;
mod unmerged;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{BootId, NodeId, Rng, StoreId, Time};
use quorate_storage::internal::clock::StampClock;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, KeyspaceId};

pub(crate) use self::backlog::Backlog;
pub(crate) use self::clock_check::ClockCheck;
pub(crate) use self::outbox::{Asker, Deferred, Outbox};
use self::standing::{Leftovers, Standing};
use crate::types::config::Config;
use crate::types::error::Refusal;
use crate::types::io::{Event, Output};
use crate::types::keyspace::{DataType, Manner};
use crate::types::layout::Layout;
use crate::types::message::control::Control;
use crate::types::message::losses::Losses;
use crate::types::message::{Answer, Ask, Body, CallId, Epoch, Message};
use crate::types::progress::Progress;
use crate::types::roster::Roster;
use crate::types::version::Ordinals;
use crate::types::view::{Owners, Plan, PlannedView, View, Zone};

/// The context that the node passes to a component with each call. It holds no component.
#[derive(Clone, Debug)]
pub(crate) struct Ctx {
    pub(crate) config: Config,
    /// Identifies this process incarnation.
    pub(crate) boot: BootId,
    /// Identifies this node's stored data.
    pub(crate) store: StoreId,
    /// The ID under which the replica assigns dots.
    pub(crate) actor: StoreId,
    pub(crate) now: Time,
    pub(crate) rng: Rng,
    /// Issues the timestamps of last-writer-wins values.
    pub(crate) clock: StampClock,
    /// Issues register tags and Paxos ballots.
    pub(crate) ordinals: Ordinals,
    pub(crate) view: View,
    /// The plan of the membership change in progress, if a procedure has begun it.
    pub(crate) plan: Option<Plan>,
    /// A submitted view that waits for its members to catch up or to agree. It is stored with the current
    /// one.
    pub(crate) pending_view: Option<View>,
    pub(crate) layout: Layout,
    /// Each node's store ID and generation.
    pub(crate) roster: Roster,
    /// The versions of the view and the roster. A quorum is counted within one epoch.
    pub(crate) epoch: Epoch,
    pub(crate) standing: Standing,
    pub(crate) losses: Losses,
    /// The members that this node has [yet to merge](mod@unmerged) since its cluster was restored.
    pub(crate) unmerged: Vec<NodeId>,
    /// The nodes that the failure detector suspects.
    pub(crate) suspected: BTreeSet<NodeId>,
    /// For each node of the view that has sent nothing since it was asked something, when it was first asked.
    pub(crate) unanswered: BTreeMap<NodeId, Time>,
    /// The peers that have not passed the driver's last probe.
    pub(crate) unconfirmed: BTreeSet<NodeId>,
    /// For each peer, the local time of the last handshake and the peer's wall clock then.
    pub(crate) peer_clocks: BTreeMap<NodeId, (Time, Time)>,
    /// How this node's wall clock compares with those.
    pub(crate) clock_check: ClockCheck,
    pub(crate) outbox: Outbox,
    pub(crate) backlog: Backlog,
    pub(crate) counts: Progress,
    /// The pages that state transfer and the storage scan have handled.
    pub(crate) pages: u64,
    /// A bound on the internal caps, which simulations lower.
    pub(crate) cap_max: usize,
}

/// What a node is to a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    /// One of the key's replicas.
    Current,
    /// A replica once the membership change in progress is complete.
    Joining,
    /// No replica.
    Outsider,
}

impl Ctx {
    /// An internal limit: the usual one, unless a simulation has lowered it.
    pub(crate) fn cap(&self, usual: usize) -> usize {
        usual.min(self.cap_max)
    }

    /// The size of a page of the local storage.
    pub(crate) fn page_bytes(&self) -> usize {
        (self.config.fill_bytes_max as usize).min(PAGE_BYTES_MAX)
    }

    pub(crate) fn zone(&self) -> Zone {
        self.view.member(self.config.node).map_or(Zone::default(), |member| member.zone)
    }

    /// The other current and joining members.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.view.nodes().into_iter().filter(|node| *node != self.config.node).collect()
    }

    pub(crate) fn is_member(&self) -> bool {
        self.view.is_member(self.config.node)
    }

    pub(crate) fn is_suspected(&self, node: NodeId) -> bool {
        node != self.config.node && self.suspected.contains(&node)
    }

    /// Whether the roster identifies the storage's cluster.
    pub(crate) fn has_cluster(&self) -> bool {
        self.standing.transferred_epoch > 0 || self.standing.leftovers == Leftovers::Everything
    }

    pub(crate) fn planned_view(&self) -> PlannedView {
        PlannedView { view: self.view.clone(), plan: self.plan.clone() }
    }

    /// The replication factor once the change in progress, if any, is complete.
    pub(crate) fn next_replicas(&self) -> u8 {
        self.plan.as_ref().map_or(self.view.replicas, |plan| plan.replicas)
    }

    /// The view that completes the change in progress.
    pub(crate) fn completed_view(&self) -> View {
        View { replicas: self.next_replicas(), ..self.view.complete() }
    }

    /// The key's replicas, in order of preference.
    pub(crate) fn owners(&self, key: &Key) -> Owners {
        self.view.owners(&*self.config.strategy, key, self.next_replicas())
    }

    /// What this node is to a key.
    pub(crate) fn role(&self, key: &Key) -> Role {
        if self.view.next.is_none() && self.view.members.len() <= usize::from(self.view.replicas) {
            // Each member holds all keys, so the placement need not be computed.
            return if self.is_member() { Role::Current } else { Role::Outsider };
        }
        let owners = self.owners(key);
        if owners.has_current(self.config.node) {
            Role::Current
        } else if owners.has(self.config.node) {
            Role::Joining
        } else {
            Role::Outsider
        }
    }

    pub(crate) fn is_current_replica(&self, key: &Key) -> bool {
        self.role(key) == Role::Current
    }

    pub(crate) fn manner_of(&self, keyspace: KeyspaceId) -> Option<Manner> {
        self.config.keyspaces.get(&keyspace).map(|keyspace| keyspace.manner())
    }

    pub(crate) fn data_type_of(&self, keyspace: KeyspaceId) -> Option<DataType> {
        self.config.keyspaces.get(&keyspace)?.data_type()
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.counts.count(&event);
        self.outbox.push(Output::Event(event));
    }

    /// Reports a dropped message.
    pub(crate) fn refuse(&mut self, from: NodeId, reason: &'static str) {
        self.event(Event::Refused { from, reason });
    }

    pub(crate) fn call(&self, operation: u64, attempt: u32) -> CallId {
        CallId { boot: self.boot, operation, attempt }
    }

    /// A request ID that belongs to no operation.
    pub(crate) fn new_call(&mut self) -> CallId {
        let number = self.outbox.next_number();
        self.call(number, 0)
    }

    /// Queues a message. One to this node itself is handled in the same turn, without being encoded.
    pub(crate) fn send(&mut self, to: NodeId, body: impl Into<Body>, urgency: Urgency) {
        let message = Message { store: self.store, epoch: self.epoch, body: body.into() };
        if to == self.config.node {
            self.outbox.loopback.push_back(message);
        } else {
            if let Body::Request { .. } | Body::Compare { .. } = message.body {
                self.expect_answer(to);
            }
            self.outbox.push(Output::Send { to, message, urgency });
        }
    }

    /// Sends to a peer ahead of the queued messages, without causing a handshake or ping.
    pub(crate) fn send_now(&mut self, to: NodeId, body: Body, urgency: Urgency) {
        self.outbox.release(to, Message { store: self.store, epoch: self.epoch, body }, urgency);
    }

    pub(crate) fn send_bulk_request(
        &mut self,
        to: NodeId,
        call: CallId,
        key: &Key,
        manner: Manner,
        ask: Ask,
    ) {
        self.send(to, Body::Request { call, key: key.clone(), manner, ask }, Urgency::Bulk);
    }

    pub(crate) fn reply(&mut self, to: NodeId, call: CallId, answer: Answer) {
        self.send(to, Body::Reply { call, answer }, Urgency::Normal);
    }

    /// Sends on the bulk lane once batch `sequence` and the epoch are durable, unless the epoch changes
    /// first.
    pub(crate) fn send_when_durable(&mut self, sequence: u64, to: NodeId, body: impl Into<Body>) {
        let sequence = sequence.max(self.outbox.epoch_batch);
        let body = body.into();
        if self.outbox.is_durable(sequence) {
            self.send(to, body, Urgency::Bulk);
        } else {
            self.outbox.defer(sequence, Deferred::Send { to, epoch: self.epoch, body: Box::new(body) });
        }
    }

    pub(crate) fn send_view(&mut self, to: NodeId) {
        if self.plan.is_some() {
            self.send_control(to, Control::View(self.planned_view()));
        } else {
            self.send(to, Body::View(self.view.clone()), Urgency::Normal);
        }
    }

    pub(crate) fn send_control(&mut self, to: NodeId, control: Control) {
        self.send(to, control, Urgency::Normal);
    }

    /// Sends the roster once it is durable, because an initial member that finds itself in it relies on that.
    pub(crate) fn send_roster(&mut self, to: NodeId) {
        if self.outbox.is_durable(self.outbox.epoch_batch) {
            self.send(to, Body::Roster(self.roster.clone()), Urgency::Normal);
        } else {
            self.outbox.defer(self.outbox.epoch_batch, Deferred::Roster(to));
        }
    }

    /// Sends a replica the view or roster that its refusal shows it to lack.
    pub(crate) fn update_replica(&mut self, to: NodeId, refusal: Refusal) {
        match refusal {
            Refusal::OwnerBehind => self.send_view(to),
            Refusal::StaleRoster => self.send_roster(to),
            _ => {}
        }
    }

    /// Refuses a request from another epoch, and sends its sender what it lacks.
    pub(crate) fn check_epoch(&mut self, from: NodeId, epoch: Epoch) -> Result<(), Refusal> {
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

    /// [`check_epoch`](Self::check_epoch) for messages that get no refusal. A sender that is ahead gets this
    /// node's old view, and answers with its own.
    pub(crate) fn accepts_epoch(&mut self, from: NodeId, epoch: Epoch) -> bool {
        let checked = self.check_epoch(from, epoch);
        if checked == Err(Refusal::OwnerBehind) {
            self.send_view(from);
        }
        checked.is_ok()
    }

    /// Whether the storage has stalled, or has kept this node waiting for as long as a coordinator waits
    /// before it asks again.
    pub(crate) fn is_storage_overdue(&self) -> bool {
        self.backlog.is_overdue(self.now, self.config.resend_after)
    }
}

/// Keeps a page, and the digests of its records, within one message.
pub(crate) const PAGE_BYTES_MAX: usize = 512 << 10;

/// A peer that takes longer to report its clock is greeted again. Until its first answer, it cannot make this
/// node unhealthy.
pub(crate) const ANSWER_WAIT: std::time::Duration = std::time::Duration::from_secs(3);
