//! State transfer: a new or wiped node pulls its keys from the other members.
//!
//! It pulls from enough members to intersect every quorum, so it gets each write that a quorum acknowledged in the old
//! epoch. A source registers the new store ID or adopts the new view before answering, and then acknowledges nothing in
//! the old epoch.
//!
//! It also pulls from all other members that answer, because a write at level ONE may be on just one.

mod keyspaces;
mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};

pub(crate) use self::progress::Progress;
use crate::error::Refusal;
use crate::io::Urgency;
use crate::key::after;
use crate::key::{Key, KeyspaceId};
use crate::leaderless::io::{Event, Output, STATE_FILLING, ScanId};
use crate::leaderless::message::{Body, Epoch, Message};
use crate::leaderless::node::{Node, Standing};
use crate::leaderless::outbox::Promise;
use crate::leaderless::record::{Record, Stored};
use crate::leaderless::replica::Job;
use crate::storage::Scanned;
use crate::storage::checksum::Location;

/// A filling under way.
#[derive(Clone, Debug)]
pub(crate) struct Filling {
    number: u64,
    sources: BTreeMap<NodeId, Source>,
    /// How many sources may be left out if they are silent.
    spare: usize,
    /// From whom a part is being pulled.
    pulling: Option<NodeId>,
    /// Records that were pulled and are not stored yet.
    storing: usize,
    /// When to pull on: later if the last part was large, or if there was no answer.
    wake: Time,
    /// When it is written down next how far it is.
    note: Time,
    /// There is nothing to pull: the others only have to confirm that they know the node by no other store.
    is_founding: bool,
    /// Nothing is stored: a pull only shows that its source has caught up, before this node erases its records.
    is_probe: bool,
    /// Records from the far future that only one source has sent, and that were not stored.
    doubted: BTreeMap<Key, NodeId>,
    is_done: bool,
}

/// How far a source has been pulled.
#[derive(Clone, Debug)]
struct Source {
    /// Which keyspace, by its place among the configured ones.
    keyspace: usize,
    from: Bytes,
    /// How many pulls in a row it has not answered.
    silences: u32,
    is_done: bool,
}

/// Scans of this node's storage for others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scans {
    last: u64,
    pending: BTreeMap<ScanId, Scan>,
    checks: BTreeMap<NodeId, keyspaces::Check>,
}

#[derive(Clone, Debug)]
struct Scan {
    to: NodeId,
    epoch: Epoch,
    fill: u64,
    keyspace: KeyspaceId,
    from: Bytes,
    /// The batch that the scan sees last.
    sequence: u64,
}

impl Scans {
    pub(crate) fn number(&mut self) -> ScanId {
        self.last += 1;
        ScanId(self.last)
    }
}

impl Filling {
    pub(crate) fn wake(&self) -> Option<Time> {
        (!self.is_done && self.storing == 0).then_some(self.wake)
    }

    /// Whether it has pulled from as many as it must, and from all that answer.
    fn is_enough(&self) -> bool {
        let mut lacking = self.sources.values().filter(|source| !source.is_done);
        lacking.clone().count() <= self.spare
            && (self.is_founding || self.is_probe || lacking.all(|source| source.silences >= SILENCES_MAX))
    }

    /// Which sources are not done.
    pub(crate) fn lacks(&self) -> Vec<NodeId> {
        self.sources.iter().filter(|(_, source)| !source.is_done).map(|(node, _)| *node).collect()
    }
}

impl Node {
    /// Begins to fill this node, if it lacks anything that it is to own.
    pub(crate) fn start_filling(&mut self) {
        self.filling = None;
        let this = self.config.node;
        let is_lost = self.view.is_member(this) && !self.standing.is_full;
        let joins = self.view.next.as_ref().is_some_and(|next| next.iter().any(|member| member.node == this));
        if !is_lost && (!joins || self.standing.filled >= self.view.epoch) {
            return;
        }
        let source = |node: NodeId| {
            let earlier = self.filled_before.as_ref();
            let earlier = earlier.and_then(|progress| progress.source(node, self.epoch, &self.config));
            earlier.unwrap_or(Source { keyspace: 0, from: Bytes::new(), silences: 0, is_done: false })
        };
        // Who owned everything before has everything that it is to own.
        let owns_all = !is_lost
            && self.standing.is_full
            && self.view.is_member(this)
            && self.view.members.len() <= usize::from(self.view.replicas);
        let others = self.view.members.iter().map(|member| member.node);
        let others = others.filter(|node| *node != this && !owns_all && !self.forsaken.contains(node));
        let sources: BTreeMap<NodeId, Source> = others.map(|node| (node, source(node))).collect();
        let owners = usize::from(self.view.replicas).min(self.view.members.len());
        let majority = owners / 2 + 1;
        // What a majority had acknowledged is, without this store, on one fewer than a majority.
        let spare = if is_lost { majority.saturating_sub(2) } else { majority - 1 };
        self.fillings = self.fillings.wrapping_add(1);
        let number = self.fillings;
        let (pulling, storing) = (None, 0);
        let is_founding = self.standing.is_founding && is_lost;
        let (wake, note) = (self.now, self.now + NOTE_EACH);
        self.filling = Some(Filling {
            number,
            sources,
            spare,
            pulling,
            storing,
            wake,
            note,
            is_founding,
            is_probe: self.survey.is_blocked(),
            doubted: BTreeMap::new(),
            is_done: false,
        });
        if !is_founding {
            self.register();
        }
    }

    /// Goes on without a node that has lost its storage, too.
    pub(crate) fn forsake(&mut self, node: NodeId) {
        let Some(filling) = &mut self.filling else { return };
        self.forsaken.insert(node);
        filling.sources.remove(&node);
        if filling.pulling == Some(node) {
            filling.pulling = None;
        }
        filling.wake = self.now;
        if !self.standing.is_full && self.view.is_member(node) && !self.marks.forsaken.contains(&node) {
            self.marks.forsaken.push(node);
            self.write_marks();
        }
    }

    /// Another node knows this one by its present store.
    pub(crate) fn confirmed(&mut self, by: NodeId) {
        let Some(filling) = self.filling.as_mut().filter(|filling| filling.is_founding) else { return };
        if let Some(source) = filling.sources.get_mut(&by).filter(|source| !source.is_done) {
            source.is_done = true;
            // Not again for one that has confirmed before: two founders would go on asking each other without a pause.
            filling.wake = self.now;
        }
    }

    /// Tells the others which store this node has now.
    fn register(&mut self) {
        let generation = self.standing.generation;
        for peer in self.peers() {
            self.send(peer, Body::Register { generation }, Urgency::Normal);
        }
    }

    /// Pulls on, if it is time.
    pub(crate) fn wake_filling(&mut self) {
        let may_pull = self.may_pull();
        let Some(filling) = self.filling.as_mut().filter(|_| may_pull) else { return };
        if filling.is_done || filling.storing > 0 || self.now < filling.wake {
            return;
        }
        // No answer came from the last one: it may be down, or not know this store yet.
        let silent = filling.pulling.take();
        if let Some(source) = silent.and_then(|silent| filling.sources.get_mut(&silent)) {
            source.silences += 1;
        }
        if filling.is_enough() {
            return if filling.is_probe { self.unblock_survey() } else { self.complete_filling() };
        }
        if filling.is_founding {
            filling.wake = self.now + self.config.resend_after;
            return self.register();
        }
        let open: BTreeSet<NodeId> =
            filling.sources.iter().filter(|(_, source)| !source.is_done).map(|(node, _)| *node).collect();
        let after = silent.and_then(|silent| open.range(silent..).find(|node| **node > silent));
        let Some(node) = after.or_else(|| open.first()).copied() else { return };
        filling.pulling = Some(node);
        filling.wake = self.now + self.config.resend_after.saturating_mul(PULL_PATIENCE);
        if silent.is_some() {
            self.register();
        }
        self.pull(node);
    }

    fn pull(&mut self, node: NodeId) {
        let Some(filling) = &self.filling else { return };
        let Some(source) = filling.sources.get(&node) else { return };
        let Some(keyspace) = self.config.keyspaces.keys().nth(source.keyspace).copied() else { return };
        let (fill, from, bytes_max) = (filling.number, source.from.clone(), self.config.fill_bytes_max);
        self.send(node, Body::Pull { fill, keyspace, from, bytes_max }, Urgency::Bulk);
    }

    pub(crate) fn pull_requested(
        &mut self,
        to: NodeId,
        epoch: Epoch,
        fill: u64,
        keyspace: KeyspaceId,
        from: Bytes,
        bytes_max: u32,
    ) {
        if epoch != self.epoch {
            // It sends what the other lacks, or else the other will hear of what this node lacks.
            if self.refuse_epoch(to, epoch) == Refusal::OwnerBehind {
                let view = self.view.clone();
                self.send(to, Body::View(view), Urgency::Normal);
            }
            return;
        }
        let Some((_, store)) = self.view.member(to).and(self.roster.known(to)) else {
            return self.refuse(to, "state transfer to a non-member; add nodes with a joint view");
        };
        if !self.config.keyspaces.contains_key(&keyspace) {
            return self.refuse(to, keyspaces::MISMATCH);
        }
        let body = Body::Pull { fill, keyspace, from: from.clone(), bytes_max };
        // What is not complete here would pass for complete there.
        let is_complete = self.standing.is_full && self.view.is_member(self.config.node);
        if !is_complete
            || self.must_keep(to)
            || !self.check_keyspaces(to, fill, Message { store, epoch, body })
            || self.scans.pending.len() >= SCANS_MAX
        {
            return;
        }
        let id = self.scans.number();
        // The scan has to see all that has been acknowledged.
        let sequence = self.outbox.seal();
        self.scans.pending.insert(id, Scan { to, epoch, fill, keyspace, from: from.clone(), sequence });
        let bytes_max = (bytes_max as usize).clamp(1, PULL_BYTES_MAX);
        self.outbox.push(Output::Scan { id, keyspace, from, bytes_max });
    }

    pub(crate) fn scanned(&mut self, id: ScanId, scanned: Scanned) {
        if self.survey.is_reading(id) {
            return self.surveyed(scanned);
        }
        if self.lists.is_serving(id) {
            return self.list_scanned(id, scanned);
        }
        let Some(Scan { to, epoch, fill, keyspace, from, sequence }) = self.scans.pending.remove(&id) else {
            return;
        };
        if epoch != self.epoch {
            return;
        }
        let next = match scanned.records.last() {
            Some((last, _)) if !scanned.ended => Some(after(last)),
            _ => None,
        };
        let owned = |bytes: &Bytes| {
            let key = Key { keyspace, bytes: bytes.clone() };
            self.view.owners(&*self.config.strategy, &key).has(to)
        };
        let records = scanned.records.into_iter().filter(|(key, _)| owned(key)).filter_map(|(key, bytes)| {
            let record = Stored::decode(Location::record(keyspace, &key), bytes).record;
            (!self.is_void(&record)).then_some((key, record))
        });
        let (records, corrupt): (Vec<_>, Vec<_>) =
            records.partition(|(_, record)| Record::check(record).is_ok());
        for (key, _) in corrupt {
            let key = Key::new(keyspace, key);
            self.damaged(&key);
            // A joining node may skip the other copy's holder, so it waits for the repair. A wiped node cannot wait,
            // because the repair needs its answer; it skips no holder.
            if !self.view.owns(&*self.config.strategy, &key, to).1 {
                return;
            }
        }
        // The scan sees what was written, which need not be durable yet. What goes out must be: a dot that is lost here in a
        // crash is made again. So must the registration of the other's store.
        let body = Body::Pulled { fill, keyspace, from, records, next };
        self.promise(self.fence.max(sequence), Promise::Send { to, epoch, body: Box::new(body) });
    }

    #[expect(clippy::too_many_arguments, reason = "they are the fields of one message")]
    pub(crate) fn pulled(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        fill: u64,
        keyspace: KeyspaceId,
        first: Bytes,
        records: Vec<(Bytes, Bytes)>,
        next: Option<Bytes>,
    ) {
        let is_current = epoch == self.epoch;
        let count = self.config.keyspaces.len();
        let Some(filling) = &mut self.filling else { return };
        // A page is accepted even if it is overdue, because a slow link would deliver no page in time.
        if !is_current || filling.number != fill || filling.is_done {
            return;
        }
        let Some(source) = filling.sources.get_mut(&from).filter(|source| !source.is_done) else { return };
        let asked = self.config.keyspaces.keys().nth(source.keyspace);
        if asked != Some(&keyspace)
            || source.from != first
            || next.as_ref().is_some_and(|next| *next <= first)
        {
            return;
        }
        let is_owned = |(key, _): &(Bytes, Bytes)| {
            self.view.owns(&*self.config.strategy, &Key::new(keyspace, key.clone()), self.config.node).0
        };
        if !records.iter().all(is_owned) {
            return self
                .refuse(from, "state transfer is blocked: the sender has a different `Config::strategy`");
        }
        if filling.is_probe {
            (source.is_done, filling.pulling, filling.wake) = (true, None, self.now);
            return;
        }
        source.silences = 0;
        match next {
            Some(next) => source.from = next,
            None => {
                // One keyspace after another.
                source.keyspace += 1;
                source.from = Bytes::new();
                source.is_done = source.keyspace >= count;
            }
        }
        filling.pulling = None;
        filling.storing += records.len();
        let bytes: usize = records.iter().map(|(key, record)| key.len() + record.len()).sum();
        let pause = bytes as u64 * 1_000_000_000 / self.config.fill_bytes_per_second;
        filling.wake = self.now + Duration::from_nanos(pause);
        for (bytes, record) in records {
            let key = Key { keyspace, bytes };
            self.counts.transferred += 1;
            if self.doubts(from, &key, &record) {
                self.refuse(
                    from,
                    "state transfer skipped a record from the far future; check the sender's clock",
                );
                self.fill_stored(fill);
            } else {
                self.work(key, Job::Pulled { fill, record });
            }
        }
    }

    /// Whether to skip a record whose timestamp would hide later writes. A second source vouches for it.
    fn doubts(&mut self, from: NodeId, key: &Key, record: &[u8]) -> bool {
        let is_future = Record::stamp(record).is_some_and(|stamp| self.is_implausible(stamp.hybrid.time()));
        let Some(filling) = self.filling.as_mut().filter(|_| is_future && self.view.replicas > 1) else {
            return false;
        };
        let key = Key::new(key.keyspace, Bytes::copy_from_slice(&key.bytes));
        filling.doubted.len() < DOUBTED_MAX && *filling.doubted.entry(key).or_insert(from) == from
    }

    /// A record that was pulled is durable. It may have been for an earlier filling.
    pub(crate) fn fill_stored(&mut self, fill: u64) {
        if let Some(filling) = self.filling.as_mut().filter(|filling| filling.number == fill) {
            filling.storing = filling.storing.saturating_sub(1);
            if filling.storing == 0 && self.now >= filling.note && filling.doubted.is_empty() {
                filling.note = self.now + NOTE_EACH;
                let progress = Progress::of(filling, self.epoch, &self.config);
                self.write_state(STATE_FILLING, &progress.encode());
            }
        }
    }

    fn complete_filling(&mut self) {
        if let Some(filling) = &mut self.filling {
            filling.is_done = true;
        }
        let before = self.standing;
        self.standing = self.filled_standing();
        let sequence = self.write_standing();
        // Until it is durable, the node's word doesn't count.
        self.standing = before;
        self.promise(sequence, Promise::Filled { epoch: self.epoch });
    }

    fn filled_standing(&self) -> Standing {
        let is_full = self.standing.is_full || self.view.is_member(self.config.node);
        Standing { is_full, is_founding: false, filled: self.view.epoch, ..self.standing }
    }

    pub(crate) fn filled(&mut self, epoch: Epoch) {
        if epoch != self.epoch || self.filling.as_ref().is_none_or(|filling| !filling.is_done) {
            // The cluster has changed since; what was stored is stored anew with the next filling.
            self.write_standing();
            return self.start_filling();
        }
        self.standing = self.filled_standing();
        self.filling = None;
        self.forsaken.clear();
        self.event(Event::Filled { epoch: self.view.epoch });
    }
}

/// Beyond this many doubted records, further ones are stored.
const DOUBTED_MAX: usize = 1 << 16;
/// How often it is written down how far a filling is.
const NOTE_EACH: Duration = Duration::from_secs(1);
/// How many resend pauses a pull may take before another source is tried.
const PULL_PATIENCE: u32 = 5;
/// How many pulls in a row a source may leave unanswered before the filling can do without it.
const SILENCES_MAX: u32 = 3;
/// How many scans for others may be under way. More pulls are dropped, and come again.
const SCANS_MAX: usize = 16;
/// The most bytes of records in one answer to a pull.
const PULL_BYTES_MAX: usize = 512 << 10;
