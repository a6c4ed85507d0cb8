//! The sending side of the links. Each change moves its key to the end of one list, so a peer at the end has
//! caught up.
//!
//! Writes that the peer is known to hold are skipped, except deletes. A duplicate changes nothing at the
//! receiver, so forwarding cannot loop.
//!
//! A corrupt or oversized record is withheld. The checkpoints after it are provisional: their replies carry
//! no version vector that the peer could adopt, and they go back to the withheld change once no record is
//! withheld any more.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::{NodeId, Time};
use quorate_storage::Scanned;
use quorate_storage::internal::keys;
use quorate_storage::internal::outbox::{next_page, number_key};

use super::audit::Audit;
use super::context::Ctx;
use super::epochs::probe_mark;
use super::index::{IndexCorrupt, Stored};
use super::io::{CHANGES, RECORDS};
use super::message::{Changes, Page, Payload, Pull};
use super::oversized::Oversized;
use super::place::Place;
use super::pull::Puller;
use super::purpose::{ChangesReply, PageReply, Purpose};
use super::record::Record;
use super::repair::Repairs;
use super::resend::{InFlight, Repeat};
use super::stability::ages;

/// Answers the peers' pulls with changes, or with the pages of a resynchronization.
#[derive(Clone, Debug, Default)]
pub(crate) struct Server {
    peers: BTreeMap<NodeId, Downstream>,
    audit: Option<Audit>,
    oversized: Oversized,
    /// When the withheld keys are reported again.
    report_at: Time,
}

/// A peer's last pull, and the state of the reply.
#[derive(Clone, Debug)]
struct Downstream {
    pull: Pull,
    /// The peer's process incarnation.
    boot: u64,
    last_pull: Time,
    /// When an empty reply is due; `None` once the pull is answered.
    due: Option<Time>,
    /// Whether a storage read for the reply is in flight.
    is_reading: bool,
    /// The peer lacks the deletes after this change, for the keys that it already has.
    deletes_after: u64,
    is_resyncing: bool,
    /// During a resynchronization, pages alternate with the changes of the keys already sent.
    is_page_due: bool,
    /// Whether a pull of this resynchronization was dropped because of a withheld record.
    has_waited: bool,
    in_flight: InFlight,
}

impl Server {
    /// The time at which the oldest waiting pull gets an empty reply.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.peers.values().filter(|peer| !peer.is_reading).filter_map(|peer| peer.due).min()
    }

    /// Whether the last pull of `peer` shows that it has received `change`, which is of `key`.
    pub(crate) fn has_received(&self, peer: NodeId, key: &Bytes, change: u64) -> bool {
        self.peers.get(&peer).filter(|_| !self.oversized.contains(key)).is_some_and(|peer| {
            match progress(&peer.pull.place) {
                (position, None) => change <= position,
                (_, Some(_)) => change == 0,
            }
        })
    }

    /// The change after which active peers still need the tombstones. Evicting those would force a
    /// resynchronization.
    pub(crate) fn tombstones_needed_after(&self, cx: &Ctx) -> u64 {
        if cx.counts.tombstones > cx.config.removed_max.saturating_add(NEEDED_TOMBSTONES_MAX) {
            return u64::MAX;
        }
        let is_served =
            |peer: &&Downstream| peer.deletes_after >= cx.counts.last_evicted && peer.is_active(cx);
        self.peers.values().filter(is_served).map(|peer| peer.deletes_after).min().unwrap_or(u64::MAX)
    }

    /// Whether all linked sites have pulled from `change` or later since this site started.
    pub(crate) fn have_all_pulled(&self, cx: &Ctx, change: u64) -> bool {
        cx.config
            .links
            .keys()
            .all(|node| self.peers.get(node).is_some_and(|peer| peer.deletes_after >= change))
    }

    /// Notes a key's latest change; zero if it was evicted.
    pub(crate) fn note_change(&mut self, key: &Bytes, change: u64) {
        self.audit.iter_mut().for_each(|audit| audit.set(key, change));
        self.oversized.forget(key);
    }

    pub(crate) fn on_pull(&mut self, cx: &mut Ctx, from: NodeId, boot: u64, mut pull: Pull) {
        let Some(scope) = cx.config.links.get(&from) else { return };
        if pull.place.as_ref().is_some_and(|place| !place.scope.includes(scope)) {
            // The filter was widened, and the vector says nothing about the added keys.
            pull.known = VersionVector::new();
        }
        let is_valid =
            |place: &Place| is_provisional(cx, place) || cx.identity.epochs.holds(place, cx.counts.changes);
        pull.place.take_if(|place| place.scope != *scope || !is_valid(place));
        let mut is_page_due = false;
        let mut has_waited = false;
        let mut in_flight = InFlight::default();
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.last_pull = cx.now;
            match peer.in_flight.repeat(cx.now, cx.config.resend_after) {
                _ if peer.pull.place != pull.place => {}
                // On a slow disk, a reply that restarted with each pull would never finish.
                _ if peer.is_reading => return,
                Repeat::Ignore => return,
                Repeat::Probe => return probe(cx, from, pull),
                Repeat::Answer => {}
            }
            let is_repeated = progress(&peer.pull.place) == progress(&pull.place);
            if is_repeated {
                in_flight = peer.in_flight.lost();
            }
            has_waited = peer.has_waited && (is_repeated || progress(&pull.place).1.is_some());
            is_page_due = peer.is_page_due;
        }
        let (position, cursor) = progress(&pull.place);
        let peer = Downstream {
            boot,
            last_pull: cx.now,
            due: Some(if pull.hold { cx.now + cx.config.idle } else { cx.now }),
            is_reading: false,
            deletes_after: position,
            is_resyncing: cursor.is_some(),
            is_page_due,
            has_waited,
            in_flight,
            pull,
        };
        self.peers.insert(from, peer);
    }

    /// Starts the replies that have changes to carry or are due.
    pub(crate) fn serve(&mut self, cx: &mut Ctx, puller: &Puller, repairs: &Repairs) {
        if cx.now >= self.report_at {
            self.report_at = cx.now + cx.config.pull_wait(0);
            self.oversized.report_again(cx);
            repairs.report_again(cx);
        }
        let waiting = self.peers.iter().filter(|(_, peer)| peer.due.is_some() && !peer.is_reading);
        for node in waiting.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.start_reply(cx, puller, repairs, node);
        }
        let needs_audit = |peer: &Downstream| peer.is_resyncing && (peer.is_reading || peer.is_active(cx));
        self.audit.take_if(|_| !self.peers.values().any(needs_audit));
    }

    fn start_reply(&mut self, cx: &mut Ctx, puller: &Puller, repairs: &Repairs, to: NodeId) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let Some(mut place) = peer.pull.place.clone().or_else(|| first_place(cx, to)) else { return };
        let call = peer.pull.call;
        let last = cx.counts.changes;
        let last_evicted = cx.counts.last_evicted;
        let known = cx.known(&place.scope);
        let is_withholding = || repairs.affects(&place.scope) || self.oversized.affects(&place.scope);
        if let Some(resume) =
            cx.identity.epochs.resume_position(&place).filter(|_| place.cursor.is_none() && !is_withholding())
        {
            place.store = cx.identity.epochs.mark(last);
            place.position = resume;
        }
        // While a key is left out, a resynchronization does not make the peer's vector grow, and would repeat
        // forever.
        let can_learn = !is_provisional(cx, &place) && !peer.pull.is_skipping;
        let lacks_unlisted = || can_learn && !peer.pull.known.descends(&cx.evicted.unlisted.meet(&known));
        if place.cursor.is_none() && (place.position < last_evicted || lacks_unlisted()) {
            // The peer may hold keys whose tombstones are evicted here, so it must resynchronize.
            place.position = last;
            place.cursor = Some(Bytes::new());
        }
        let after = place.position;
        if place.cursor.is_none() && after >= last && peer.due.is_some_and(|due| cx.now < due) {
            return;
        }
        // Changes go between two pages, so that the peer does not fall behind the evictions again.
        let is_page_due = peer.is_page_due || !(last_evicted..last).contains(&after);
        peer.deletes_after = after;
        peer.is_reading = true;
        peer.is_resyncing = place.cursor.is_some();
        if place.cursor.as_ref().is_some_and(|from| from.is_empty() || is_page_due) {
            return self.read_page(cx, to, call, place);
        }
        let ages = if peer.pull.wants_ages { ages(cx.now, puller) } else { Vec::new() };
        let reply = ChangesReply { to, call, place, known, last, ages, after, is_complete: true };
        if after >= last { self.send_changes(cx, reply, Vec::new()) } else { self.list(cx, reply) }
    }

    /// Reads the change index from the reply's position on.
    fn list(&mut self, cx: &mut Ctx, reply: ChangesReply) {
        if cx.counts.last_evicted > reply.after {
            return self.restart_reply(reply.to);
        }
        let from = number_key(reply.place.position + 1);
        // No record is shorter than its index entry, so this is enough for a full message.
        cx.scan(Purpose::List(reply), CHANGES, from, cx.config.batch_bytes_max.max(LIST_BYTES_MIN));
    }

    pub(crate) fn on_listed(
        &mut self,
        cx: &mut Ctx,
        mut reply: ChangesReply,
        scanned: &Scanned,
    ) -> Result<(), IndexCorrupt> {
        if self.awaiting(reply.to, reply.call).is_none() {
            return Ok(());
        }
        let mut changes =
            cx.index.verify(scanned, reply.place.position + 1, reply.last).ok_or(IndexCorrupt)?;
        reply.is_complete = scanned.ended;
        // A number without an entry belongs to a key that has changed again since.
        reply.place.position =
            changes.last().filter(|_| !scanned.ended).map_or(reply.last, |(last, _)| *last);
        let Place { scope, cursor, .. } = &reply.place;
        changes.retain(|(_, key)| scope.contains(key) && cursor.as_ref().is_none_or(|cursor| key < cursor));
        if !changes.is_empty() {
            let keys = changes.iter().map(|(_, key)| key.clone()).collect();
            cx.read(Purpose::Changed(reply, changes), keys, cx.config.batch_bytes_max);
        } else if reply.is_complete {
            self.send_changes(cx, reply, Vec::new());
        } else {
            self.list(cx, reply);
        }
        Ok(())
    }

    pub(crate) fn on_records(
        &mut self,
        cx: &mut Ctx,
        puller: &Puller,
        repairs: &mut Repairs,
        mut reply: ChangesReply,
        changes: Vec<(u64, Bytes)>,
        records: Vec<Option<Bytes>>,
    ) {
        let to = reply.to;
        let Some(peer) = self.peers.get(&to).filter(|peer| peer.awaits(reply.call)) else { return };
        // A key may have been deleted, evicted and written again during the read. Its record would omit the
        // delete.
        if cx.counts.last_evicted > reply.after {
            return self.restart_reply(to);
        }
        if let Some((left_out, _)) = changes.get(records.len()) {
            reply.place.position = left_out - 1;
            reply.is_complete = false;
        }
        let is_copy = |change| puller.is_copy(to, peer.boot, change);
        // An evicted delete cannot beat an earlier put that arrives later. So a peer that has applied both
        // may still hold the value, and always gets the tombstone.
        let is_needed = |Stored { change, record }: &Stored| {
            record.is_removed() || !(peer.pull.known.descends(&record.context) || is_copy(*change))
        };
        let mut needed = Vec::new();
        let mut is_waiting = false;
        for ((change, key), stored) in changes.into_iter().zip(records) {
            let bytes = key.len() + stored.as_ref().map_or(0, Bytes::len);
            match stored.and_then(|stored| Stored::decode(&key, &stored)) {
                Some(stored) if !is_needed(&stored) => continue,
                Some(stored) if bytes <= cx.sendable_bytes_max => {
                    needed.push((key, stored.record));
                    continue;
                }
                Some(stored) => self.oversized.report(cx, &key, stored.change, bytes),
                None => repairs.report(cx, &key),
            }
            if !peer.skip(cx, &mut reply.place, change) {
                reply.place.position = change - 1;
                reply.is_complete = false;
                is_waiting = true;
                break;
            }
        }
        if is_waiting {
            if reply.place.position <= progress(&peer.pull.place).0 {
                return self.drop_pull(to);
            }
        } else if needed.is_empty() && !reply.is_complete {
            return self.list(cx, reply);
        }
        self.send_changes(cx, reply, needed);
    }

    fn send_changes(&mut self, cx: &mut Ctx, reply: ChangesReply, records: Vec<(Bytes, Record)>) {
        let ChangesReply { to, call, mut place, known, last, is_complete, ages, .. } = reply;
        let is_resyncing = place.cursor.is_some();
        if is_resyncing && is_complete && records.is_empty() {
            return self.read_page(cx, to, call, place);
        }
        self.finish_reply(cx, to, &mut place, &records, is_resyncing);
        let is_partial = is_provisional(cx, &place);
        let known = (is_complete && !is_resyncing && !is_partial).then_some(known);
        let behind = last.saturating_sub(place.position) + u64::from(is_partial);
        cx.send_after_sync(
            to,
            Payload::Changes(cx.header(to), Changes { call, place, behind, records, known, ages }),
        );
    }

    /// Reads the next page, or first more of the keys that it is checked against.
    fn read_page(&mut self, cx: &mut Ctx, to: NodeId, call: u64, place: Place) {
        let from = place.cursor.clone().unwrap_or_default();
        let reply = PageReply { to, call, known: cx.known(&place.scope), place, last: cx.counts.changes };
        match self.audit.get_or_insert_with(|| Audit::new(cx.counts.changes)).first_unloaded() {
            Some(first) => cx.scan(Purpose::Audit(reply, first), CHANGES, number_key(first), AUDIT_BYTES),
            None => cx.scan(Purpose::Page(reply), RECORDS, from, cx.config.batch_bytes_max),
        }
    }

    pub(crate) fn on_audit(
        &mut self,
        cx: &mut Ctx,
        reply: PageReply,
        first: u64,
        scanned: &Scanned,
    ) -> Result<(), IndexCorrupt> {
        let is_awaited = self.awaiting(reply.to, reply.call).is_some();
        if let Some(audit) = self.audit.as_mut().filter(|_| is_awaited) {
            audit.load(&cx.index, first, scanned)?;
            self.read_page(cx, reply.to, reply.call, reply.place);
        }
        Ok(())
    }

    pub(crate) fn on_page(
        &mut self,
        cx: &mut Ctx,
        repairs: &mut Repairs,
        reply: PageReply,
        scanned: Scanned,
    ) {
        let PageReply { to, call, mut place, known, last } = reply;
        let Some(peer) = self.peers.get(&to).filter(|peer| peer.awaits(call)) else { return };
        let Some(audit) = self.audit.as_ref().filter(|audit| audit.first_unloaded().is_none()) else {
            return self.read_page(cx, to, call, place);
        };
        let mut corrupt = audit.first_missing(&place, last, &scanned);
        let from = std::mem::replace(&mut place.cursor, next_page(&scanned)).unwrap_or_default();
        let mut records = Vec::new();
        let mut oversized = None;
        for (key, stored) in scanned.records.into_iter().filter(|(key, _)| place.scope.contains(key)) {
            if corrupt.as_ref().is_some_and(|corrupt| *corrupt < key) {
                break;
            }
            let bytes = key.len() + stored.len();
            match Stored::decode(&key, &stored) {
                Some(Stored { change, .. }) if bytes > cx.sendable_bytes_max => {
                    self.oversized.report(cx, &key, change, bytes);
                    oversized = Some(key);
                    break;
                }
                Some(Stored { record, .. }) => records.push((key, record)),
                None if cx.index.get(&key).is_none() => cx.remove_stray(&key),
                None => corrupt = Some(key),
            }
        }
        corrupt.iter().for_each(|key| repairs.report(cx, key));
        // The peer deletes the keys that a page lacks, so a withheld key must lie between two pages.
        if let Some(key) = oversized.or(corrupt) {
            if key == from {
                place.cursor = Some(keys::after(&key));
                let is_skipped = peer.skip(cx, &mut place, 0);
                return if is_skipped { self.read_page(cx, to, call, place) } else { self.drop_pull(to) };
            }
            place.cursor = Some(key);
        }
        self.finish_reply(cx, to, &mut place, &records, false);
        // Each page carries it, because a tombstone ahead of the cursor may have been evicted since the
        // first.
        let evicted = cx.evicted.all.iter().filter(|(origin, _)| known.get(*origin) > 0);
        let evicted = VersionVector::from_counts(evicted).expect("a part of a vector fits in a vector");
        let is_partial = is_provisional(cx, &place);
        cx.send_after_sync(
            to,
            Payload::Page(cx.header(to), Page { call, place, from, records, known, evicted, is_partial }),
        );
    }

    /// Records that a reply is ready and marks its checkpoint.
    fn finish_reply(
        &mut self,
        cx: &Ctx,
        to: NodeId,
        place: &mut Place,
        records: &[(Bytes, Record)],
        is_page_due: bool,
    ) {
        let epochs = &cx.identity.epochs;
        place.store = epochs
            .resume_position(place)
            .map_or(epochs.mark(cx.counts.changes), |resume| epochs.provisional_mark(resume));
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.due = None;
        peer.is_reading = false;
        peer.is_page_due = is_page_due;
        peer.in_flight.sent(cx.now, records);
    }

    /// Returns the peer if it still waits for this read. A pull from another checkpoint makes earlier reads
    /// obsolete.
    fn awaiting(&self, to: NodeId, call: u64) -> Option<&Downstream> {
        self.peers.get(&to).filter(|peer| peer.awaits(call))
    }

    /// Leaves the pull unanswered. The peer repeats it.
    fn drop_pull(&mut self, to: NodeId) {
        self.peers
            .entry(to)
            .and_modify(|peer| (peer.due, peer.is_reading, peer.has_waited) = (None, false, true));
    }

    /// Discards the reply in progress, so that [`serve`](Self::serve) starts it again.
    fn restart_reply(&mut self, to: NodeId) {
        self.peers.entry(to).and_modify(|peer| peer.is_reading = false);
    }
}

impl Downstream {
    fn awaits(&self, call: u64) -> bool {
        self.pull.call == call && self.is_reading
    }

    /// Makes `place` provisional, so that it can pass the withheld record of `change`. Returns `false` if the
    /// reply should end there instead: a resynchronization is repeated after a skip, so it waits once for a
    /// repair.
    fn skip(&self, cx: &Ctx, place: &mut Place, change: u64) -> bool {
        let epochs = &cx.identity.epochs;
        let resume = match (epochs.resume_position(place), &place.cursor) {
            (None, Some(_)) if !self.has_waited => return false,
            (_, Some(_)) => 0,
            (resume, None) => resume.unwrap_or(change - 1),
        };
        place.store = epochs.provisional_mark(resume);
        true
    }

    fn is_active(&self, cx: &Ctx) -> bool {
        let timeout = cx.config.pull_wait(u32::MAX) + cx.config.resend_after / 2;
        cx.now <= self.last_pull + timeout
    }
}

/// Answers a repeated pull without data. See [`resend`](super::resend).
fn probe(cx: &mut Ctx, to: NodeId, Pull { call, place, .. }: Pull) {
    let Some(mut place) = place.or_else(|| first_place(cx, to)) else { return };
    place.store = probe_mark(place.store);
    let behind = cx.counts.changes.saturating_sub(place.position);
    let changes = Changes { call, place, behind, records: Vec::new(), known: None, ages: Vec::new() };
    cx.send_after_sync(to, Payload::Changes(cx.header(to), changes));
}

fn first_place(cx: &Ctx, to: NodeId) -> Option<Place> {
    let scope = cx.config.links.get(&to)?.clone();
    Some(Place { store: cx.identity.epochs.mark(0), scope, position: 0, cursor: None })
}

fn is_provisional(cx: &Ctx, place: &Place) -> bool {
    cx.identity.epochs.resume_position(place).is_some()
}

/// Returns a checkpoint's position and cursor.
fn progress(place: &Option<Place>) -> (u64, Option<&Bytes>) {
    place.as_ref().map_or((0, None), |place| (place.position, place.cursor.as_ref()))
}

/// How many tombstones beyond `removed_max` are kept for active peers.
const NEEDED_TOMBSTONES_MAX: u64 = 1 << 20;
const LIST_BYTES_MIN: usize = 16 << 10;
const AUDIT_BYTES: usize = 1 << 20;
