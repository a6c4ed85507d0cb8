//! Tracks the nodes that pull from this one and serves them log entries. A leader does this for all peers,
//! and a follower for the candidate that catches up from it.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Time};
use quorate_storage::Scanned;
use quorate_storage::internal::outbox::{key_number, number_key};
use quorate_storage::io::ReadId;

use super::context::Ctx;
use super::entry::Mark;
use super::format::{LOG, read_segment};
use super::io::Event;
use super::log::{Log, batch};
use super::message::{Entries, Payload, Pull};
use super::moment::Moment;
use super::outbox::Purpose;

/// The nodes that have pulled in this epoch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Followers(BTreeMap<NodeId, Follower>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Follower {
    /// The end of its log.
    pub(crate) after: Mark,
    /// The last index of this node's log that is durable there.
    pub(crate) matched: u64,
    pub(crate) is_caught_up: bool,
    /// The last entry that it can have acknowledged, if it knows.
    pub(crate) witness: Option<Mark>,
    boot: BootId,
    call: u64,
    first_pull: Moment,
    pub(crate) last_pull: Time,
    pending: Option<PendingPull>,
    /// The ID and time of the last reply.
    answered: (u64, Moment),
    /// The latest time at which it is known to have followed this node.
    confirmed: Option<Moment>,
    /// The ID and arrival of the oldest pull whose reads still wait for this node's leadership to be
    /// confirmed.
    unconfirmed: Option<(u64, Moment)>,
    reading: Option<ReadId>,
    /// The request that the last batch answered, its position and the time, until the peer has had a reply
    /// since.
    in_flight: Option<(u64, Mark, Moment)>,
}

#[derive(Clone, Copy, Debug)]
struct PendingPull {
    since: Moment,
    /// When an empty reply is due.
    until: Time,
    /// Whether an empty reply is due as soon as this node's leadership at `since` is confirmed.
    is_urgent: bool,
}

impl Followers {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Follower)> {
        self.0.iter().map(|(node, follower)| (*node, follower))
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// The followers repeat their pulls in the renewed epoch.
    pub(crate) fn forget_pulls(&mut self) {
        self.0.values_mut().for_each(|peer| (peer.pending, peer.in_flight) = (None, None));
    }

    /// Acknowledgements of dropped entries do not count for those that take their place.
    pub(crate) fn log_replaced(&mut self, log: &Log) {
        self.0.values_mut().filter(|peer| !log.contains(peer.after)).for_each(|peer| peer.matched = 0);
    }

    pub(crate) fn is_silent(&self, cx: &Ctx, node: NodeId) -> bool {
        self.0.get(&node).is_none_or(|peer| cx.now > peer.last_pull + cx.config.backoff(0))
    }

    /// How many followers know what they have acknowledged, and have confirmed this node at or after `since`.
    pub(crate) fn fenced(&self, since: Option<Moment>) -> usize {
        self.0.values().filter(|peer| peer.witness.is_some() && peer.confirmed >= since).count()
    }

    /// The matched indexes of the followers that count. One that has not caught up cannot take over.
    pub(crate) fn matched(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.iter().filter(|(_, peer)| peer.is_caught_up).map(|(node, peer)| (node, peer.matched))
    }

    /// How many entries no follower holds.
    pub(crate) fn unreplicated(&self, cx: &Ctx) -> u64 {
        cx.log.last().index - self.matched().map(|(_, index)| index).max().unwrap_or(0)
    }

    /// Whether so many entries are on no follower that writes are rejected.
    pub(crate) fn is_exposed(&self, cx: &Ctx) -> bool {
        cx.config.others() > 0 && self.unreplicated(cx) >= cx.config.exposed_max
    }

    /// The last index that is durable here and on this many followers.
    pub(crate) fn acknowledged(&self, cx: &Ctx, replicas: usize) -> u64 {
        let Some(rank) = replicas.checked_sub(1) else { return cx.log.durable() };
        nth_greatest(self.matched().map(|(_, index)| index), rank).unwrap_or(0).min(cx.log.durable())
    }

    /// The latest time at which no later leader can have acknowledged a write: it would have had to fence one
    /// of the nodes that still followed this one. Asynchronous mode gives no such proof, and returns the
    /// current time.
    pub(crate) fn confirmed(&self, cx: &Ctx) -> Option<Moment> {
        if cx.is_unverified {
            return None;
        }
        let replicas = cx.config.replicas();
        let needed = if replicas == 0 { 0 } else { cx.config.others() - replicas };
        let Some(rank) = needed.checked_sub(1) else { return Some(cx.moment()) };
        nth_greatest(
            self.0.values().filter(|peer| peer.witness.is_some()).filter_map(|peer| peer.confirmed),
            rank,
        )
    }

    /// As [`confirmed`](Self::confirmed), for a reply to `node`.
    ///
    /// A node with new storage must get all that its lost storage acknowledged, even to a later leader. So
    /// all other members must confirm this one. Members with new storage may have been that leader, so the
    /// confirmation must also be later than their first pull.
    fn confirmed_for(&self, cx: &Ctx, node: NodeId) -> Option<Moment> {
        let is_new = self.0.get(&node).is_none_or(|peer| peer.witness.is_none());
        if !is_new || cx.config.replicas() == 0 {
            return self.confirmed(cx);
        }
        let mut confirmed = cx.moment();
        let mut since = Moment::default();
        for other in cx.config.members.iter().filter(|other| ![node, cx.config.node].contains(other)) {
            let peer = self.0.get(other)?;
            confirmed = confirmed.min(peer.confirmed?);
            if peer.witness.is_none() {
                since = since.max(peer.first_pull);
            }
        }
        (confirmed >= since).then_some(confirmed)
    }

    /// Answers held pulls early, so that the next pulls confirm this node's leadership at `since`.
    pub(crate) fn confirm(&mut self, cx: &Ctx, since: Moment) {
        if !cx.is_leader() || self.confirmed(cx).is_some_and(|at| at >= since) {
            return;
        }
        let unasked = self.0.values_mut().filter(|peer| peer.answered.0 == 0 || peer.answered.1 < since);
        let held = unasked.filter_map(|peer| peer.pending.as_mut()).filter(|pending| !pending.is_urgent);
        held.for_each(|pending| pending.until = cx.now);
    }

    /// Records a pull that acknowledges this node's log up to `matched`.
    pub(crate) fn on_pull(&mut self, cx: &Ctx, from: NodeId, boot: BootId, pull: Pull, matched: u64) {
        let Pull { call, after, is_caught_up, witness, hold, heard, .. } = pull;
        let now = cx.moment();
        let new = || Follower { boot, first_pull: now, answered: (0, now), ..Follower::default() };
        let peer = self.0.entry(from).or_insert_with(new);
        if peer.boot != boot {
            *peer = Follower { reading: peer.reading, ..new() };
        }
        if call < peer.call {
            return;
        }
        if call > peer.call {
            peer.call = call;
            peer.pending = Some(PendingPull { since: now, until: cx.now + cx.config.idle, is_urgent: !hold });
            peer.unconfirmed = peer.unconfirmed.or(Some((call, now))).filter(|_| !hold);
        }
        if let Some((.., sent)) = peer.in_flight.take_if(|(call, ..)| heard >= *call) {
            peer.confirmed = peer.confirmed.max(Some(sent));
        }
        if heard == peer.answered.0 && heard > 0 {
            peer.confirmed = Some(peer.answered.1);
        }
        peer.after = after;
        peer.matched = matched;
        peer.last_pull = cx.now;
        peer.is_caught_up = is_caught_up;
        peer.witness = witness;
        if !hold {
            self.confirm(cx, now);
        }
    }

    /// The pulls that this node may answer now.
    fn answerable(&self, cx: &Ctx) -> impl Iterator<Item = (NodeId, PendingPull)> {
        let idle = self.iter().filter(|(node, peer)| peer.reading.is_none() && cx.may_serve(*node));
        idle.filter_map(|(node, peer)| Some((node, peer.pending?)))
    }

    /// The deadline of the oldest held pull.
    pub(crate) fn deadline(&self, cx: &Ctx) -> Option<Time> {
        self.answerable(cx).map(|(_, pending)| pending.until).min()
    }

    pub(crate) fn serve(&mut self, cx: &mut Ctx) {
        for (node, pending) in self.answerable(cx).collect::<Vec<_>>() {
            self.answer(cx, node, pending);
        }
    }

    fn answer(&mut self, cx: &mut Ctx, to: NodeId, pending: PendingPull) {
        let Some(peer) = self.0.get_mut(&to) else { return };
        let after = peer.after;
        let first = cx.log.base().index;
        let durable = cx.log.durable();
        if after.index < first || !cx.log.contains(after) {
            // The peer would fetch records next, which only a node that has caught up can serve.
            if cx.is_caught_up() {
                peer.reply(
                    cx,
                    to,
                    Payload::NoMatch { call: peer.call, first, base: cx.log.base_at(durable) },
                );
            }
            peer.pending = None;
        } else if after.index >= durable {
            let is_confirmed = || self.confirmed_for(cx, to).is_some_and(|at| at >= pending.since);
            if cx.now >= pending.until || pending.is_urgent && is_confirmed() {
                self.send_entries(cx, to, Vec::new());
            }
        } else if peer.in_flight.is_some_and(|(_, position, _)| position == after) {
            // This follows the batch on its lane. If the peer gets it and still lacks the batch, that was
            // lost.
            self.send_entries(cx, to, Vec::new());
        } else if let Some(entries) = cx.log.recent(after.index + 1, durable, cx.config.batch_bytes_max) {
            self.send_entries(cx, to, entries);
        } else {
            peer.reading = Some(cx.scan(Purpose::Entries { to, after }, LOG, number_key(after.index + 1)));
        }
    }

    /// The entries must be durable here, so that a leader that crashes lacks nothing that it has sent.
    fn send_entries(&mut self, cx: &mut Ctx, to: NodeId, entries: Vec<Bytes>) {
        let confirmed = self.confirmed_for(cx, to);
        let Some(peer) = self.0.get_mut(&to) else { return };
        let Follower { call, after, pending: Some(pending), .. } = *peer else { return };
        let last = cx.log.durable();
        let offset = cx.log.offset_at(cx.log.durable());
        let mut age = confirmed.map_or(u64::MAX, |at| pending.since.since(at).as_nanos() as u64);
        let mut confirmed_call = None;
        if age == 0 {
            peer.unconfirmed = None;
        } else if pending.is_urgent {
            // A read waits for this reply, and an age is too short if this node's clock has stopped.
            age = u64::MAX;
            confirmed_call = peer.unconfirmed.take_if(|(_, at)| Some(*at) <= confirmed).map(|(call, _)| call);
            peer.unconfirmed.get_or_insert((call, pending.since));
        }
        if !entries.is_empty() {
            peer.in_flight = Some((call, after, cx.moment()));
        }
        peer.reply(
            cx,
            to,
            Payload::Entries(Entries { call, after, entries, last, offset, age, confirmed_call }),
        );
    }

    pub(crate) fn entries_read(&mut self, cx: &mut Ctx, id: ReadId, to: NodeId, after: Mark, page: &Scanned) {
        let Some(peer) = self.0.get_mut(&to).filter(|peer| peer.reading == Some(id)) else { return };
        peer.reading = None;
        let is_retained =
            (cx.log.base().index..cx.log.durable()).contains(&after.index) && cx.log.contains(after);
        if peer.after != after || !is_retained {
            // The pull stays pending, so the next turn starts over.
            return;
        }
        let next = after.index + 1;
        let intact = page.records.iter().filter_map(|(key, segment)| read_segment(key, segment));
        let mut intact = intact.flatten().skip_while(|(index, _)| *index < next).peekable();
        let first = intact.peek().map(|(index, _)| *index);
        if first != Some(next) {
            return drop_damaged(cx, next, first, page);
        }
        let entries =
            (next..=cx.log.durable()).zip(intact).take_while(|(expected, (index, _))| expected == index);
        let entries = batch(entries.map(|(_, (_, entry))| entry), cx.config.batch_bytes_max);
        self.send_entries(cx, to, entries);
    }
}

impl Follower {
    fn reply(&mut self, cx: &mut Ctx, to: NodeId, payload: Payload) {
        self.pending = None;
        self.answered = (self.call, cx.moment());
        cx.send(to, payload);
    }
}

/// Compacts the log past the corrupt segment that held `index`. The next intact entry is at `intact`, if
/// known.
fn drop_damaged(cx: &mut Ctx, index: u64, intact: Option<u64>, page: &Scanned) {
    cx.event(Event::Damaged { index });
    let corrupt = page.records.first().filter(|(key, segment)| read_segment(key, segment).is_none());
    let end = intact.map(|intact| intact - 1).or_else(|| key_number(&corrupt?.0)).unwrap_or(cx.log.durable());
    cx.compact_while(|log| log.base().index < end.max(index));
    if let Some((key, _)) = corrupt.filter(|_| cx.log.base().index >= end) {
        cx.out.remove(LOG, key.clone());
    }
}

fn nth_greatest<T: Ord + Copy>(values: impl Iterator<Item = T>, rank: usize) -> Option<T> {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable_by(|one, other| other.cmp(one));
    values.get(rank).copied()
}
