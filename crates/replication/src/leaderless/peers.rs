//! The handshake that precedes all other traffic from a peer.
//!
//! Two nodes check that they belong to one cluster and place keys alike. Each also reports the other's last known
//! [`Mark`], which reveals storage that was restored from an old copy. Messages from a peer are held until it has
//! answered in this process incarnation, and again after a view change.

mod flight;
mod marks;
pub(crate) mod message;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::BytesMut;
use quorate_core::{NodeId, StoreId, Time};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::flight::Flight;
pub(crate) use self::flight::Transfer;
pub(crate) use self::marks::{Mark, Marks};
use self::message::{Extension, Hello};
use crate::io::Urgency;
use crate::leaderless::io::Event;
use crate::leaderless::message::{Body, Message};
use crate::leaderless::node::Node;
use crate::leaderless::survey::Leftovers;
use crate::leaderless::view::View;
use crate::leaderless::wire::put_view;

/// What this process incarnation knows about other nodes.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    links: BTreeMap<NodeId, Link>,
    /// Messages that wait for a handshake, with their arrival times.
    held: VecDeque<(Time, NodeId, Message)>,
    /// While starting, the node serves nothing: the time of the next round of greetings, and the end of the wait.
    starting: Option<(Time, Time)>,
}

#[derive(Clone, Debug, Default)]
struct Link {
    state: State,
    /// The view epoch in which the two nodes were found to agree.
    agreed: u64,
    /// The first setting that differs.
    mismatch: Option<&'static str>,
    greet_at: Time,
    /// The store ID that a peer on wire format 1 knows this node by. It answers no other.
    alias: Option<StoreId>,
    /// The local time of the last handshake, and the peer's wall clock then.
    clock: Option<(Time, Time)>,
    /// The counters of this node's latest marks that were sent and acknowledged.
    sent: u64,
    acknowledged: u64,
    flight: Flight,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum State {
    #[default]
    Unknown,
    /// The peer runs 0.1.0, which has no handshake.
    Legacy,
    Verified(StoreId),
    Rejected,
}

impl Peers {
    pub(crate) fn new(now: Time, wait: Duration) -> Self {
        Self { links: BTreeMap::new(), held: VecDeque::new(), starting: Some((now, now + wait)) }
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.starting.is_some()
    }

    pub(crate) fn wake(&self) -> Option<Time> {
        self.starting.map(|(greet, end)| greet.min(end))
    }

    /// The setting for which a peer is rejected, if it is.
    pub(crate) fn rejected(&self, peer: NodeId) -> Option<&'static str> {
        self.links.get(&peer).filter(|link| link.state == State::Rejected)?.mismatch
    }

    pub(crate) fn mismatches(&self) -> Vec<(NodeId, &'static str)> {
        self.links.iter().filter_map(|(peer, link)| Some((*peer, link.mismatch?))).collect()
    }

    /// Whether a peer has confirmed the view of this epoch, or has no way to.
    #[cfg(feature = "driver")]
    pub(crate) fn agrees(&self, peer: NodeId, epoch: u64) -> bool {
        self.links.get(&peer).is_some_and(|link| link.state == State::Legacy || link.agreed == epoch)
    }

    fn state(&self, peer: NodeId) -> State {
        self.links.get(&peer).map_or(State::Unknown, |link| link.state)
    }
}

impl Node {
    /// Handles a message from the network, or holds it until the sender is verified.
    pub(crate) fn receive(&mut self, from: NodeId, message: Message) {
        if self.peers.links.len() > 4 * View::MEMBERS_MAX {
            self.peers.links.retain(|peer, _| self.view.member(*peer).is_some());
        }
        match Extension::decode(&message) {
            Some(Ok(Extension::Hello(hello))) => self.hello_received(from, message.epoch.view, &hello),
            Some(Ok(Extension::Unsupported)) => {
                self.peers.links.insert(from, Link { state: State::Legacy, ..Link::default() });
                self.release_held();
            }
            Some(Ok(Extension::Ping(ping))) => self.ping_received(from, message.store, ping),
            Some(Ok(Extension::Pong(ping))) => self.pong_received(from, ping),
            Some(Err(_)) => self.refuse(from, "malformed protocol extension"),
            _ if !self.is_verified(from, &message) => self.hold(from, message),
            Some(Ok(Extension::List(list))) => self.list_requested(from, message.epoch, list),
            Some(Ok(Extension::Listed(listed))) => self.listed(from, message.epoch, listed),
            None => self.message(from, message),
        }
    }

    fn is_verified(&self, from: NodeId, message: &Message) -> bool {
        let Some(link) = self.peers.links.get(&from).filter(|_| !self.peers.is_starting()) else {
            return false;
        };
        // A message of another epoch counts for nothing, but makes the nodes exchange their views.
        let is_agreed = link.agreed == self.view.epoch || message.epoch.view != self.view.epoch;
        link.state == State::Legacy || (link.state == State::Verified(message.store) && is_agreed)
    }

    fn hold(&mut self, from: NodeId, message: Message) {
        let link = self.peers.links.entry(from).or_default();
        if let Body::Roster(roster) = &message.body {
            link.alias = roster.known(self.config.node).map(|(_, store)| store);
        }
        if link.state != State::Rejected {
            if self.peers.held.len() >= HELD_MAX {
                self.peers.held.pop_front();
            }
            self.peers.held.push_back((self.now, from, message));
        }
        self.greet(from);
    }

    /// Ends the start if all peers have answered, and handles the held messages that may now pass.
    fn release_held(&mut self) {
        if let Some((_, end)) = self.peers.starting {
            let states: Vec<State> = self.peers().into_iter().map(|peer| self.peers.state(peer)).collect();
            if self.now < end && states.contains(&State::Unknown) {
                return;
            }
            self.peers.starting = None;
            if self.marks.has_run_before() && !states.iter().all(|state| matches!(state, State::Verified(_)))
            {
                // A silent peer may hold dots that this storage has forgotten.
                self.change_actor();
            }
        }
        let patience = 2 * self.config.handshake_wait();
        for (arrived, from, message) in std::mem::take(&mut self.peers.held) {
            if self.now.since(arrived) > patience {
                continue;
            }
            if self.is_verified(from, &message) {
                self.receive(from, message);
            } else {
                self.peers.held.push_back((arrived, from, message));
            }
        }
    }

    pub(crate) fn wake_peers(&mut self) {
        let Some((_, end)) = self.peers.starting.filter(|(greet, end)| *greet.min(end) <= self.now) else {
            return;
        };
        self.peers.starting = Some((self.now + self.config.handshake_wait() / 5, end));
        for peer in self.peers() {
            if self.peers.state(peer) == State::Unknown {
                self.greet(peer);
            }
        }
        self.release_held();
    }

    /// Compares a new view with the peers.
    pub(crate) fn greet_all(&mut self) {
        for peer in self.peers() {
            if self.peers.state(peer) != State::Legacy {
                self.peers.links.entry(peer).or_default().greet_at = self.now;
                self.greet(peer);
            }
        }
    }

    /// Starts a handshake, unless one was started recently.
    pub(crate) fn greet(&mut self, peer: NodeId) {
        let link = self.peers.links.entry(peer).or_default();
        if link.greet_at <= self.now {
            link.greet_at = self.now + self.config.handshake_wait() / 5;
            let store = link.alias.unwrap_or(self.store);
            let hello = Hello { asks: true, ..self.hello(peer) };
            let body = Extension::Hello(Box::new(hello)).encode();
            self.emit(peer, Message { store, epoch: self.epoch, body }, Urgency::Normal);
        }
    }

    pub(crate) fn send_extension(&mut self, to: NodeId, extension: &Extension, urgency: Urgency) {
        self.emit(to, Message { store: self.store, epoch: self.epoch, body: extension.encode() }, urgency);
    }

    fn hello(&self, peer: NodeId) -> Hello {
        let mut view = BytesMut::new();
        put_view(&self.view, &mut view);
        let hash = |(node, (_, store)): (&NodeId, &(u32, StoreId))| {
            xxh3_64_with_seed(&store.get().to_le_bytes(), node.get())
        };
        Hello {
            asks: false,
            boot: self.boot,
            answers: None,
            store: self.store,
            mark: self.marks.of(peer),
            registered: self.roster.known(peer),
            has_forsaken: self.marks.forsaken.contains(&peer),
            is_refilling: !self.standing.is_full && self.standing.leftovers != Leftovers::Everything,
            wall: self.clock.time(self.now),
            view: xxh3_64(&view),
            // Too short to reveal the secret.
            secret: self.config.anti_entropy.map(|entropy| xxh3_64(&entropy.secret) as u16),
            grace: self.config.tombstones_after.as_secs(),
            stores: match self.has_cluster() {
                true => self.roster.stores.iter().map(hash).collect(),
                false => self.marks.cluster.clone(),
            },
            keyspaces: self.layout.joint().to_vec(),
        }
    }

    fn hello_received(&mut self, from: NodeId, epoch: u64, theirs: &Hello) {
        let is_same_epoch = epoch == self.view.epoch;
        let ours = self.hello(from);
        let conflict = ours.conflict(theirs, is_same_epoch);
        let mismatch = conflict.or_else(|| ours.difference(theirs));
        let link = self.peers.links.entry(from).or_default();
        let verified = State::Verified(theirs.store);
        link.state = match conflict {
            Some(_) => State::Rejected,
            None if theirs.answers == Some(self.boot) || link.state == verified => verified,
            None => State::Unknown,
        };
        link.agreed = if is_same_epoch && conflict.is_none() { epoch } else { 0 };
        link.clock = theirs.wall.map(|wall| (self.now, wall));
        (link.alias, link.sent, link.acknowledged) = (None, 0, 0);
        let asks = link.state == State::Unknown;
        let is_news = std::mem::replace(&mut link.mismatch, mismatch) != mismatch;
        if let Some(field) = mismatch.filter(|_| is_news) {
            self.event(Event::Mismatch { peer: from, field, is_rejected: conflict.is_some() });
        }
        if theirs.asks {
            let answer = Hello { asks, answers: Some(theirs.boot), ..ours };
            self.send_extension(from, &Extension::Hello(Box::new(answer)), Urgency::Normal);
        }
        if conflict.is_none() {
            self.compare_histories(from, theirs);
            if epoch < self.view.epoch {
                self.send(from, Body::View(self.view.clone()), Urgency::Normal);
            }
        }
        self.release_held();
    }

    /// Learns from a compatible peer which cluster this is, and whether this node's storage is out of date.
    fn compare_histories(&mut self, from: NodeId, theirs: &Hello) {
        // A delayed hello may come from a process that has long gone.
        let is_fresh = theirs.answers == Some(self.boot);
        if is_fresh && !self.has_cluster() && !theirs.stores.is_empty() && self.marks.cluster != theirs.stores
        {
            self.marks.cluster.clone_from(&theirs.stores);
            self.write_marks();
        }
        self.check_mark(from, theirs.mark);
        // New storage learns this from the roster, which also lists the cluster's stores.
        if let Some(registered) = theirs.registered.filter(|_| self.has_cluster()) {
            self.rejoin_if_replaced(from, registered);
        }
        if theirs.has_forsaken && self.standing.leftovers == Leftovers::Everything {
            self.keep_records();
        }
        if is_fresh && theirs.is_refilling && self.marks.forsaken.contains(&from) {
            self.marks.forsaken.retain(|node| *node != from);
            self.write_marks();
        }
    }

    /// Whether a forsaken peer has yet to learn that it must keep its records. It is sent a hello.
    pub(crate) fn must_keep(&mut self, peer: NodeId) -> bool {
        let must_keep = self.marks.forsaken.contains(&peer) && self.peers.state(peer) != State::Legacy;
        if must_keep {
            self.greet(peer);
        }
        must_keep
    }

    /// Whether a time is so far ahead that it comes from a broken clock, according to this node and most of its peers.
    pub(crate) fn is_implausible(&self, time: Time) -> bool {
        let Some(limit) = self.clock.time(self.now).map(|wall| wall + self.config.drift_max + CLOCK_ERROR)
        else {
            return false;
        };
        if time <= limit {
            return false;
        }
        let clocks = self.peers.links.values().filter_map(|link| link.clock);
        let (ahead, agreeing): (Vec<Time>, Vec<Time>) = clocks
            .map(|(then, wall)| wall + self.now.since(then))
            .partition(|wall| *wall + CLOCK_ERROR / 2 > limit);
        agreeing.len() >= ahead.len().max(1)
    }
}

/// The maximum number of messages that wait for a handshake. Older ones are dropped, and their senders repeat them.
const HELD_MAX: usize = 1024;
/// How far beyond the configured skew a clock must be ahead to count as broken.
const CLOCK_ERROR: Duration = Duration::from_secs(60);
