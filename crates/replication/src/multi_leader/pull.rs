//! The receiving side of a link. Records and the link's checkpoint are written in one batch, so a crash skips no
//! change.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::{HybridStamp, VersionVector};
use quorate_core::{BootId, NodeId, Time};

use super::io::Event;
use super::message::{Message, Place};
use super::node::{Lag, Node};
use super::record::{Record, put_vector, read_vector};
use super::turn::Job;
use super::wire::{put_place, read_place};
use crate::io::Urgency;
use crate::wire::{Reader, WireError};

/// A site whose changes come here.
#[derive(Clone, Debug)]
pub(crate) struct Upstream {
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
    /// When everything was here that the other had.
    even: Option<Time>,
    /// How many changes weren't, as last heard; `None` while all records are compared, and before.
    behind: Option<u64>,
}

impl Upstream {
    pub(crate) fn recover(link: Option<&Bytes>, boot: BootId) -> Result<Self, WireError> {
        let (mut place, mut starting) = (None, None);
        if let Some(link) = link {
            let mut reader = Reader::new(link.clone());
            place = Some(read_place(&mut reader)?);
            starting = reader.flag("comparison")?.then(|| read_vector(&mut reader)).transpose()?;
            reader.finish()?;
        }
        let call = boot.get() >> 1;
        Ok(Self {
            place,
            starting,
            call,
            settled: call,
            asked: None,
            busy: false,
            is_held: false,
            since: Time::ZERO,
            even: None,
            behind: None,
        })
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
        let patience = self.config.idle + self.config.resend_after;
        let idle = |asked: Option<Time>| asked.is_none_or(|at| self.now >= at + patience);
        let due = self.upstreams.iter().filter(|(_, upstream)| !upstream.busy && idle(upstream.asked));
        for node in due.map(|(node, _)| *node).collect::<Vec<_>>() {
            let Some(upstream) = self.upstreams.get_mut(&node) else { continue };
            if upstream.settled == upstream.call {
                upstream.since = self.now;
            }
            upstream.call += 1;
            upstream.asked = Some(self.now);
            let (call, place) = (upstream.call, upstream.place.clone());
            // The scope is the other's to say. Until it has, only the own writes are surely known on all its keys.
            let known = place.as_ref().map(|place| self.knowledge.of_scope(&place.scope)).unwrap_or_default();
            let known = self.with_own(known);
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
        known: Option<VersionVector>,
    ) {
        if !self.expects(from, call, &records) {
            return;
        }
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
        known: VersionVector,
    ) {
        if !self.expects(from, call, &records) {
            return;
        }
        if first.is_empty() {
            self.upstreams.entry(from).and_modify(|upstream| upstream.starting = None);
            self.event(Event::Comparing { with: from });
        }
        self.jobs.push_back(Job::Part { from, first, place, records, known });
    }

    /// Whether this answers the last question.
    fn expects(&mut self, from: NodeId, call: u64, records: &[(Bytes, Record)]) -> bool {
        let Some(upstream) = self.upstreams.get(&from) else { return false };
        let is_open = upstream.settled < call && call <= upstream.call;
        if !is_open || upstream.busy {
            return false;
        }
        let mut furthest = None;
        for version in records.iter().flat_map(|(_, record)| &record.versions) {
            self.heard(version.stamp);
            furthest = furthest.max(Some((self.clock.ahead(self.now, version.stamp), version.dot.actor())));
        }
        if let Some((by, store)) = furthest.filter(|(by, _)| *by > self.config.drift_max) {
            self.event(Event::Ahead { from, store, by });
        }
        self.upstreams.entry(from).and_modify(|upstream| {
            (upstream.settled, upstream.asked, upstream.busy) = (upstream.call, None, true);
            upstream.is_held = false;
        });
        true
    }

    /// What is written here from now on is later, unless the other clock is wrong: that moves no clock but its own.
    pub(crate) fn heard(&mut self, stamp: HybridStamp) {
        let _ = self.clock.observe(self.now, stamp);
        self.counts.latest = self.counts.latest.max(stamp.as_u64());
    }

    /// Something that came from there isn't reflected here, and must not be claimed to be.
    pub(crate) fn hold(&mut self, from: NodeId) {
        self.upstreams.entry(from).and_modify(|upstream| upstream.is_held = true);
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
        (upstream.busy, upstream.asked) = (false, Some(self.now));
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
            if self.knowledge.learn(&place.scope, known) {
                self.write_knowledge();
            }
        }
        if let Some(upstream) = self.upstreams.get_mut(&from).filter(|_| known.is_some()) {
            upstream.even = Some(upstream.since);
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
            if self.knowledge.learn(&place.scope, &known) {
                self.write_knowledge();
            }
        }
        self.move_on(from, place, None);
    }

    fn move_on(&mut self, from: NodeId, place: Place, behind: Option<u64>) {
        let Some(upstream) = self.upstreams.get_mut(&from) else { return };
        (upstream.busy, upstream.behind) = (false, behind);
        if upstream.place.as_ref() != Some(&place) {
            upstream.place = Some(place);
            let link = upstream.to_bytes();
            link.into_iter().for_each(|link| self.write_link(from, link));
        }
    }

    /// When to ask again.
    pub(crate) fn pull_deadlines(&self) -> impl Iterator<Item = Time> + '_ {
        let patience = self.config.idle + self.config.resend_after;
        let keeps_up = self.stage.promised() < PROMISES_MAX;
        let waiting = self.upstreams.values().filter(move |upstream| keeps_up && !upstream.busy);
        waiting.filter_map(move |upstream| upstream.asked.map(|at| at + patience))
    }
}

/// How many promises may wait for the disk before no more is asked for.
const PROMISES_MAX: usize = 4096;
