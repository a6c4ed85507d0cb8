//! The receiving side of the links. Records and a link's checkpoint are written in one batch, so a crash
//! skips no change.
//!
//! After a record that cannot be merged, a link pulls on without moving its checkpoint or adopting the peer's
//! version vector. It goes back to the checkpoint once the local record has changed.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::{NodeId, Time};
use quorate_storage::internal::outbox::number_key;

use super::context::{Ctx, Deferred};
use super::epochs::store_tag;
use super::horizon::Horizon;
use super::io::{Event, LINKS};
use super::jobs::{Job, Jobs, Progress};
use super::message::{Changes, Header, Message, Page, Payload, Pull};
use super::metadata::Checkpoint;
use super::place::Place;
use super::record::Record;
use super::resend::Received;
use super::scope::Scope;
use super::stamp::{time_of, tolerance};
use super::status::Lag;

/// Pulls changes from each linked site, one reply at a time.
#[derive(Clone, Debug)]
pub(crate) struct Puller(BTreeMap<NodeId, Upstream>);

#[derive(Clone, Debug, Default)]
struct Upstream {
    checkpoint: Checkpoint,
    horizon: Horizon,
    received: Received,
    /// How many milliseconds the peer's wall clock is ahead; zero if that is within the tolerance.
    skew: i64,
    /// The peer's process incarnation, when it was last heard.
    boot: Option<u64>,
    /// The ID of the last pull. Each process incarnation starts at a different number.
    call: u64,
    /// The ID of the last answered pull. Later ones repeat one request, so a reply to any of them is
    /// accepted.
    answered_call: u64,
    /// When the open pull was first sent.
    first_sent: Time,
    /// When the open pull was last sent; `None` if a pull is due at once.
    last_sent: Option<Time>,
    /// How often the open pull was resent since the peer was last heard.
    resends: u32,
    /// When the last answered pull was first sent.
    answered: Option<Time>,
    /// When the last pull that asked for the peer's ages was first sent.
    ages_asked: Option<Time>,
    /// Whether a reply is being applied.
    is_applying: bool,
    /// Whether the link has gone back since that reply arrived, so that its checkpoint does not count.
    is_obsolete: bool,
    /// The first key since the checkpoint whose record could not be merged.
    skipped: Option<Bytes>,
    /// Where the next pull continues while a key is skipped.
    ahead: Option<Place>,
    /// The time up to which all of the peer's changes are durable here.
    caught_up: Option<Time>,
    /// How many changes remained at the last reply; `None` before the first and during a resynchronization.
    behind: Option<u64>,
}

impl Puller {
    pub(crate) fn new(cx: &Ctx, mut checkpoints: BTreeMap<NodeId, Checkpoint>) -> Self {
        let call = cx.boot.get() >> 1;
        let link = |node: &NodeId| {
            let checkpoint = checkpoints.remove(node).unwrap_or_default();
            (*node, Upstream { checkpoint, call, answered_call: call, ..Upstream::default() })
        };
        Self(cx.config.links.keys().map(link).collect())
    }

    pub(crate) fn lags(&self, now: Time) -> Vec<(NodeId, Lag)> {
        let time = |link: &Upstream| link.caught_up.map_or(Duration::MAX, |at| now.since(at));
        self.0.iter().map(|(node, link)| (*node, Lag { time: time(link), changes: link.behind })).collect()
    }

    pub(crate) fn places(&self) -> impl Iterator<Item = (&NodeId, &Option<Place>)> {
        self.0.iter().map(|(node, link)| (node, &link.checkpoint.place))
    }

    /// The writes that the resynchronizations in progress have applied for `key`, if they have passed it.
    pub(crate) fn resynchronized(&self, key: &Bytes) -> impl Iterator<Item = &VersionVector> {
        let has_passed = move |place: &Place| place.cursor.as_ref() > Some(key) && place.scope.contains(key);
        self.0.values().filter_map(move |Upstream { checkpoint: Checkpoint { place, resync }, .. }| {
            resync.as_ref().filter(|_| place.as_ref().is_some_and(has_passed))
        })
    }

    /// The time before which all writes made within `hops` links of any peer have arrived.
    pub(crate) fn arrived(&self, hops: usize) -> Option<Time> {
        self.0.values().map(|link| link.horizon.at(hops)).min().flatten()
    }

    pub(crate) fn skew(&self, peer: NodeId) -> i64 {
        self.0.get(&peer).map_or(0, |link| link.skew)
    }

    /// Whether `peer` has answered a pull that was first sent after `time`.
    pub(crate) fn has_answered(&self, peer: NodeId, time: Time) -> bool {
        self.0.get(&peer).is_some_and(|link| link.answered > Some(time))
    }

    /// Whether all that `peer` held at `time` is durable here.
    pub(crate) fn has_caught_up(&self, peer: NodeId, time: Time) -> bool {
        self.0.get(&peer).is_some_and(|link| link.caught_up > Some(time))
    }

    pub(crate) fn set_caught_up(&mut self, peer: NodeId, as_of: Time) {
        self.0.entry(peer).and_modify(|link| link.caught_up = Some(as_of));
    }

    /// Whether `change` is a copy of a record that this process incarnation of `peer` sent.
    pub(crate) fn is_copy(&self, peer: NodeId, boot: u64, change: u64) -> bool {
        self.0.get(&peer).is_some_and(|link| link.received.contains(boot, change))
    }

    pub(crate) fn note_copy(&mut self, peer: NodeId, change: u64) {
        self.0.entry(peer).and_modify(|link| link.received.push(change));
    }

    /// Notes that `peer` runs. If it has just started, it has missed the open pull, which is then due again.
    pub(crate) fn on_pull(&mut self, peer: NodeId, header: &Header) {
        let Some(link) = self.0.get_mut(&peer) else { return };
        link.resends = 0;
        let is_new_process = link.boot.replace(header.boot) != Some(header.boot);
        // A process omits its roster only after it has heard from this site.
        if is_new_process && !header.roster.is_empty() {
            link.last_sent = None;
        }
    }

    /// The time of the next resend.
    pub(crate) fn deadline(&self, cx: &Ctx) -> Option<Time> {
        let waiting = self.0.values().filter(|link| cx.out.deferred() < DEFERRED_MAX && !link.is_applying);
        waiting.filter_map(|link| link.resend_at(cx)).min()
    }

    /// Sends the pulls that are due, unless the disk is falling behind.
    pub(crate) fn pull(&mut self, cx: &mut Ctx) {
        if cx.out.deferred() >= DEFERRED_MAX {
            return;
        }
        for (node, link) in &mut self.0 {
            if !link.is_applying && link.resend_at(cx).is_none_or(|at| cx.now >= at) {
                let payload = Payload::Pull(cx.header(*node), link.next_pull(cx));
                cx.send(*node, Message::new(payload));
            }
        }
    }

    pub(crate) fn on_changes(
        &mut self,
        cx: &mut Ctx,
        jobs: &mut Jobs,
        from: NodeId,
        header: &Header,
        changes: Changes,
    ) {
        let Changes { call, place, behind, records, known, ages } = changes;
        if self.0.get_mut(&from).is_some_and(|link| link.accept(cx, from, header, call, &records)) {
            records.into_iter().for_each(|(key, record)| jobs.push(Job::Merge { from, key, record }));
            jobs.push(Job::Advance { from, progress: Progress { place, behind, known, ages } });
        }
    }

    pub(crate) fn on_page(
        &mut self,
        cx: &mut Ctx,
        jobs: &mut Jobs,
        from: NodeId,
        header: &Header,
        page: Page,
    ) {
        let Some(link) = self.0.get_mut(&from) else { return };
        if !link.accept(cx, from, header, page.call, &page.records) {
            return;
        }
        cx.evicted.inherit(&page.evicted, &cx.known(&page.place.scope));
        if page.from.is_empty() {
            link.checkpoint.resync.take_if(|_| link.skipped.is_none());
            cx.event(Event::Comparing { with: from });
        }
        jobs.push(Job::Page { from, page: Box::new(page) });
    }

    /// Notes that the current reply from `peer` was not applied to `key`.
    pub(crate) fn skip(&mut self, peer: NodeId, key: &Bytes) {
        if let Some(link) = self.0.get_mut(&peer) {
            // A slice would keep a whole message alive.
            link.skipped.get_or_insert_with(|| Bytes::copy_from_slice(key));
        }
    }

    /// Returns to their checkpoints the links whose skipped key may be usable now.
    pub(crate) fn rewind(&mut self, is_usable: impl Fn(&Bytes) -> bool) {
        self.0
            .values_mut()
            .filter(|link| link.skipped.as_ref().is_some_and(&is_usable))
            .for_each(Upstream::rewind);
    }

    /// Drops all checkpoints and open pulls, so that the peers resend what the version vector does not cover.
    pub(crate) fn restart(&mut self, cx: &mut Ctx) {
        for (node, link) in &mut self.0 {
            link.checkpoint = Checkpoint::default();
            link.rewind();
            cx.out.remove(LINKS, number_key(node.get()));
        }
    }

    /// Finishes a batch of changes. Returns whether the site's version vector has grown.
    pub(crate) fn advance(&mut self, cx: &mut Ctx, from: NodeId, progress: Progress) -> bool {
        let Progress { place, behind, known, ages } = progress;
        let Some(link) = self.finish_reply(from) else { return false };
        link.behind =
            Some(behind.saturating_add(link.skipped.is_some().into())).filter(|_| place.cursor.is_none());
        if link.skipped.is_some() {
            link.ahead = Some(place);
            return false;
        }
        let has_learned = known.as_ref().is_some_and(|known| link.learn(cx, from, &place.scope, known));
        if known.is_some() {
            cx.out.defer(Deferred::CaughtUp { with: from, as_of: link.first_sent });
            link.horizon.advance(link.first_sent, &ages);
        }
        link.move_to(cx, from, place);
        has_learned
    }

    /// Finishes a page. After the last one, this site holds all that the peer held at the first. Returns
    /// whether the site's version vector has grown.
    pub(crate) fn advance_page(
        &mut self,
        cx: &mut Ctx,
        from: NodeId,
        Page { place, known, is_partial, .. }: Page,
    ) -> bool {
        let Some(link) = self.finish_reply(from) else { return false };
        link.behind = None;
        if link.skipped.is_some() {
            // The peer may start the next resynchronization at once, so pause after the last page.
            link.last_sent = place.cursor.is_none().then_some(cx.now);
            link.resends = 0;
            link.ahead = Some(place);
            return false;
        }
        if is_partial {
            link.checkpoint.resync = Some(VersionVector::new());
        }
        link.checkpoint.resync.get_or_insert(known);
        let complete = link.checkpoint.resync.take_if(|_| place.cursor.is_none());
        let has_learned = complete.is_some_and(|known| link.learn(cx, from, &place.scope, &known));
        link.move_to(cx, from, place);
        has_learned
    }

    /// Returns the link, unless its reply is obsolete.
    fn finish_reply(&mut self, from: NodeId) -> Option<&mut Upstream> {
        let link = self.0.get_mut(&from)?;
        link.is_applying = false;
        (!link.is_obsolete).then_some(link)
    }
}

impl Upstream {
    /// Drops the open pull, and pulls from the checkpoint again.
    fn rewind(&mut self) {
        self.skipped = None;
        self.ahead = None;
        self.last_sent = None;
        self.answered_call = self.call;
        self.is_obsolete = self.is_applying;
    }

    fn resend_at(&self, cx: &Ctx) -> Option<Time> {
        self.last_sent.map(|at| at + cx.config.pull_wait(self.resends))
    }

    fn next_pull(&mut self, cx: &Ctx) -> Pull {
        if self.answered_call == self.call {
            self.first_sent = cx.now;
            self.resends = 0;
            let are_ages_old = self.ages_asked.is_none_or(|at| cx.now >= at + cx.config.idle / 2);
            if are_ages_old && !cx.config.policy().keeps_siblings() {
                self.ages_asked = Some(cx.now);
            }
        } else if self.last_sent.is_some() {
            // Only a pull that has timed out backs off.
            self.resends = self.resends.saturating_add(1);
        }
        self.call += 1;
        self.last_sent = Some(cx.now);
        let place = self.ahead.as_ref().or(self.checkpoint.place.as_ref()).cloned();
        // The peer chooses the scope.
        let mut known = match &place {
            Some(place) => cx.known(&place.scope),
            None => cx.known(&Scope::everything()),
        };
        // Writes made while the pull waits need not come back either.
        let _ = known.raise(cx.identity.epochs.current, VersionVector::COUNT_MAX);
        let policy = cx.config.policy().number();
        let wants_ages = self.ages_asked == Some(self.first_sent);
        let is_skipping = self.ahead.is_some();
        Pull { call: self.call, place, known, hold: true, policy, wants_ages, is_skipping }
    }

    /// Accepts a reply if it answers the open pull and comes from this cluster.
    fn accept(
        &mut self,
        cx: &mut Ctx,
        from: NodeId,
        header: &Header,
        call: u64,
        records: &[(Bytes, Record)],
    ) -> bool {
        let is_open = self.answered_call < call && call <= self.call;
        if !is_open || self.is_applying || !cx.admit(from, header) {
            return false;
        }
        let mut furthest = None;
        for version in records.iter().flat_map(|(_, record)| &record.versions) {
            cx.observe(version.stamp);
            let ahead = cx.clock.ahead(cx.now, time_of(version.stamp));
            furthest = furthest.max(Some((ahead, version.dot.actor())));
        }
        if let Some((by, store)) = furthest.filter(|(by, _)| *by > cx.config.drift_max) {
            cx.event(Event::Ahead { from, store, by });
        }
        self.skew = skew(cx, header.wall, self.first_sent).unwrap_or(0);
        self.answered_call = self.call;
        self.answered = Some(self.first_sent);
        self.last_sent = None;
        self.is_applying = true;
        self.is_obsolete = false;
        self.boot = Some(header.boot);
        self.received.begin(header.boot);
        true
    }

    /// Adopts the peer's version vector once all its changes have arrived. Returns whether it covers new
    /// writes.
    fn learn(&self, cx: &mut Ctx, from: NodeId, scope: &Scope, known: &VersionVector) -> bool {
        if self.caught_up.is_none() {
            let missing = known.delta_since(&cx.known(scope));
            if missing.iter().any(|(origin, _)| store_tag(origin) == store_tag(cx.store)) {
                cx.event(Event::Rewound { by: from });
            }
        }
        let is_new = cx.knowledge.learn(scope, known);
        if is_new {
            cx.out.write(cx.knowledge.write());
        }
        is_new
    }

    fn move_to(&mut self, cx: &mut Ctx, from: NodeId, place: Place) {
        if self.checkpoint.place.as_ref() != Some(&place) {
            self.checkpoint.place = Some(place);
            cx.out.extend(self.checkpoint.write(from));
        }
    }
}

/// Returns how far a peer's clock, read at some time after `since`, is ahead, if that exceeds the tolerance.
fn skew(cx: &Ctx, theirs: u64, since: Time) -> Option<i64> {
    let wall = cx.wall().filter(|_| theirs > 0)?;
    let tolerance = tolerance(cx.config.drift_max);
    let earliest = wall.saturating_sub(cx.now.since(since).as_millis() as u64);
    let is_wrong = theirs.saturating_sub(wall).max(earliest.saturating_sub(theirs)) > tolerance;
    is_wrong.then(|| theirs as i64 - wall as i64)
}

/// Pulling pauses while this many actions wait for the disk.
const DEFERRED_MAX: usize = 4096;
