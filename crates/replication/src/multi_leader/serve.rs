//! The sending side of a link. Each change moves its key to the end of one list, so a peer at the end has caught up.
//!
//! Writes that the peer is known to hold are skipped, except deletes. A duplicate changes nothing at the receiver, so
//! forwarding cannot loop.

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::{NodeId, Time};

use super::io::{CHANGES, Event, RECORDS};
use super::message::{Message, Place};
use super::node::{Node, Promise, Purpose};
use super::record::Record;
use super::turn::{Stored, number};
use crate::key::Key;
use crate::storage::Scanned;
use crate::work::Work;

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
}

impl Node {
    pub(crate) fn pulled(
        &mut self,
        from: NodeId,
        call: u64,
        place: Option<Place>,
        known: VersionVector,
        hold: bool,
    ) {
        let written = known.get(self.store);
        if written > self.counts.writes && written - self.counts.writes <= LEAP_MAX {
            // This storage is an older copy of itself, or another one under its name. What it writes next must not pass for what the
            // other has already.
            self.counts.writes = written;
            self.event(Event::Rewound { by: from });
        }
        let Some(scope) = self.config.links.get(&from) else { return };
        // What it has of another store, or of fewer keys, is no place in this list.
        let place = place.filter(|place| place.store == self.store && place.scope == *scope);
        if self.downstreams.get(&from).is_some_and(|there| there.busy && there.place == place) {
            // It asks again what is being answered: on a slow disk, to begin anew each time would be never to end.
            return;
        }
        let is_part_due = self.downstreams.get(&from).is_some_and(|there| there.is_part_due);
        let done = place.as_ref().filter(|place| place.cursor.is_none()).map_or(0, |place| place.position);
        let waiting = Some(if hold { self.now + self.config.idle } else { self.now });
        let (position, heard) = (done.min(self.counts.changes), self.now);
        let lacks = place.as_ref().map_or(0, |place| place.position);
        let there =
            Downstream { call, place, known, waiting, busy: false, position, heard, lacks, is_part_due };
        self.downstreams.insert(from, there);
    }

    /// Answers whoever waits, if there is something to say.
    pub(crate) fn serve(&mut self) {
        let waits = |there: &Downstream| there.waiting.is_some() && !there.busy;
        let waiting = self.downstreams.iter().filter(|(_, there)| waits(there)).map(|(node, _)| *node);
        for node in waiting.collect::<Vec<_>>() {
            self.answer(node);
        }
    }

    fn answer(&mut self, to: NodeId) {
        let (Some(there), Some(scope)) = (self.downstreams.get_mut(&to), self.config.links.get(&to)) else {
            return;
        };
        let (call, until, last, forgotten) =
            (there.call, there.waiting, self.counts.changes, self.counts.forgotten);
        let begin = || Place { store: self.store, scope: scope.clone(), position: 0, cursor: None };
        let mut place = there.place.clone().unwrap_or_else(begin);
        if place.cursor.is_none() && place.position < forgotten {
            // It may have keys whose removal is forgotten here.
            (place.position, place.cursor) = (last, Some(Bytes::new()));
        }
        there.lacks = place.position;
        let is_part_due = there.is_part_due;
        let known = self.known(scope);
        // Between two parts come the changes of the keys that it has already, so that it is never far behind with
        // removals.
        let is_behind = (forgotten..last).contains(&place.position);
        if place.cursor.as_ref().is_some_and(|from| from.is_empty() || is_part_due || !is_behind) {
            return self.read_part(to, call, place, known);
        }
        let began_at = place.position;
        let listed = Listed { to, call, place, known, last, began_at, is_complete: true };
        if began_at >= last {
            if until.is_some_and(|until| self.now >= until) {
                self.tell(listed, Vec::new());
            }
            return;
        }
        self.busy(to);
        self.list(listed);
    }

    fn read_part(&mut self, to: NodeId, call: u64, place: Place, known: VersionVector) {
        self.busy(to);
        let (from, bytes_max) = (place.cursor.clone().unwrap_or_default(), self.config.batch_bytes_max);
        let purpose = Purpose::Part { to, call, place, known };
        self.read(purpose, |id| Work::Scan { id, keyspace: RECORDS, from, bytes_max });
    }

    /// Behind which change removed keys may not be forgotten yet: a site that keeps asking is to hear of them as of any
    /// other change, and not to compare all records for their sake.
    pub(crate) fn awaited(&self) -> u64 {
        if self.counts.removed > self.config.removed_max.saturating_add(AWAITED_MAX) {
            return u64::MAX;
        }
        let patience = 2 * (self.config.idle + self.config.resend_after);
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
        let changes =
            scanned.records.into_iter().filter_map(|(change, key)| Some((number_of(&change)?, key)));
        let changes: Vec<(u64, Bytes)> = changes.collect();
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
        let (mut news, mut damaged) = (Vec::new(), None);
        for ((change, key), stored) in changes.into_iter().zip(records) {
            // A key that was removed from the list has none.
            let Some(stored) = stored else { continue };
            let Ok(Stored { record, .. }) = Stored::from_bytes(stored) else {
                (listed.place.position, listed.is_complete) = (change - 1, false);
                damaged = Some(key);
                break;
            };
            // Where a removal was forgotten, it can't win against an earlier write that comes afterwards. So whoever reflects
            // both may still have the value.
            if record.is_removed() || !there.known.descends(&record.context) {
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
        let Listed { to, call, place, known, last, is_complete, .. } = listed;
        let is_comparing = place.cursor.is_some();
        if is_comparing && is_complete && records.is_empty() {
            return self.read_part(to, call, place, known);
        }
        self.downstreams.entry(to).and_modify(|there| there.is_part_due = is_comparing);
        let known = (is_complete && !is_comparing).then_some(known);
        let behind = last.saturating_sub(place.position);
        self.promise(to, call, Message::Changes { call, place, behind, records, known });
    }

    pub(crate) fn part_scanned(
        &mut self,
        to: NodeId,
        call: u64,
        mut place: Place,
        known: VersionVector,
        scanned: Scanned,
    ) {
        if !self.is_wanted(to, call) {
            return;
        }
        let from = place.cursor.take().unwrap_or_default();
        place.cursor = scanned.records.last().filter(|_| !scanned.ended).map(|(key, _)| after(key));
        let mut records = Vec::new();
        for (key, stored) in scanned.records.into_iter().filter(|(key, _)| place.scope.contains(key)) {
            let Ok(Stored { record, .. }) = Stored::from_bytes(stored) else {
                self.damaged(&key);
                if key == from {
                    return self.give_up(to);
                }
                place.cursor = Some(key);
                break;
            };
            records.push((key, record));
        }
        self.downstreams.entry(to).and_modify(|there| there.is_part_due = false);
        self.promise(to, call, Message::Part { call, place, from, records, known });
    }

    /// Whether an answer is still waited for. If the other has asked anew from another place, what is read for the earlier
    /// question must not pass for the work on this one.
    fn is_wanted(&self, to: NodeId, call: u64) -> bool {
        self.downstreams.get(&to).is_some_and(|there| there.call == call)
    }

    /// Sends an answer once all that it says is durable: nobody has a write of this site that it could forget.
    fn promise(&mut self, to: NodeId, call: u64, message: Message) {
        let Some(there) = self.downstreams.get_mut(&to).filter(|there| there.call == call) else { return };
        (there.waiting, there.busy) = (None, false);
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

    fn busy(&mut self, to: NodeId) {
        self.downstreams.entry(to).and_modify(|there| there.busy = true);
    }

    /// When somebody has waited long enough for news.
    pub(crate) fn holds(&self) -> impl Iterator<Item = Time> + '_ {
        self.downstreams.values().filter(|there| !there.busy).filter_map(|there| there.waiting)
    }
}

/// The first key behind another.
pub(crate) fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

pub(crate) fn number_of(key: &Bytes) -> Option<u64> {
    Some(u64::from_be_bytes(key.as_ref().try_into().ok()?))
}

/// How many writes a storage can lack of its own: a damaged number would use them all up.
const LEAP_MAX: u64 = 1 << 40;
/// How many removed keys are remembered, beyond those that always are, for sites that keep asking.
const AWAITED_MAX: u64 = 1 << 20;
/// How many bytes of changed keys are looked at together, at least.
const LIST_BYTES: usize = 16 << 10;
