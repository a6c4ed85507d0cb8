//! Repairs corrupt records by merging the peers' copies. The repair is complete if their contexts cover all
//! writes that this site had applied.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::{BootId, NodeId, Time};

use super::context::Ctx;
use super::entry::{Entry, State};
use super::epochs::store_tag;
use super::index::Stored;
use super::io::Event;
use super::jobs::{Job, Jobs};
use super::message::{Message, Payload};
use super::pull::Puller;
use super::purpose::{FetchReply, Purpose};
use super::record::Record;
use super::rewrite::Originals;
use super::scope::Scope;

/// Fetches the peers' copies of corrupt records, and answers their fetches.
#[derive(Clone, Debug)]
pub(crate) struct Repairs {
    keys: BTreeMap<Bytes, Repair>,
    /// The ID of the last fetch. Each process incarnation starts at a different number.
    call: u64,
    /// When each peer was last asked, and whether it has answered since.
    asked: BTreeMap<NodeId, (Time, bool)>,
}

#[derive(Clone, Debug)]
struct Repair {
    /// The writes applied for the key when the corruption was found. Nothing is merged into a corrupt record.
    known: VersionVector,
    /// The first fetch whose answers count. Those to earlier ones may predate `known`.
    first_call: u64,
    answers: BTreeMap<NodeId, Record>,
    /// The writes of this site that the previous round of answers covered.
    covered: Option<VersionVector>,
}

impl Repairs {
    pub(crate) fn new(boot: BootId) -> Self {
        Self { keys: BTreeMap::new(), call: boot.get() >> 1, asked: BTreeMap::new() }
    }

    /// Reports a corrupt record and starts its repair.
    pub(crate) fn report(&mut self, cx: &mut Ctx, key: &Bytes) {
        cx.event(Event::Damaged { key: key.clone() });
        if self.keys.contains_key(key) || self.keys.len() >= KEYS_MAX {
            return;
        }
        if self.keys.is_empty() {
            self.asked.clear();
        }
        let known = cx.known_of_key(key);
        let first_call = self.call + 1;
        self.keys.insert(key.clone(), Repair { known, first_call, answers: BTreeMap::new(), covered: None });
    }

    pub(crate) fn report_again(&self, cx: &mut Ctx) {
        self.keys.keys().for_each(|key| cx.event(Event::Damaged { key: key.clone() }));
    }

    /// The record is intact again. Returns whether it was being repaired.
    pub(crate) fn forget(&mut self, key: &Bytes) -> bool {
        self.keys.remove(key).is_some()
    }

    /// Whether a key in `scope` may be corrupt.
    pub(crate) fn affects(&self, scope: &Scope) -> bool {
        self.keys.len() >= KEYS_MAX || self.keys.keys().any(|key| scope.contains(key))
    }

    /// Sends the fetches that are due.
    pub(crate) fn fetch(&mut self, cx: &mut Ctx, puller: &Puller) {
        if self.keys.is_empty() {
            return;
        }
        let due = cx.config.links.keys().filter(|node| self.fetch_at(cx, puller, **node) <= cx.now);
        for node in due.copied().collect::<Vec<_>>() {
            let unanswered = self.keys.iter().filter(|(_, repair)| !repair.answers.contains_key(&node));
            let mut keys: Vec<Bytes> = unanswered.map(|(key, _)| key.clone()).collect();
            // A reply ends at a large record, so each key must come first at times.
            let first = (self.call / cx.config.links.len() as u64) as usize % keys.len().max(1);
            keys.rotate_left(first);
            self.asked.insert(node, (cx.now, keys.is_empty()));
            if !keys.is_empty() {
                self.call += 1;
                cx.send(node, Message::new(Payload::Fetch { call: self.call, keys }));
            }
        }
    }

    /// The time of the next fetch.
    pub(crate) fn deadline(&self, cx: &Ctx, puller: &Puller) -> Option<Time> {
        let nodes = cx.config.links.keys().filter(|_| !self.keys.is_empty());
        nodes.map(|node| self.fetch_at(cx, puller, *node)).min()
    }

    fn fetch_at(&self, cx: &Ctx, puller: &Puller, node: NodeId) -> Time {
        let Some(&(at, is_answered)) = self.asked.get(&node) else { return cx.now };
        // The reply may be in flight until that to a later pull has arrived.
        let is_over = is_answered || puller.has_answered(node, at);
        at + cx.config.pull_wait(0).saturating_mul(if is_over { 1 } else { FETCH_BACKOFF })
    }

    pub(crate) fn on_fetched(
        &mut self,
        jobs: &mut Jobs,
        from: NodeId,
        call: u64,
        records: Vec<(Bytes, Record)>,
    ) {
        // A later call is from another process incarnation.
        if call <= self.call {
            self.asked.entry(from).and_modify(|(_, is_answered)| *is_answered = true);
            for (key, record) in records.into_iter().take(KEYS_MAX) {
                jobs.push(Job::Repair { from, call, key, record });
            }
        }
    }

    /// Reads the records that a peer requests.
    pub(crate) fn on_fetch(cx: &mut Ctx, to: NodeId, call: u64, mut keys: Vec<Bytes>) {
        let Some(scope) = cx.config.links.get(&to) else { return };
        keys.truncate(KEYS_MAX);
        let (keys, filtered): (Vec<Bytes>, Vec<Bytes>) =
            keys.into_iter().partition(|key| scope.contains(key));
        // This link has delivered no version of the keys that it filters out.
        let records = filtered.into_iter().map(|key| (key, Record::default())).collect();
        let describe = |key: &Bytes| (key.clone(), cx.known_of_key(key), cx.index.get(key).is_some());
        let reply = FetchReply { to, call, wanted: keys.iter().map(describe).collect(), records };
        cx.read(Purpose::Fetch(reply), keys, cx.config.batch_bytes_max);
    }

    pub(crate) fn on_records(&mut self, cx: &mut Ctx, reply: FetchReply, stored: Vec<Option<Bytes>>) {
        let FetchReply { to, call, wanted, mut records } = reply;
        for ((key, known, is_listed), stored) in wanted.into_iter().zip(stored) {
            if stored.as_ref().is_some_and(|stored| key.len() + stored.len() > cx.sendable_bytes_max) {
                continue;
            }
            let stored = stored.and_then(|stored| Stored::decode(&key, &stored));
            if is_listed && stored.is_none() {
                self.report(cx, &key);
                continue;
            }
            let mut record = stored.unwrap_or_default().record;
            // A vector without room claims less than is true, which is safe.
            let _ = record.context.merge(&known);
            records.push((key, record));
        }
        cx.send_after_sync(to, Payload::Fetched { call, records });
    }

    /// Adds a peer's copy of a record. Returns whether that completes the repair.
    pub(crate) fn repair(
        &mut self,
        cx: &mut Ctx,
        (from, call): (NodeId, u64),
        key: &Bytes,
        entry: &mut Entry,
        theirs: Record,
    ) -> bool {
        if entry.state != State::Corrupt {
            return self.forget(key);
        }
        let Some(repair) = self.keys.get_mut(key).filter(|repair| call >= repair.first_call) else {
            return false;
        };
        repair.answers.insert(from, theirs);
        // Any peer may have sent a write that `known` does not cover yet.
        if !cx.config.links.keys().all(|node| repair.answers.contains_key(node)) {
            return false;
        }
        let mut record = Record::default();
        let mut lost = Vec::new();
        let mut originals = Originals::default();
        for answer in repair.answers.values() {
            let answer = originals.unmark(answer);
            let Ok(more) = record.join(&answer, &VersionVector::new(), cx.config.policy()) else {
                return false;
            };
            lost.extend(more);
        }
        let is_whole = record.context.descends(&repair.known);
        // Only this site's writes can be lost permanently. Those of other sites reach the peers eventually.
        let own = repair.known.iter().filter(|(origin, _)| store_tag(*origin) == store_tag(cx.store));
        let own = VersionVector::from_counts(own).unwrap_or_default();
        let mut with_own = record.context.clone();
        let _ = with_own.merge(&own);
        // An answer can overtake this site's writes, so they count as lost only once the peers stop gaining
        // them.
        let covered = Some(own.meet(&record.context));
        let is_gaining = std::mem::replace(&mut repair.covered, covered.clone()) != covered;
        if !is_whole && (is_gaining || record.versions.is_empty() || !with_own.descends(&repair.known)) {
            repair.answers.clear();
            repair.first_call = self.call + 1;
            return false;
        }
        if !is_whole {
            // A lost write can still surface elsewhere. As new writes, the recovered versions replace it at
            // all sites.
            record.context = with_own;
            if record.versions.iter_mut().any(|version| cx.reissue(version, &mut record.context).is_none()) {
                return false;
            }
        }
        self.keys.remove(key);
        record.versions.iter().for_each(|version| cx.observe(version.stamp));
        originals.mark(&mut record);
        entry.stored.record = record;
        entry.state = State::Changed;
        cx.report_conflict(key, lost);
        cx.event(Event::Mended { key: key.clone(), is_whole });
        true
    }
}

/// How many records are repaired at a time. Further ones are reported again when they are next read.
const KEYS_MAX: usize = 64;
/// How much longer a fetch waits while its reply may be in flight.
const FETCH_BACKOFF: u32 = 8;
