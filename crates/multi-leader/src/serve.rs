//! The sending side of a link. Each change moves its key to the end of one list, so a peer at the end has caught up.
//!
//! Writes that the peer is known to hold are skipped, except deletes. A duplicate changes nothing at the receiver, so
//! forwarding cannot loop.

use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::{NodeId, Time};
use quorate_storage::io::Work;
use quorate_storage::{Key, Scanned};

use super::epochs::probe_mark;
use super::header::Header;
use super::index::{Stored, after, number};
use super::io::{CHANGES, RECORDS};
use super::message::{Message, Place};
use super::node::{Node, Promise, Purpose};
use super::record::Record;
use super::resend::{InFlight, Repeat};

/// A site that gets changes from here.
#[derive(Clone, Debug)]
pub(crate) struct Downstream {
    call: u64,
    /// Where it is, if it has begun.
    place: Option<Place>,
    /// What it reflects.
    known: VersionVector,
    /// It waits for an answer, which may be empty from then on.
    waiting: Option<Time>,
    /// Something is being read for it.
    busy: bool,
    /// Up to which change it has had everything.
    pub(crate) position: u64,
    /// When it asked last.
    heard: Time,
    /// Removals behind this change are news to it, on the keys that it has already.
    lacks: u64,
    /// While it gets all records: it has just had changes, and the next part is due.
    is_part_due: bool,
    /// The header of its pull; `None` from version 0.1.0.
    header: Option<Header>,
    in_flight: InFlight,
    is_comparing: bool,
}

/// A page of a resynchronization, while it is read.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) to: NodeId,
    pub(crate) call: u64,
    pub(crate) place: Place,
    /// What this site reflected when it began to read.
    known: VersionVector,
    /// The last change by then.
    pub(crate) last: u64,
}

/// An answer in the making.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    to: NodeId,
    call: u64,
    place: Place,
    /// What this site reflected when it began to read.
    known: VersionVector,
    /// The last change by then.
    last: u64,
    /// The changes behind this one are looked at.
    began_at: u64,
    is_complete: bool,
    /// This site's ages when it began to read, if the peer wants them.
    ages: Vec<u64>,
}

impl Node {
    pub(crate) fn pulled(
        &mut self,
        from: NodeId,
        (call, hold): (u64, bool),
        place: Option<Place>,
        mut known: VersionVector,
        header: Option<Header>,
    ) {
        let Some(scope) = self.config.links.get(&from) else { return };
        if place.as_ref().is_some_and(|place| !place.scope.includes(scope)) {
            // The filter was widened, and the vector says nothing about the added keys.
            known = VersionVector::new();
        }
        let (epochs, last) = (&self.identity.epochs, self.counts.changes);
        let place = place.filter(|place| place.scope == *scope && epochs.holds(place, last));
        let (mut is_part_due, mut in_flight) = (false, InFlight::default());
        if let Some(there) = self.downstreams.get_mut(&from) {
            there.heard = self.now;
            match there.in_flight.repeat(self.now, self.config.resend_after) {
                _ if there.place != place => {}
                // On a slow disk, a reply that restarted with each pull would never finish.
                _ if there.busy => return,
                Repeat::Ignore => return,
                Repeat::Probe => return self.probe(from, call, place, header.is_some()),
                Repeat::Answer => {}
            }
            if progress(&there.place) == progress(&place) {
                in_flight = there.in_flight.lost();
            }
            is_part_due = there.is_part_due;
        }
        let (lacks, cursor) = progress(&place);
        let there = Downstream {
            call,
            known,
            waiting: Some(if hold { self.now + self.config.idle } else { self.now }),
            busy: false,
            position: if cursor.is_none() { lacks } else { 0 },
            heard: self.now,
            lacks,
            is_part_due,
            header,
            in_flight,
            is_comparing: cursor.is_some(),
            place,
        };
        self.downstreams.insert(from, there);
    }

    fn probe(&mut self, to: NodeId, call: u64, place: Option<Place>, has_header: bool) {
        let Some(mut place) = place.or_else(|| self.first_place(to)) else { return };
        place.store = probe_mark(place.store);
        let header = has_header.then(|| Header { is_partial: true, ..self.header(to) });
        let known = header.map(|header| header.attach(VersionVector::new()));
        let behind = self.counts.changes.saturating_sub(place.position);
        let message = Box::new(Message::Changes { call, place, behind, records: Vec::new(), known });
        self.stage.promise(Promise::Send { to, message });
    }

    fn first_place(&self, to: NodeId) -> Option<Place> {
        let scope = self.config.links.get(&to)?.clone();
        Some(Place { store: self.identity.epochs.mark(0), scope, position: 0, cursor: None })
    }

    /// Answers whoever waits, if there is something to say.
    pub(crate) fn serve(&mut self) {
        let waits = |there: &Downstream| there.waiting.is_some() && !there.busy;
        let waiting = self.downstreams.iter().filter(|(_, there)| waits(there)).map(|(node, _)| *node);
        for node in waiting.collect::<Vec<_>>() {
            self.answer(node);
        }
        let is_active = |there: &Downstream| there.busy || self.now <= there.heard + self.patience();
        if self.audit.is_some()
            && !self.downstreams.values().any(|there| there.is_comparing && is_active(there))
        {
            self.audit = None;
        }
    }

    fn answer(&mut self, to: NodeId) {
        let Some(there) = self.downstreams.get(&to) else { return };
        let Some(mut place) = there.place.clone().or_else(|| self.first_place(to)) else { return };
        let (call, last, forgotten) = (there.call, self.counts.changes, self.counts.forgotten);
        let known = self.known(&place.scope);
        let lacks_unlisted = || !there.known.descends(&self.evicted.unlisted.meet(&known));
        if place.cursor.is_none() && (place.position < forgotten || lacks_unlisted()) {
            // It may have keys whose removal is forgotten here.
            (place.position, place.cursor) = (last, Some(Bytes::new()));
        }
        let began_at = place.position;
        if place.cursor.is_none() && began_at >= last && there.waiting.is_some_and(|until| self.now < until) {
            return;
        }
        let wants_ages = there.header.as_ref().is_some_and(|header| header.wants_ages);
        // Between two parts come the changes of the keys that it has already, so that it is never far behind with
        // removals.
        let is_part_due = there.is_part_due || !(forgotten..last).contains(&began_at);
        self.downstreams.entry(to).and_modify(|there| {
            (there.lacks, there.busy, there.is_comparing) = (began_at, true, place.cursor.is_some());
        });
        if place.cursor.as_ref().is_some_and(|from| from.is_empty() || is_part_due) {
            return self.read_part(to, call, place);
        }
        let ages = if wants_ages { self.ages() } else { Vec::new() };
        let listed = Listed { to, call, place, known, last, began_at, is_complete: true, ages };
        if began_at >= last { self.tell(listed, Vec::new()) } else { self.list(listed) }
    }

    pub(crate) fn read_part(&mut self, to: NodeId, call: u64, place: Place) {
        let page = Page { to, call, known: self.known(&place.scope), place, last: self.counts.changes };
        let Some(page) = self.load_audit(page) else { return };
        let (from, bytes_max) = (page.place.cursor.clone().unwrap_or_default(), self.config.batch_bytes_max);
        self.read(Purpose::Part(page), |id| Work::Scan { id, keyspace: RECORDS, from, bytes_max });
    }

    /// Returns how long after its last pull a peer counts as active.
    fn patience(&self) -> Duration {
        self.config.pull_wait(u32::MAX) + self.config.resend_after / 2
    }

    /// Behind which change removed keys may not be forgotten yet: a site that keeps asking is to hear of them as of any
    /// other change, and not to compare all records for their sake.
    pub(crate) fn awaited(&self) -> u64 {
        if self.counts.removed > self.config.removed_max.saturating_add(AWAITED_MAX) {
            return u64::MAX;
        }
        let patience = self.patience();
        let asks =
            |there: &&Downstream| there.lacks >= self.counts.forgotten && self.now <= there.heard + patience;
        self.downstreams.values().filter(asks).map(|there| there.lacks).min().unwrap_or(u64::MAX)
    }

    /// Reads which keys have changed behind the place.
    fn list(&mut self, listed: Listed) {
        if self.counts.forgotten > listed.began_at {
            return self.begin_again(listed.to);
        }
        let from = number(listed.place.position + 1);
        // No record is shorter than its line in the list, so these are enough for a full message.
        let bytes_max = self.config.batch_bytes_max.max(LIST_BYTES);
        self.read(Purpose::List(listed), |id| Work::Scan { id, keyspace: CHANGES, from, bytes_max });
    }

    pub(crate) fn changes_listed(&mut self, mut listed: Listed, scanned: Scanned) {
        if !self.is_wanted(listed.to, listed.call) {
            return;
        }
        let Some(changes) = self.index.verify(&scanned, listed.place.position + 1, listed.last) else {
            return self.index_damaged();
        };
        listed.is_complete = scanned.ended;
        // The numbers behind the last one that is there have been moved further on, if there are any.
        listed.place.position = match changes.last() {
            Some((last, _)) if !scanned.ended => *last,
            _ => listed.last,
        };
        let Place { scope, cursor, .. } = &listed.place;
        let is_wanted =
            |key: &Bytes| scope.contains(key) && cursor.as_ref().is_none_or(|cursor| key < cursor);
        let changes: Vec<(u64, Bytes)> = changes.into_iter().filter(|(_, key)| is_wanted(key)).collect();
        if !changes.is_empty() {
            let keys = changes.iter().map(|(_, key)| Key::new(RECORDS, key.clone())).collect();
            let bytes_max = self.config.batch_bytes_max;
            return self.read(Purpose::Changed(listed, changes), |id| Work::Read { id, keys, bytes_max });
        }
        if listed.is_complete { self.tell(listed, Vec::new()) } else { self.list(listed) }
    }

    pub(crate) fn changes_read(
        &mut self,
        mut listed: Listed,
        changes: Vec<(u64, Bytes)>,
        records: Vec<Option<Bytes>>,
    ) {
        if !self.is_wanted(listed.to, listed.call) {
            return;
        }
        // A key may have been removed and forgotten meanwhile, and be there anew: the other can't hear of it in this
        // way.
        if self.counts.forgotten > listed.began_at {
            return self.begin_again(listed.to);
        }
        let Some(there) = self.downstreams.get(&listed.to) else { return };
        let began_at = there.place.as_ref().map_or(0, |place| place.position);
        if let Some((last, _)) = changes.get(records.len()) {
            // The rest is for the next answer.
            (listed.place.position, listed.is_complete) = (last - 1, false);
        }
        let link = there.header.as_ref().zip(self.upstreams.get(&listed.to));
        let is_echo = |change| link.is_some_and(|(header, link)| link.received.contains(header.boot, change));
        let (mut news, mut damaged) = (Vec::new(), None);
        for ((change, key), stored) in changes.into_iter().zip(records) {
            let Some(Stored { change: current, record }) =
                stored.and_then(|stored| Stored::decode(&key, &stored))
            else {
                (listed.place.position, listed.is_complete) = (change - 1, false);
                damaged = Some(key);
                break;
            };
            // Where a removal was forgotten, it can't win against an earlier write that comes afterwards. So whoever reflects
            // both may still have the value.
            if record.is_removed() || !(there.known.descends(&record.context) || is_echo(current)) {
                news.push((key, record));
            }
        }
        if let Some(key) = damaged {
            self.damaged(&key);
            if listed.place.position <= began_at {
                return self.give_up(listed.to);
            }
        } else if news.is_empty() && !listed.is_complete {
            return self.list(listed);
        }
        self.tell(listed, news);
    }

    /// Answers with changes: with the last of them, the other reflects all that this site did when it began to read.
    fn tell(&mut self, listed: Listed, records: Vec<(Bytes, Record)>) {
        let Listed { to, call, mut place, known, last, is_complete, ages, .. } = listed;
        let is_comparing = place.cursor.is_some();
        if is_comparing && is_complete && records.is_empty() {
            return self.read_part(to, call, place);
        }
        let header = self.finish(to, &mut place, &records, is_comparing);
        let known = (is_complete && !is_comparing).then_some(known);
        let known = match header {
            Some(header) => {
                Some(Header { is_partial: known.is_none(), ages, ..header }.attach(known.unwrap_or_default()))
            }
            None => known,
        };
        let behind = last.saturating_sub(place.position);
        self.promise(to, Message::Changes { call, place, behind, records, known });
    }

    pub(crate) fn part_scanned(&mut self, page: Page, scanned: Scanned) {
        if !self.is_wanted(page.to, page.call) {
            return;
        }
        if !self.audit.as_ref().is_some_and(|audit| audit.is_loaded()) {
            return self.read_part(page.to, page.call, page.place);
        }
        let mut damaged = self.first_missing(&page, &scanned);
        let Page { to, call, mut place, mut known, .. } = page;
        let from = place.cursor.take().unwrap_or_default();
        place.cursor = scanned.records.last().filter(|_| !scanned.ended).map(|(key, _)| after(key));
        let mut records = Vec::new();
        for (key, stored) in scanned.records.into_iter().filter(|(key, _)| place.scope.contains(key)) {
            if damaged.as_ref().is_some_and(|damaged| *damaged < key) {
                break;
            }
            match Stored::decode(&key, &stored) {
                Some(Stored { record, .. }) => records.push((key, record)),
                None if self.index.get(&key).is_none() => self.remove_stray(&key),
                None => damaged = Some(key),
            }
        }
        if let Some(key) = damaged {
            self.damaged(&key);
            if key == from {
                return self.give_up(to);
            }
            place.cursor = Some(key);
        }
        if let Some(header) = self.finish(to, &mut place, &records, false) {
            // On each page, because a tombstone ahead of the cursor may have been evicted since the first.
            known = Header { evicted: self.evicted.all.clone(), ..header }.attach(known);
        }
        self.promise(to, Message::Part { call, place, from, records, known });
    }

    /// Records that a reply is ready and marks its checkpoint. Returns its header, if the peer reads headers.
    fn finish(
        &mut self,
        to: NodeId,
        place: &mut Place,
        records: &[(Bytes, Record)],
        is_part_due: bool,
    ) -> Option<Header> {
        place.store = self.identity.epochs.mark(self.counts.changes);
        let there = self.downstreams.get_mut(&to)?;
        (there.waiting, there.busy, there.is_part_due) = (None, false, is_part_due);
        there.in_flight.sent(self.now, records);
        there.header.is_some().then(|| self.header(to))
    }

    /// Whether an answer is still waited for. If the other has asked anew from another place, what is read for the earlier
    /// question must not pass for the work on this one.
    pub(crate) fn is_wanted(&self, to: NodeId, call: u64) -> bool {
        self.downstreams.get(&to).is_some_and(|there| there.call == call && there.busy)
    }

    /// Sends an answer once all that it says is durable: nobody has a write of this site that it could forget.
    fn promise(&mut self, to: NodeId, message: Message) {
        self.stage.promise(Promise::Send { to, message: Box::new(message) });
    }

    /// Has nothing to say until the other asks again.
    fn give_up(&mut self, to: NodeId) {
        self.downstreams.entry(to).and_modify(|there| (there.waiting, there.busy) = (None, false));
    }

    /// Looks again at what the other needs.
    fn begin_again(&mut self, to: NodeId) {
        self.downstreams.entry(to).and_modify(|there| there.busy = false);
    }

    /// When somebody has waited long enough for news.
    pub(crate) fn holds(&self) -> impl Iterator<Item = Time> + '_ {
        self.downstreams.values().filter(|there| !there.busy).filter_map(|there| there.waiting)
    }
}

/// Returns a checkpoint's position and cursor.
fn progress(place: &Option<Place>) -> (u64, Option<&Bytes>) {
    place.as_ref().map_or((0, None), |place| (place.position, place.cursor.as_ref()))
}

/// How many removed keys are remembered, beyond those that always are, for sites that keep asking.
const AWAITED_MAX: u64 = 1 << 20;
/// How many bytes of changed keys are looked at together, at least.
const LIST_BYTES: usize = 16 << 10;
