//! The handshake that precedes all other traffic from a peer.
//!
//! Two nodes exchange hellos, and check that they belong to one cluster and place keys alike. Each also
//! reports the other's last known [`Mark`](crate::types::message::mark::Mark), which reveals storage that was
//! restored from an old copy. Messages from a peer are held until it has answered in this process
//! incarnation, and again after a view change.
//!
//! The submodules use what a hello carries: [`marks`] for rollbacks, [`drift`] for clocks, and [`addresses`].

mod addresses;
mod drift;
mod forsaken;
mod in_flight;
mod marks;
pub(crate) mod origin;

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;
use quorate_core::{NodeId, StoreId, Time};
use quorate_storage::KeyspaceId;
use quorate_storage::io::Urgency;
use xxhash_rust::xxh3::xxh3_64;

use self::in_flight::{InFlight, Transfer};
pub(crate) use self::marks::Marks;
use crate::replication::context::Ctx;
use crate::replication::context::standing::Leftovers;
use crate::types::error::OUTDATED;
use crate::types::io::Event;
use crate::types::message::addresses::Addresses;
use crate::types::message::handshake::Hello;
use crate::types::message::{Body, Message};
use crate::types::view::{PlannedView, View, put_view};

/// What this process incarnation knows about other nodes.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    links: BTreeMap<NodeId, Link>,
    /// Messages that wait for a handshake, with their arrival times.
    held: VecDeque<(Time, NodeId, Message)>,
    /// Set while the node waits for its first handshakes, and serves nothing.
    starting: Option<Starting>,
    marks: Marks,
    /// The last peer of another cluster whose roster has another store for this node's ID, and when it said
    /// so.
    claim: Option<(NodeId, Time)>,
    drift: drift::Drift,
    pub(crate) addresses: Addresses,
    pub(crate) origin: origin::Origin,
}

#[derive(Clone, Copy, Debug)]
struct Starting {
    /// When to greet the silent peers again.
    greet_at: Time,
    /// When to stop waiting for them.
    end: Time,
}

impl Starting {
    fn deadline(self) -> Time {
        self.greet_at.min(self.end)
    }
}

/// The handshake with one peer, and what it has shown.
#[derive(Clone, Debug, Default)]
struct Link {
    state: State,
    /// The view epoch in which the two nodes were found to agree.
    agreed: u64,
    /// The first setting that differs.
    mismatch: Option<&'static str>,
    /// The keyspaces that the peer's latest hello has listed.
    keyspaces: Option<Vec<KeyspaceId>>,
    greet_at: Time,
    /// The counters of this node's latest marks that were sent and acknowledged.
    sent: u64,
    acknowledged: u64,
    in_flight: InFlight,
    /// The view epoch of the peer's latest hello.
    epoch: u64,
    /// Whether that hello came from new storage, which may have its view only from its configuration.
    is_configured: bool,
    /// Whether that hello showed this node's cluster, or any cluster to new storage.
    is_related: bool,
    /// Whether the peer caught up without this node's records.
    has_forsaken: bool,
}

/// How far a peer vouches for a view that it sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Witness {
    /// A node of this cluster, which adopts only views that are agreed or need no agreement.
    Known,
    /// Such a node that may belong to another cluster.
    Unknown,
    /// New storage that may have the view only from its configuration.
    Configured,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum State {
    #[default]
    Unknown,
    Verified(StoreId),
    Rejected,
}

impl Peers {
    pub(crate) fn new(cx: &Ctx, marks: Marks) -> Self {
        let starting = Some(Starting { greet_at: cx.now, end: cx.now + cx.config.handshake_wait() });
        Self {
            links: BTreeMap::new(),
            held: VecDeque::new(),
            starting,
            marks,
            claim: None,
            drift: drift::Drift::default(),
            addresses: Addresses::default(),
            origin: origin::Origin::default(),
        }
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.starting.is_some()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.starting.map(Starting::deadline).into_iter().chain(self.marks.deadline()).min()
    }

    /// The setting for which a peer is rejected, if it is.
    pub(crate) fn rejected(&self, peer: NodeId) -> Option<&'static str> {
        self.links.get(&peer).filter(|link| link.state == State::Rejected)?.mismatch
    }

    pub(crate) fn mismatches(&self) -> Vec<(NodeId, &'static str)> {
        self.links.iter().filter_map(|(peer, link)| Some((*peer, link.mismatch?))).collect()
    }

    /// A peer's keyspaces, if it has listed them.
    #[cfg(feature = "driver")]
    pub(crate) fn keyspaces(&self, peer: NodeId) -> Option<&[KeyspaceId]> {
        self.links.get(&peer)?.keyspaces.as_deref()
    }

    /// Whether a peer of this cluster is rejected because it has another view of the current epoch.
    pub(crate) fn is_rival(&self, cx: &Ctx, peer: NodeId) -> bool {
        let is_current = self.links.get(&peer).is_some_and(|link| link.epoch == cx.view.epoch);
        is_current && !self.is_starting() && self.rejected(peer) == Some("view")
    }

    /// A running node of another cluster that lists this node's ID, while this node is its own only member.
    /// It may have lost its disk, and bootstrapped a cluster by mistake.
    pub(crate) fn claimant(&self, cx: &Ctx) -> Option<NodeId> {
        let (peer, heard) = self.claim?;
        (is_alone(cx) && cx.now.since(heard) < CLAIM_LIFE).then_some(peer)
    }

    /// Finds out whether the claimant still runs.
    pub(crate) fn recheck_claims(&mut self, cx: &mut Ctx) {
        let is_due = self.claim.is_some_and(|(_, heard)| cx.now.since(heard) >= CLAIM_LIFE / 5);
        if !is_due {
            return;
        }
        if let Some(peer) = self.claimant(cx) {
            self.greet(cx, peer);
        }
    }

    /// Whether a peer on new storage has been started with a later view, so that it cannot catch up in this
    /// one.
    pub(crate) fn is_ahead(&self, cx: &Ctx, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.epoch > cx.view.epoch && link.is_configured)
    }

    pub(crate) fn witness(&self, peer: NodeId, value: &PlannedView) -> Witness {
        match self.links.get(&peer) {
            Some(link) if link.is_configured && value.plan.is_none() => Witness::Configured,
            Some(link) if link.is_related => Witness::Known,
            _ => Witness::Unknown,
        }
    }

    /// Whether the handshake with this store has succeeded, in whichever view.
    pub(crate) fn has_met(&self, peer: NodeId, store: StoreId) -> bool {
        !self.is_starting() && self.state(peer) == State::Verified(store)
    }

    fn state(&self, peer: NodeId) -> State {
        self.links.get(&peer).map_or(State::Unknown, |link| link.state)
    }

    /// Releases the queued messages to the driver, with the hellos and pings that must accompany them.
    pub(crate) fn flush(&mut self, cx: &mut Ctx) {
        while let Some((to, body, urgency)) = cx.outbox.next_unreleased() {
            let transfer = Transfer::of(body, urgency);
            let is_sent = self.before_send(cx, to, transfer);
            cx.outbox.resolve(is_sent);
            if transfer.is_some() {
                self.probe(cx, to, urgency);
            }
        }
    }

    /// Bounds the state kept for non-members.
    pub(crate) fn prune(&mut self, cx: &mut Ctx) {
        if self.links.len() > 4 * View::MEMBERS_MAX {
            self.links.retain(|peer, _| cx.view.member(*peer).is_some());
            cx.peer_clocks.retain(|peer, _| self.links.contains_key(peer));
        }
    }

    /// Rejects a peer whose release is too old. It gets no answer, so it does not accept this node either.
    pub(crate) fn reject_outdated(&mut self, cx: &mut Ctx, peer: NodeId) {
        let link = self.links.entry(peer).or_default();
        let is_news = link.mismatch != Some(OUTDATED);
        *link = Link {
            state: State::Rejected,
            mismatch: Some(OUTDATED),
            greet_at: link.greet_at,
            ..Link::default()
        };
        cx.peer_clocks.remove(&peer);
        if is_news {
            cx.event(Event::Mismatch { peer, field: OUTDATED, is_rejected: true });
        }
    }

    /// Whether the handshake with a message's sender allows handling the message.
    pub(crate) fn is_verified(&self, cx: &Ctx, from: NodeId, message: &Message) -> bool {
        if self.is_starting() {
            return false;
        }
        let Some(link) = self.links.get(&from) else { return false };
        // A message of another epoch counts for nothing, but makes the nodes exchange their views.
        let is_agreed = link.agreed == cx.view.epoch || message.epoch.view != cx.view.epoch;
        link.state == State::Verified(message.store) && is_agreed
    }

    /// Keeps a message until its sender is verified, and starts that handshake.
    pub(crate) fn hold(&mut self, cx: &mut Ctx, from: NodeId, message: Message) {
        if self.state(from) != State::Rejected {
            if self.held.len() >= HELD_MAX {
                self.held.pop_front();
            }
            self.held.push_back((cx.now, from, message));
        }
        self.greet(cx, from);
    }

    /// Ends the start if all peers have answered or the wait is over.
    pub(crate) fn end_start(&mut self, cx: &Ctx) {
        let Some(Starting { end, .. }) = self.starting else { return };
        if cx.now >= end || cx.peers().into_iter().all(|peer| self.state(peer) != State::Unknown) {
            self.starting = None;
        }
    }

    /// The number of [`next_held`](Self::next_held) calls that examine each held message once.
    pub(crate) fn releasable(&self) -> usize {
        if self.is_starting() { 0 } else { self.held.len() }
    }

    /// Returns the oldest held message if its sender is verified. Otherwise requeues it, or drops it if it is
    /// too old.
    pub(crate) fn next_held(&mut self, cx: &Ctx) -> Option<(NodeId, Message)> {
        let patience = 2 * cx.config.handshake_wait();
        let (arrived, from, message) =
            self.held.pop_front().filter(|(at, ..)| cx.now.since(*at) <= patience)?;
        if self.is_verified(cx, from, &message) {
            return Some((from, message));
        }
        self.held.push_back((arrived, from, message));
        None
    }

    /// Greets the silent peers during the start. Returns whether that was due.
    pub(crate) fn wake_start(&mut self, cx: &mut Ctx) -> bool {
        let Some(Starting { end, .. }) = self.starting.filter(|starting| starting.deadline() <= cx.now)
        else {
            return false;
        };
        self.starting = Some(Starting { greet_at: cx.now + cx.config.handshake_wait() / 5, end });
        for peer in cx.peers() {
            if self.state(peer) == State::Unknown {
                self.greet(cx, peer);
            }
        }
        true
    }

    /// Repeats the handshakes, because what a hello says has changed.
    pub(crate) fn greet_all(&mut self, cx: &mut Ctx) {
        if self.is_starting() {
            return;
        }
        for peer in cx.peers() {
            self.links.entry(peer).or_default().greet_at = cx.now;
            self.greet(cx, peer);
        }
    }

    /// Starts a handshake, unless one was started recently.
    pub(crate) fn greet(&mut self, cx: &mut Ctx, peer: NodeId) {
        let link = self.links.entry(peer).or_default();
        if link.greet_at <= cx.now {
            link.greet_at = cx.now + cx.config.handshake_wait() / 5;
            let hello = Hello { asks: true, ..self.hello(cx, peer) };
            cx.send_now(peer, Body::Hello(Box::new(hello)), Urgency::Normal);
            cx.expect_answer(peer);
        }
    }

    fn hello(&self, cx: &Ctx, peer: NodeId) -> Hello {
        let mut view = BytesMut::new();
        put_view(&cx.view, &mut view);
        let is_new = !cx.has_cluster() && !cx.standing.is_bootstrapping && cx.layout.used().is_empty();
        Hello {
            asks: false,
            boot: cx.boot,
            answers: None,
            store: cx.store,
            mark: self.marks.of(peer),
            registered: cx.roster.known(peer),
            has_forsaken: self.marks.forsaken.contains(&peer),
            is_refilling: !cx.standing.is_caught_up && cx.standing.leftovers != Leftovers::Everything,
            wall: cx.clock.time(cx.now),
            view: xxh3_64(&view),
            // Too short to reveal the secret.
            secret: cx.config.anti_entropy.map(|entropy| xxh3_64(&entropy.secret) as u16),
            grace: cx.config.tombstones_after.as_secs(),
            stores: self.origin.stores(cx, peer, &self.marks.cluster),
            keyspaces: cx.layout.joint().to_vec(),
            has_plan: cx.plan.is_some(),
            is_configured: is_new && cx.plan.is_none(),
            addresses: self.addresses.for_peer(cx, peer),
        }
    }

    /// Compares settings with a peer and answers it. Returns whether the two nodes are compatible.
    pub(crate) fn hello_received(&mut self, cx: &mut Ctx, from: NodeId, epoch: u64, theirs: &Hello) -> bool {
        let ours = self.hello(cx, from);
        // A node that has a view from its configuration is about to get the plan.
        let lacks_plan = ours.view == theirs.view && ours.has_plan != theirs.has_plan;
        let is_same_epoch = epoch == cx.view.epoch && !lacks_plan;
        let conflict = ours.conflict(theirs, is_same_epoch);
        let mismatch = conflict.or_else(|| ours.difference(theirs));
        self.clock_reported(cx, from, theirs.wall);
        let link = self.links.entry(from).or_default();
        let verified = State::Verified(theirs.store);
        // Only a hello that answers this process incarnation verifies a peer. Any other may have been delayed
        // since before a restart.
        link.state = match conflict {
            Some(_) => State::Rejected,
            None if theirs.answers == Some(cx.boot) || link.state == verified => verified,
            None => State::Unknown,
        };
        link.agreed = if is_same_epoch && conflict.is_none() { epoch } else { 0 };
        link.epoch = epoch;
        link.is_configured = theirs.is_configured;
        link.keyspaces = Some(theirs.keyspaces.iter().map(|entry| entry.keyspace).collect());
        link.has_forsaken = theirs.has_forsaken;
        link.is_related = !theirs.stores.is_empty() && (!ours.stores.is_empty() || ours.is_configured);
        // A node with other members has not bootstrapped alone, even if the store shrinks to that node a
        // moment later.
        let has_other_store = theirs.registered.is_some_and(|(_, store)| store != cx.store);
        if conflict == Some("cluster") && has_other_store && is_alone(cx) {
            self.claim = Some((from, cx.now));
        }
        link.sent = 0;
        link.acknowledged = 0;
        let asks = link.state == State::Unknown;
        let is_news = std::mem::replace(&mut link.mismatch, mismatch) != mismatch;
        match mismatch {
            Some(field) if is_news => {
                cx.event(Event::Mismatch { peer: from, field, is_rejected: conflict.is_some() })
            }
            _ => {}
        }
        if conflict.is_none() {
            self.addresses.learn(cx, from, &theirs.addresses);
        }
        if theirs.asks {
            let answer = Hello { asks, answers: Some(theirs.boot), ..ours };
            cx.send_now(from, Body::Hello(Box::new(answer)), Urgency::Normal);
        }
        if conflict.is_none() {
            self.adopt_cluster(cx, theirs);
        }
        conflict.is_none()
    }

    /// Has new storage adopt the first cluster that it meets.
    fn adopt_cluster(&mut self, cx: &mut Ctx, theirs: &Hello) {
        // A delayed hello may come from a process that has long gone. Other new storage with a view from its
        // configuration is no witness: it may have been misconfigured.
        let may_adopt = !theirs.is_configured && theirs.answers == Some(cx.boot) && !cx.has_cluster();
        // A list that has this store stays related to the cluster, and a stale peer's may not.
        let is_listed = self.marks.cluster.contains(&origin::hash(cx.config.node, cx.store));
        if may_adopt && !is_listed && !theirs.stores.is_empty() && self.marks.cluster != theirs.stores {
            self.marks.cluster.clone_from(&theirs.stores);
            self.write_marks(cx);
        }
    }
}

/// Whether this node is its store's only member, with no change in progress.
fn is_alone(cx: &Ctx) -> bool {
    cx.view.members.len() == 1 && cx.view.next.is_none() && cx.is_member()
}

/// The maximum number of messages that wait for a handshake. Older ones are dropped, and their senders repeat
/// them.
const HELD_MAX: usize = 1024;
const CLAIM_LIFE: std::time::Duration = std::time::Duration::from_secs(5);
