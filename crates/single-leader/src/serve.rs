//! Serves log entries, on the leader or on the follower from which a candidate catches up.

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Time};
use quorate_storage::io::{ReadId, Urgency, Work};
use quorate_storage::{Key, Scanned, Write};

use super::entry::Mark;
use super::format::read_segment;
use super::io::{Event, LOG, index_of, log_key};
use super::log::batch;
use super::message::Body;
use super::node::{Node, Purpose, Role};

/// A node that asks for entries.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    boot: BootId,
    call: u64,
    /// Where its log ends.
    pub(crate) after: Mark,
    /// Up to which index of this log it has everything durably.
    pub(crate) matched: u64,
    pub(crate) is_full: bool,
    /// The last entry that it can have acknowledged, if it knows.
    pub(crate) witness: Option<Mark>,
    pub(crate) heard: Time,
    /// When it came.
    since: Time,
    /// It waits for an answer.
    waiting: Option<Waiting>,
    /// The last answer, and when it was given.
    answered: (u64, Time),
    /// It followed this node then, or later.
    pub(crate) confirmed: Option<Time>,
    /// Entries are being read for it.
    reading: Option<ReadId>,
    /// The request that the last batch answered, its position and the time, until the peer has had a reply since.
    in_flight: Option<(u64, Mark, Time)>,
}

impl Peer {
    /// The peer asks again in the new epoch.
    pub(crate) fn forget_request(&mut self) {
        (self.waiting, self.in_flight) = (None, None);
    }
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    since: Time,
    /// From then on the answer may be empty.
    until: Time,
    /// It may be so as soon as it is certain that there was no later leader when the question came.
    is_urgent: bool,
}

impl Node {
    /// A node says how far it is, and asks for what follows.
    pub(crate) fn pulled(
        &mut self,
        from: NodeId,
        boot: BootId,
        (call, heard): (u64, u64),
        (after, durable): (Mark, u64),
        (is_full, witness): (bool, Option<Mark>),
        hold: bool,
    ) {
        let (now, idle) = (self.now, self.config.idle);
        // What it has of another log is no acknowledgement of this one.
        let matched = if self.log.contains(after) { durable.min(after.index) } else { 0 };
        if self.role == Role::Leader && matched > self.log.base().index {
            let contact = self.contacts.entry(from).or_default();
            contact.acknowledged = contact.acknowledged.max(self.log.mark_at(matched));
        }
        if std::mem::take(&mut self.group.is_unfollowed) {
            self.write_group();
        }
        let new = || Peer {
            boot,
            call: 0,
            after,
            matched,
            is_full,
            witness,
            heard: now,
            since: now,
            waiting: None,
            answered: (0, now),
            confirmed: None,
            reading: None,
            in_flight: None,
        };
        let peer = self.peers.entry(from).or_insert_with(new);
        if peer.boot != boot {
            *peer = Peer { reading: peer.reading, ..new() };
        }
        if call < peer.call {
            return;
        }
        if call > peer.call {
            peer.call = call;
            peer.waiting = Some(Waiting { since: now, until: now + idle, is_urgent: !hold });
        }
        if let Some((.., sent)) = peer.in_flight.take_if(|(call, ..)| heard >= *call) {
            peer.confirmed = peer.confirmed.max(Some(sent));
        }
        if heard == peer.answered.0 && heard > 0 {
            peer.confirmed = Some(peer.answered.1);
        }
        (peer.after, peer.matched, peer.heard) = (after, matched, now);
        (peer.is_full, peer.witness) = (is_full, witness);
        if !hold {
            self.hurry(now);
        }
    }

    /// Whether this node may tell others what the log of this epoch is: the leader may, and to a node that is about to
    /// lead, any replica.
    pub(crate) fn may_serve(&self, to: NodeId) -> bool {
        let to_candidate = self.role == Role::Replica && self.leader == Some(to) && !self.clear_pending();
        self.speaks && !self.restart.is_unverified && (self.role == Role::Leader || to_candidate)
    }

    /// Until when it is certain that there was no later leader whose word counts: it would have had to be known to one
    /// of those that still followed this node then. For asynchronous writes, nothing is ever certain, and so this is
    /// now.
    pub(crate) fn confirmed(&self) -> Option<Time> {
        if self.restart.is_unverified {
            return None;
        }
        let others = self.config.others();
        let replicas = self.config.acknowledge.replicas(others);
        let needed = if replicas == 0 { 0 } else { others - replicas };
        let Some(last) = needed.checked_sub(1) else { return Some(self.now) };
        let witnesses = self.peers.values().filter(|peer| peer.witness.is_some());
        let mut confirmed: Vec<Time> = witnesses.filter_map(|peer| peer.confirmed).collect();
        confirmed.sort_unstable_by(|one, other| other.cmp(one));
        confirmed.get(last).copied()
    }

    /// The same for a node that asks.
    ///
    /// One with a new storage has to get all that the lost one had acknowledged, also to a later leader, with others that
    /// came to that only afterwards. So none of the others may have been with a later one. Those that are new themselves
    /// can't tell about the past, so it must also hold since they came: before, they may have been it.
    pub(crate) fn confirmed_for(&self, node: NodeId) -> Option<Time> {
        let is_new = self.peers.get(&node).is_none_or(|peer| peer.witness.is_none());
        if !is_new || self.config.acknowledge.replicas(self.config.others()) == 0 {
            return self.confirmed();
        }
        let (mut confirmed, mut since) = (self.now, Time::ZERO);
        for other in self.config.members.iter().filter(|other| ![node, self.config.node].contains(other)) {
            let peer = self.peers.get(other)?;
            confirmed = confirmed.min(peer.confirmed?);
            if peer.witness.is_none() {
                since = since.max(peer.since);
            }
        }
        (confirmed >= since).then_some(confirmed)
    }

    /// Answers those at once who haven't been answered since then, to hear from them whether they still follow.
    pub(crate) fn hurry(&mut self, since: Time) {
        if self.role != Role::Leader || self.confirmed().is_some_and(|at| at >= since) {
            return;
        }
        let now = self.now;
        let asked = |peer: &Peer| peer.answered.0 > 0 && peer.answered.1 >= since;
        let waiting =
            self.peers.values_mut().filter(|peer| !asked(peer)).filter_map(|peer| peer.waiting.as_mut());
        waiting.filter(|waiting| !waiting.is_urgent).for_each(|waiting| waiting.until = now);
    }

    /// Answers whoever waits, if there is something to say.
    pub(crate) fn serve(&mut self) {
        let waits = |peer: &Peer| peer.waiting.is_some() && peer.reading.is_none();
        let waiting = self.peers.iter().filter(|(_, peer)| waits(peer)).map(|(node, _)| *node);
        for node in waiting.collect::<Vec<_>>() {
            if self.may_serve(node) {
                self.answer(node);
            }
        }
    }

    fn answer(&mut self, to: NodeId) {
        let Some(Peer { call, after, waiting: Some(waiting), in_flight, .. }) = self.peers.get(&to).cloned()
        else {
            return;
        };
        let first = self.log.base().index;
        if after.index < first || !self.log.contains(after) {
            if !self.is_full() {
                // What would have to follow are records.
                self.peers.entry(to).and_modify(|peer| peer.waiting = None);
                return;
            }
            let body = Body::Off { call, first, base: self.log.base_at(self.durable) };
            return self.answered(to, body);
        }
        if after.index >= self.durable {
            let is_certain = || self.confirmed_for(to).is_some_and(|at| at >= waiting.since);
            if self.now >= waiting.until || waiting.is_urgent && is_certain() {
                self.send_entries(to, Vec::new());
            }
            return;
        }
        if in_flight.is_some_and(|(_, position, _)| position == after) {
            // This follows the batch on its lane. If the peer gets it and still lacks the batch, that was lost.
            return self.send_entries(to, Vec::new());
        }
        let bytes_max = self.config.batch_bytes_max;
        match self.log.recent(after.index + 1, self.durable, bytes_max) {
            Some(entries) => self.send_entries(to, entries),
            None => {
                let from = log_key(after.index + 1);
                let id = self.read(Purpose::Entries { to, after }, |id| Work::Scan {
                    id,
                    keyspace: LOG,
                    from,
                    bytes_max,
                });
                self.peers.entry(to).and_modify(|peer| peer.reading = Some(id));
            }
        }
    }

    /// Sends entries that are durable here, so that a leader that crashes lacks nothing that it has sent.
    fn send_entries(&mut self, to: NodeId, entries: Vec<Bytes>) {
        let Some(Peer { call, after, waiting: Some(waiting), .. }) = self.peers.get(&to).cloned() else {
            return;
        };
        let (last, offset) = (self.durable, self.log.offset_at(self.durable));
        let age = self.confirmed_for(to).map_or(u64::MAX, |at| waiting.since.since(at).as_nanos() as u64);
        if !entries.is_empty() {
            self.peers.entry(to).and_modify(|peer| peer.in_flight = Some((call, after, self.now)));
        }
        self.answered(to, Body::Entries { call, after, entries, last, offset, age });
    }

    fn answered(&mut self, to: NodeId, body: Body) {
        let now = self.now;
        self.peers.entry(to).and_modify(|peer| (peer.waiting, peer.answered) = (None, (peer.call, now)));
        self.send(to, body, Urgency::Normal);
    }

    pub(crate) fn entries_read(&mut self, to: NodeId, after: Mark, id: ReadId, scanned: &Scanned) {
        let Some(peer) = self.peers.get_mut(&to).filter(|peer| peer.reading == Some(id)) else { return };
        peer.reading = None;
        let is_here =
            (self.log.base().index..self.durable).contains(&after.index) && self.log.contains(after);
        if peer.after != after || !is_here {
            // It lacks others now, or the log has lost them: that is found out next.
            return;
        }
        let next = after.index + 1;
        let intact = scanned.records.iter().filter_map(|(key, segment)| read_segment(key, segment));
        let mut intact = intact.flatten().skip_while(|(index, _)| *index < next).peekable();
        let first = intact.peek().map(|(index, _)| *index);
        if first != Some(next) {
            return self.drop_damaged(next, first, scanned);
        }
        let entries =
            (next..=self.durable).zip(intact).take_while(|(expected, (index, _))| expected == index);
        self.send_entries(to, batch(entries.map(|(_, (_, entry))| entry), self.config.batch_bytes_max));
    }

    /// Compacts the log past the corrupt segment that held `index`. The next intact entry is at `intact`, if known.
    fn drop_damaged(&mut self, index: u64, intact: Option<u64>, scanned: &Scanned) {
        self.event(Event::Damaged { index });
        let corrupt = scanned.records.first().filter(|(key, segment)| read_segment(key, segment).is_none());
        let end = intact.map(|intact| intact - 1).or_else(|| index_of(&corrupt?.0)).unwrap_or(self.durable);
        self.trim_while(|log| log.base().index < end.max(index));
        if let Some((key, _)) = corrupt.filter(|_| self.log.base().index >= end) {
            self.stage.write(Write::Record { key: Key::new(LOG, key.clone()), record: None });
        }
    }

    /// When somebody has waited long enough for news.
    pub(crate) fn holds(&self) -> impl Iterator<Item = Time> + '_ {
        let waiting = self.peers.iter().filter(|(_, peer)| peer.reading.is_none());
        waiting.filter(|(node, _)| self.may_serve(**node)).filter_map(|(_, peer)| Some(peer.waiting?.until))
    }
}
