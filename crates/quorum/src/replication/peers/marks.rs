//! Rollback detection: notices storage that was replaced by an older copy of itself.
//!
//! Locally, that looks like a restart. A node therefore counts its durable batches and announces the count. A
//! peer that later reports a count that the storage never reached proves a rollback.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, NodeId, StoreId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use quorate_storage::io::Urgency;

use super::{Peers, State, Transfer};
use crate::replication::context::Ctx;
use crate::types::fields::{put_list, put_nodes, read_nodes};
use crate::types::io::{Event, STATE_MARKS};
use crate::types::message::Body;
use crate::types::message::handshake::{Hello, Ping};
use crate::types::message::mark::Mark;
use crate::types::view::View;

#[derive(Clone, Debug, Default)]
pub(crate) struct Marks {
    /// This node's latest durable mark.
    durable: Option<Mark>,
    /// The latest process incarnations and their final counters, oldest first.
    history: Vec<(BootId, u64)>,
    /// The latest mark that each peer has announced.
    peers: BTreeMap<NodeId, Mark>,
    /// Until the node has caught up: the store hashes of the first cluster that it met, so that it joins no
    /// other.
    pub(super) cluster: Vec<u64>,
    /// Nodes that this one caught up without, until it has merged their records.
    pub(super) forsaken: Vec<NodeId>,
    /// When to store the peers' marks, and when to announce this node's to peers that lack it.
    store_at: Option<Time>,
    announce_at: Option<Time>,
    announcements: u32,
    /// The theoretical arrival time of the rate limit on marks that precede other messages.
    paced_until: Time,
}

impl Marks {
    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let history = reader.list(|reader| Ok((BootId::new(reader.u64()?), reader.u64()?)))?;
        let peers = reader.list(|reader| Ok((NodeId::new(reader.u64()?), Mark::decode(reader)?)))?;
        let cluster = reader.list(Reader::u64)?;
        let forsaken = read_nodes(reader)?;
        Ok(Self { history, peers, cluster, forsaken, ..Self::default() })
    }

    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_list(&mut out, &self.history, |(boot, last), out| {
            out.put_u64_le(boot.get());
            out.put_u64_le(*last);
        });
        put_list(&mut out, &self.peers, |(node, mark), out| {
            out.put_u64_le(node.get());
            mark.encode(out);
        });
        put_list(&mut out, &self.cluster, |store, out| out.put_u64_le(*store));
        put_nodes(&mut out, &self.forsaken);
        out.freeze()
    }

    /// Begins a process incarnation. The previous one ended at `counter`.
    pub(crate) fn start(mut self, boot: BootId, counter: u64) -> Self {
        if let Some((_, last)) = self.history.last_mut() {
            *last = counter;
        }
        self.history.drain(..(self.history.len() + 1).saturating_sub(HISTORY_MAX));
        self.history.push((boot, u64::MAX));
        self
    }

    /// The latest process incarnation that has run on this storage.
    pub(crate) fn last_boot(&self) -> Option<BootId> {
        self.history.last().map(|(boot, _)| *boot)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.store_at.into_iter().chain(self.announce_at).min()
    }

    pub(super) fn of(&self, peer: NodeId) -> Option<Mark> {
        self.peers.get(&peer).copied()
    }

    /// Whether this storage has been in the state that the mark names. A mark from before the remembered
    /// history passes.
    fn has_reached(&self, mark: Mark) -> bool {
        let is_forgotten = self.history.len() == HISTORY_MAX && mark.counter <= self.history[0].1;
        is_forgotten || self.history.iter().any(|(boot, last)| *boot == mark.boot && mark.counter <= *last)
    }
}

impl Peers {
    /// Withholds marks until one of the new generation is durable. An earlier one would hide the rollback.
    pub(crate) fn withdraw_mark(&mut self) {
        self.marks.durable = None;
    }

    pub(crate) fn mark_is_durable(&mut self, cx: &Ctx, generation: u32, counter: u64) {
        if generation == cx.standing.generation {
            self.marks.durable = Some(Mark { store: cx.store, generation, boot: cx.boot, counter });
            self.announce_soon(cx);
        }
    }

    fn announce_soon(&mut self, cx: &Ctx) {
        let soon = cx.now + mark_delay(cx);
        self.marks.announce_at = Some(self.marks.announce_at.map_or(soon, |at| at.min(soon)));
        self.marks.announcements = 0;
    }

    /// Prepares for sending a message. Returns `false` if it is large and a copy is still in flight.
    pub(super) fn before_send(&mut self, cx: &mut Ctx, to: NodeId, transfer: Option<Transfer>) -> bool {
        let link = self.links.entry(to).or_default();
        if !matches!(link.state, State::Verified(_)) {
            self.greet(cx, to);
            return true;
        }
        let is_news = self.marks.durable.is_some_and(|mark| mark.counter > link.sent);
        let is_new = transfer.is_none_or(|transfer| link.in_flight.add(transfer, cx.now));
        if is_news && self.marks.paced_until <= cx.now + PACE * BURST {
            self.marks.paced_until = self.marks.paced_until.max(cx.now) + PACE;
            // On its own sequence, so that its echo does not end the transfer that follows it.
            self.send_ping(cx, to, 0, Urgency::Normal);
        }
        is_new
    }

    /// Pings a peer if large messages to it are in flight on this lane. Returns whether there are any.
    pub(crate) fn probe(&mut self, cx: &mut Ctx, to: NodeId, urgency: Urgency) -> bool {
        let last = self.links.get(&to).and_then(|link| link.in_flight.last(urgency));
        let Some(sequence) = last else { return false };
        self.send_ping(cx, to, sequence, urgency);
        true
    }

    fn send_ping(&mut self, cx: &mut Ctx, to: NodeId, sequence: u64, urgency: Urgency) {
        let mark = self.marks.durable;
        self.links.entry(to).or_default().sent = mark.map_or(0, |mark| mark.counter);
        cx.send_now(to, Body::Ping(Ping { boot: cx.boot, sequence, urgency, mark }), urgency);
    }

    pub(crate) fn ping_received(&mut self, cx: &mut Ctx, from: NodeId, store: StoreId, ping: Ping) {
        let is_verified = self.state(from) == State::Verified(store);
        if !is_verified {
            self.greet(cx, from);
        }
        let mark = if is_verified { ping.mark } else { None };
        let is_news = |mark: &Mark| {
            self.marks.of(from).is_none_or(|known| {
                known.store != mark.store
                    || (known.generation, known.counter) < (mark.generation, mark.counter)
            })
        };
        if let Some(mark) = mark.filter(is_news) {
            let earlier = self.marks.peers.insert(from, mark);
            if earlier.is_some_and(|earlier| earlier.boot != mark.boot) {
                // Only this mark reveals a copy of the peer's storage from its last shutdown. So the mark is
                // stored before any write of the new process incarnation.
                self.write_marks(cx);
            } else {
                self.marks.store_at.get_or_insert(cx.now + mark_delay(cx));
            }
        }
        cx.send_now(from, Body::Pong(Ping { mark, ..ping }), ping.urgency);
    }

    pub(crate) fn pong_received(&mut self, cx: &Ctx, from: NodeId, ping: Ping) {
        if ping.boot != cx.boot {
            return;
        }
        let Some(link) = self.links.get_mut(&from) else { return };
        link.in_flight.arrived(ping.sequence, ping.urgency);
        link.acknowledged = link.acknowledged.max(ping.mark.map_or(0, |mark| mark.counter));
    }

    /// Checks a peer's record of this store, and returns the generation that was rolled back, if any. State
    /// transfer has made up for marks of earlier generations.
    pub(crate) fn detect_rollback(&mut self, cx: &mut Ctx, peer: NodeId, hello: &Hello) -> Option<u32> {
        self.announce_soon(cx);
        let mark =
            hello.mark.filter(|mark| mark.store == cx.store && mark.generation >= cx.standing.generation);
        let lost = mark.filter(|mark| !self.marks.has_reached(*mark))?;
        cx.event(Event::RolledBack { peer });
        Some(lost.generation)
    }

    pub(crate) fn wake_marks(&mut self, cx: &mut Ctx) {
        if self.marks.store_at.is_some_and(|at| at <= cx.now) {
            self.write_marks(cx);
        }
        if self.marks.announce_at.is_some_and(|at| at <= cx.now) {
            self.announce(cx);
        }
    }

    /// Announces and stores the marks without delay, because the node is about to stop.
    #[cfg(feature = "driver")]
    pub(crate) fn flush_marks(&mut self, cx: &mut Ctx) {
        self.announce(cx);
        if self.marks.store_at.is_some() {
            self.write_marks(cx);
        }
    }

    fn announce(&mut self, cx: &mut Ctx) {
        let counter = self.marks.durable.map_or(0, |mark| mark.counter);
        let mut lacking = cx.peers();
        lacking.retain(|peer| self.links.get(peer).is_none_or(|link| link.acknowledged < counter));
        self.marks.announcements = (self.marks.announcements + 1).min(DOUBLINGS_MAX);
        let again = cx.now + mark_delay(cx) * (1 << self.marks.announcements);
        self.marks.announce_at = (!lacking.is_empty()).then_some(again);
        for peer in lacking {
            match self.state(peer) {
                State::Verified(_) => self.send_ping(cx, peer, 0, Urgency::Normal),
                _ => self.greet(cx, peer),
            }
        }
    }

    pub(crate) fn write_marks(&mut self, cx: &mut Ctx) {
        if self.marks.peers.len() > 2 * View::MEMBERS_MAX {
            self.marks.peers.retain(|peer, _| cx.view.member(*peer).is_some());
        }
        self.marks.store_at = None;
        cx.outbox.write_state(STATE_MARKS, &self.marks.encode());
    }
}

/// Grows with the cluster, so that the cost of marks does not.
fn mark_delay(cx: &Ctx) -> Duration {
    PACE * cx.view.members.len().max(20) as u32
}

/// The minimum interval between marks that precede other messages, and the burst that is allowed first.
const PACE: Duration = Duration::from_millis(5);
const BURST: u32 = 64;
const DOUBLINGS_MAX: u32 = 6;
const HISTORY_MAX: usize = 64;
