//! The receiving side of a link. Records and the link's checkpoint are written in one batch, so a crash skips no
//! change.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::{HybridStamp, VersionVector};
use quorate_core::{BootId, NodeId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, Write};

use super::epochs::store_tag;
use super::header::Header;
use super::horizon::{HOPS_MAX, Horizon};
use super::index::{number, protected};
use super::io::{Event, LINKS};
use super::message::{Message, Place};
use super::node::{Lag, Node, Promise};
use super::record::{Record, put_vector, read_vector};
use super::resend::Received;
use super::roster::Peer;
use super::scope::Scope;
use super::stamp::{time_of, tolerance};
use super::turn::Job;
use super::wire::{put_place, read_place};

/// A site whose changes come here.
#[derive(Clone, Debug)]
pub(crate) struct Upstream {
    pub(crate) peer: Peer,
    pub(crate) horizon: Horizon,
    pub(crate) received: Received,
    /// How many milliseconds its wall clock is ahead; zero if that is within the tolerance.
    pub(crate) skew: i64,
    /// When the last pull that asked for its ages was first sent.
    ages_asked: Option<Time>,
    /// The ages of the reply that is being applied.
    ages: Vec<u64>,
    /// How often the open pull was resent without a sign of life.
    resends: u32,
    /// When the last pull that was answered was first sent.
    pub(crate) answered: Option<Time>,
    /// How far they have come.
    pub(crate) place: Option<Place>,
    /// While all records are compared: what the first part reflected.
    starting: Option<VersionVector>,
    /// The last question; each boot begins elsewhere.
    call: u64,
    /// The last question that has had its answer. Those behind it ask the same, and an answer to any of them will do.
    settled: u64,
    /// Unanswered since.
    asked: Option<Time>,
    /// When the first question was asked that the next answer may belong to.
    since: Time,
    /// The answer is being joined in.
    busy: bool,
    /// Something of it couldn't be, so nothing is learnt from it, and it is asked for again.
    is_held: bool,
    /// The time up to which all of the peer's changes are durable here.
    pub(crate) even: Option<Time>,
    /// How many changes weren't, as last heard; `None` while all records are compared, and before.
    behind: Option<u64>,
}

impl Upstream {
    pub(crate) fn new(boot: BootId) -> Self {
        let call = boot.get() >> 1;
        Self {
            peer: Peer::default(),
            horizon: Horizon::default(),
            received: Received::default(),
            skew: 0,
            ages_asked: None,
            ages: Vec::new(),
            resends: 0,
            answered: None,
            place: None,
            starting: None,
            call,
            settled: call,
            asked: None,
            busy: false,
            is_held: false,
            since: Time::ZERO,
            even: None,
            behind: None,
        }
    }

    /// Decodes a stored checkpoint.
    pub(crate) fn read(reader: &mut Reader, boot: BootId) -> Result<Self, WireError> {
        let place = Some(read_place(reader)?);
        let starting = reader.flag("comparison")?.then(|| read_vector(reader)).transpose()?;
        Ok(Self { place, starting, ..Self::new(boot) })
    }

    /// What is reflected on a key that the resynchronization in progress has passed.
    pub(crate) fn compared(&self, key: &Bytes) -> Option<&VersionVector> {
        let has_passed = |place: &Place| place.cursor.as_ref() > Some(key) && place.scope.contains(key);
        self.starting.as_ref().filter(|_| self.place.as_ref().is_some_and(has_passed))
    }

    pub(crate) fn reset_backoff(&mut self) {
        self.resends = 0;
    }

    pub(crate) fn lag(&self, now: Time) -> Lag {
        Lag { time: self.even.map_or(Duration::MAX, |even| now.since(even)), changes: self.behind }
    }

    fn to_bytes(&self) -> Option<Bytes> {
        let mut out = BytesMut::new();
        put_place(&mut out, self.place.as_ref()?);
        out.put_u8(u8::from(self.starting.is_some()));
        self.starting.iter().for_each(|starting| put_vector(&mut out, starting));
        Some(out.freeze())
    }
}

impl Node {
    /// Asks each other site for what has changed, unless that was done.
    pub(crate) fn pull(&mut self) {
        // More than the disk keeps up with would only wait here.
        if self.stage.promised() >= PROMISES_MAX {
            return;
        }
        let is_due = |link: &Upstream| {
            link.asked.is_none_or(|at| self.now >= at + self.config.pull_wait(link.resends))
        };
        let due = self.upstreams.iter().filter(|(_, upstream)| !upstream.busy && is_due(upstream));
        for node in due.map(|(node, _)| *node).collect::<Vec<_>>() {
            let Some(upstream) = self.upstreams.get_mut(&node) else { continue };
            if upstream.settled == upstream.call {
                (upstream.since, upstream.resends) = (self.now, 0);
                let are_old = upstream.ages_asked.is_none_or(|at| self.now >= at + self.config.idle / 2);
                if are_old && !self.config.conflicts.keeps_siblings() {
                    upstream.ages_asked = Some(self.now);
                }
            } else {
                upstream.resends = upstream.resends.saturating_add(1);
            }
            upstream.call += 1;
            upstream.asked = Some(self.now);
            let wants_ages = upstream.ages_asked == Some(upstream.since);
            let (call, place) = (upstream.call, upstream.place.clone());
            // The peer chooses the scope.
            let mut known = match &place {
                Some(place) => self.known(&place.scope),
                None => self.known(&Scope::everything()),
            };
            // Writes made while the pull waits need not come back either.
            let _ = known.raise(self.identity.epochs.current, VersionVector::COUNT_MAX);
            let known = Header { wants_ages, ..self.header(node) }.attach(known);
            let settles = self.config.conflicts.number();
            self.send(node, Message::Pull { call, place, known, hold: true, settles }, Urgency::Normal);
        }
    }

    pub(crate) fn changes(
        &mut self,
        from: NodeId,
        call: u64,
        (place, behind): (Place, u64),
        records: Vec<(Bytes, Record)>,
        mut known: Option<VersionVector>,
    ) {
        let header = known.as_mut().and_then(Header::detach);
        if !self.accept(from, call, header.as_ref(), &place, &records) {
            return;
        }
        let known = known.filter(|_| header.as_ref().is_none_or(|header| !header.is_partial));
        // Version 0.1.0 reports nothing about the sites behind it.
        let ages = header.map_or_else(|| vec![0; HOPS_MAX], |header| header.ages);
        self.upstreams.entry(from).and_modify(|upstream| upstream.ages = ages);
        let behind = Some(behind).filter(|_| place.cursor.is_none());
        self.jobs.extend(records.into_iter().map(|(key, record)| Job::Join { from, key, record }));
        self.jobs.push_back(Job::Advance { from, place, behind, known });
    }

    pub(crate) fn part(
        &mut self,
        from: NodeId,
        call: u64,
        place: Place,
        first: Bytes,
        records: Vec<(Bytes, Record)>,
        mut known: VersionVector,
    ) {
        let header = Header::detach(&mut known);
        if !self.accept(from, call, header.as_ref(), &place, &records) {
            return;
        }
        // Version 0.1.0 may have evicted any delete that it knows.
        let evicted = header.as_ref().map_or(&known, |header| &header.evicted);
        self.evicted.inherit(evicted, &self.known(&place.scope));
        if first.is_empty() {
            self.upstreams.entry(from).and_modify(|upstream| upstream.starting = None);
            self.event(Event::Comparing { with: from });
        }
        self.jobs.push_back(Job::Part { from, first, place, records, known });
    }

    /// Accepts a reply if it answers the open pull and comes from this cluster.
    fn accept(
        &mut self,
        from: NodeId,
        call: u64,
        header: Option<&Header>,
        place: &Place,
        records: &[(Bytes, Record)],
    ) -> bool {
        let Some(upstream) = self.upstreams.get(&from) else { return false };
        let (is_open, since) = (upstream.settled < call && call <= upstream.call, upstream.since);
        if !is_open || upstream.busy || !self.admit(from, header) {
            return false;
        }
        if header.is_none() && self.identity.roster.add(place.store, from) {
            self.write_identity();
        }
        let mut furthest = None;
        for version in records.iter().flat_map(|(_, record)| &record.versions) {
            self.heard(version.stamp);
            let ahead = self.clock.ahead(self.now, time_of(version.stamp));
            furthest = furthest.max(Some((ahead, version.dot.actor())));
        }
        if let Some((by, store)) = furthest.filter(|(by, _)| *by > self.config.drift_max) {
            self.event(Event::Ahead { from, store, by });
        }
        let skew = header.and_then(|header| self.skew(header.wall, since)).unwrap_or(0);
        self.upstreams.entry(from).and_modify(|upstream| {
            (upstream.settled, upstream.asked, upstream.busy) = (upstream.call, None, true);
            (upstream.is_held, upstream.skew, upstream.answered) = (false, skew, Some(since));
            upstream.received.begin(header.map(|header| header.boot));
        });
        true
    }

    /// Returns how far a peer's clock, read at some time after `since`, is ahead, if that exceeds the tolerance.
    fn skew(&self, theirs: u64, since: Time) -> Option<i64> {
        let (wall, tolerance) = (self.wall().filter(|_| theirs > 0)?, tolerance(self.config.drift_max));
        let earliest = wall.saturating_sub(self.now.since(since).as_millis() as u64);
        let is_wrong = theirs.saturating_sub(wall).max(earliest.saturating_sub(theirs)) > tolerance;
        is_wrong.then(|| theirs as i64 - wall as i64)
    }

    /// What is written here from now on is later, unless the other clock is wrong: that moves no clock but its own.
    pub(crate) fn heard(&mut self, stamp: HybridStamp) {
        let _ = self.clock.observe(self.now, time_of(stamp));
        self.counts.latest = self.counts.latest.max(stamp.as_u64());
    }

    /// Something that came from there isn't reflected here, and must not be claimed to be.
    pub(crate) fn hold(&mut self, from: NodeId) {
        self.upstreams.entry(from).and_modify(|upstream| upstream.is_held = true);
    }

    /// Drops all checkpoints and open pulls, so that the peers resend what the version vector does not cover.
    pub(crate) fn restart_links(&mut self) {
        for (node, link) in &mut self.upstreams {
            (link.place, link.starting, link.asked) = (None, None, None);
            (link.settled, link.is_held) = (link.call, link.busy);
            self.stage.write(Write::Record { key: Key::new(LINKS, number(node.get())), record: None });
        }
    }

    /// What was held back can be joined in now.
    pub(crate) fn let_go(&mut self) {
        let held = self.upstreams.values_mut().filter(|upstream| upstream.is_held && !upstream.busy);
        held.for_each(|upstream| upstream.asked = None);
    }

    /// Whether the answer has to come again. Then the place stays where it is.
    fn comes_again(&mut self, from: NodeId) -> bool {
        let Some(upstream) = self.upstreams.get_mut(&from).filter(|upstream| upstream.is_held) else {
            return false;
        };
        (upstream.busy, upstream.asked, upstream.resends) = (false, Some(self.now), 0);
        true
    }

    /// The other's changes are here up to this place.
    pub(crate) fn advance(
        &mut self,
        from: NodeId,
        place: Place,
        behind: Option<u64>,
        known: Option<VersionVector>,
    ) {
        if self.comes_again(from) {
            return;
        }
        if let Some(known) = &known {
            self.learn(from, &place.scope, known);
        }
        if let Some(upstream) = self.upstreams.get_mut(&from).filter(|_| known.is_some()) {
            self.stage.promise(Promise::CaughtUp { with: from, as_of: upstream.since });
            upstream.horizon.advance(upstream.since, &upstream.ages);
        }
        self.move_on(from, place, behind);
    }

    /// A part of the comparison is done. After the last, everything is here that the other had at the first.
    pub(crate) fn advance_part(&mut self, from: NodeId, place: Place, known: VersionVector) {
        if self.comes_again(from) {
            return;
        }
        let Some(upstream) = self.upstreams.get_mut(&from) else { return };
        let starting = upstream.starting.get_or_insert(known);
        if place.cursor.is_none() {
            let known = std::mem::take(starting);
            upstream.starting = None;
            self.learn(from, &place.scope, &known);
        }
        self.move_on(from, place, None);
    }

    /// Takes over a peer's version vector once all its changes have arrived.
    fn learn(&mut self, from: NodeId, scope: &Scope, known: &VersionVector) {
        if self.upstreams.get(&from).is_some_and(|upstream| upstream.even.is_none()) {
            let missing = known.delta_since(&self.known(scope));
            if missing.iter().any(|(origin, _)| store_tag(origin) == store_tag(self.store)) {
                self.event(Event::Rewound { by: from });
            }
        }
        if self.knowledge.learn(scope, known) {
            self.write_knowledge();
        }
    }

    fn move_on(&mut self, from: NodeId, place: Place, behind: Option<u64>) {
        let Some(upstream) = self.upstreams.get_mut(&from) else { return };
        (upstream.busy, upstream.behind) = (false, behind);
        if upstream.place.as_ref() != Some(&place) {
            upstream.place = Some(place);
            let link = upstream.to_bytes();
            link.into_iter().for_each(|link| self.stage.write(protected(LINKS, number(from.get()), &link)));
        }
    }

    /// When to ask again.
    pub(crate) fn pull_deadlines(&self) -> impl Iterator<Item = Time> + '_ {
        let keeps_up = self.stage.promised() < PROMISES_MAX;
        let waiting = self.upstreams.values().filter(move |upstream| keeps_up && !upstream.busy);
        waiting
            .filter_map(move |upstream| upstream.asked.map(|at| at + self.config.pull_wait(upstream.resends)))
    }
}

/// How many promises may wait for the disk before no more is asked for.
const PROMISES_MAX: usize = 4096;
