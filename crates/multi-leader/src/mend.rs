//! Repairs corrupt records by merging the peers' copies. The repair is complete if their contexts cover all writes that
//! this site had applied.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::{BootId, NodeId, Time};
use quorate_storage::Key;
use quorate_storage::io::{Urgency, Work};

use super::epochs::store_tag;
use super::index::Stored;
use super::io::{Event, RECORDS};
use super::message::Message;
use super::node::{Node, Promise, Purpose};
use super::record::Record;
use super::recovery::Recovery;
use super::turn::{Entry, Fate, Job};

/// The keys whose records are wanted.
#[derive(Clone, Debug)]
pub(crate) struct Mending {
    keys: BTreeMap<Bytes, Wanted>,
    /// The last question; each boot begins elsewhere.
    call: u64,
    /// When each peer was last asked, and whether it has answered since.
    asked: BTreeMap<NodeId, (Time, bool)>,
}

/// A reply to a peer's fetch, while its records are read.
#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    to: NodeId,
    call: u64,
    /// Each key, what is reflected on it, and whether it must have a record.
    wanted: Vec<(Bytes, VersionVector, bool)>,
    records: Vec<(Bytes, Record)>,
}

#[derive(Clone, Debug)]
struct Wanted {
    /// What this site reflected when it found the damage. On this key, that is still all: until it can be read, nothing is
    /// joined to it.
    known: VersionVector,
    /// Answers to earlier questions may be older than that.
    since: u64,
    answers: BTreeMap<NodeId, Record>,
    /// The writes of this site that the previous round of answers covered.
    covered: Option<VersionVector>,
}

impl Mending {
    pub(crate) fn new(boot: BootId) -> Self {
        Self { keys: BTreeMap::new(), call: boot.get() >> 1, asked: BTreeMap::new() }
    }
}

impl Node {
    /// A record can't be read.
    pub(crate) fn damaged(&mut self, key: &Bytes) {
        self.event(Event::Damaged { key: key.clone() });
        if self.mending.keys.contains_key(key) || self.mending.keys.len() >= KEYS_MAX {
            return;
        }
        let known = self.known_of_key(key);
        let wanted = Wanted { known, since: self.mending.call + 1, answers: BTreeMap::new(), covered: None };
        if self.mending.keys.is_empty() {
            self.mending.asked.clear();
        }
        self.mending.keys.insert(key.clone(), wanted);
    }

    /// Asks the other sites for the records that can't be read, unless that was done.
    pub(crate) fn fetch(&mut self) {
        if self.mending.keys.is_empty() {
            return;
        }
        let due = self.upstreams.keys().filter(|node| self.fetch_deadline(**node) <= self.now);
        for node in due.copied().collect::<Vec<_>>() {
            let lacking = self.mending.keys.iter().filter(|(_, wanted)| !wanted.answers.contains_key(&node));
            let keys: Vec<Bytes> = lacking.map(|(key, _)| key.clone()).collect();
            self.mending.asked.insert(node, (self.now, keys.is_empty()));
            if !keys.is_empty() {
                self.mending.call += 1;
                self.send(node, Message::Fetch { call: self.mending.call, keys }, Urgency::Normal);
            }
        }
    }

    /// When to ask again.
    pub(crate) fn fetch_deadlines(&self) -> impl Iterator<Item = Time> + '_ {
        let nodes = self.upstreams.keys().filter(|_| !self.mending.keys.is_empty());
        nodes.map(|node| self.fetch_deadline(*node))
    }

    fn fetch_deadline(&self, node: NodeId) -> Time {
        let Some((at, is_answered)) = self.mending.asked.get(&node) else { return self.now };
        // The reply may be in flight until that to a later pull has arrived.
        let is_over = *is_answered || self.upstreams.get(&node).is_some_and(|link| link.answered > Some(*at));
        *at + self.config.pull_wait(0).saturating_mul(if is_over { 1 } else { FETCH_BACKOFF })
    }

    pub(crate) fn fetched(&mut self, from: NodeId, call: u64, records: Vec<(Bytes, Record)>) {
        // A later call is from another process incarnation.
        if call <= self.mending.call {
            self.mending.asked.entry(from).and_modify(|(_, is_answered)| *is_answered = true);
            let mend = |(key, record)| Job::Mend { from, call, key, record };
            self.jobs.extend(records.into_iter().take(KEYS_MAX).map(mend));
        }
    }

    /// Another site can't read these records.
    pub(crate) fn answer_fetch(&mut self, to: NodeId, call: u64, mut keys: Vec<Bytes>) {
        let Some(scope) = self.config.links.get(&to).filter(|_| self.recovery == Recovery::Done) else {
            return;
        };
        keys.truncate(KEYS_MAX);
        let (carried, others): (Vec<Bytes>, Vec<Bytes>) =
            keys.into_iter().partition(|key| scope.contains(key));
        // Of keys that aren't sent there, nothing has come from here.
        let records = others.into_iter().map(|key| (key, Record::default())).collect();
        let describe = |key: &Bytes| (key.clone(), self.known_of_key(key), self.index.get(key).is_some());
        let fetch = Fetch { to, call, wanted: carried.iter().map(describe).collect(), records };
        let keys = carried.into_iter().map(|key| Key::new(RECORDS, key)).collect();
        let bytes_max = self.config.batch_bytes_max;
        self.read(Purpose::Fetch(fetch), |id| Work::Read { id, keys, bytes_max });
    }

    pub(crate) fn fetch_read(&mut self, fetch: Fetch, stored: Vec<Option<Bytes>>) {
        let Fetch { to, call, wanted, mut records } = fetch;
        for ((key, known, is_listed), stored) in wanted.into_iter().zip(stored) {
            let stored = stored.and_then(|stored| Stored::decode(&key, &stored));
            if is_listed && stored.is_none() {
                self.damaged(&key);
                continue;
            }
            let mut record = stored.unwrap_or_default().record;
            // To claim less is safe.
            let _ = record.context.merge(&known);
            records.push((key, record));
        }
        let message = Box::new(Message::Fetched { call, records });
        self.stage.promise(Promise::Send { to, message });
    }

    /// Takes what another site has of a key, if the own record can't be read.
    pub(crate) fn mend(
        &mut self,
        (from, call): (NodeId, u64),
        key: &Bytes,
        entry: &mut Entry,
        theirs: Record,
    ) {
        if entry.fate != Fate::Damaged {
            self.mending.keys.remove(key);
            return;
        }
        let Some(wanted) = self.mending.keys.get_mut(key).filter(|wanted| call >= wanted.since) else {
            return;
        };
        wanted.answers.insert(from, theirs);
        let mut record = Record::default();
        let mut lost = Vec::new();
        for answer in wanted.answers.values() {
            match record.join(answer, &VersionVector::new(), self.config.conflicts) {
                Ok(more) => lost.extend(more),
                Err(_) => return,
            }
        }
        // Also what this site doesn't claim to reflect yet has come from one of them.
        if !self.upstreams.keys().all(|node| wanted.answers.contains_key(node)) {
            return;
        }
        let is_whole = record.context.descends(&wanted.known);
        // Writes of this site that nobody else has are lost. Those of others will be there again.
        let own = wanted.known.iter().filter(|(origin, _)| store_tag(*origin) == store_tag(self.store));
        let own = VersionVector::from_counts(own).unwrap_or_default();
        let mut reflected = record.context.clone();
        let _ = reflected.merge(&own);
        // An answer can overtake this site's writes, so they count as lost only once the peers stop gaining them.
        let covered = Some(own.meet(&record.context));
        let is_gaining = std::mem::replace(&mut wanted.covered, covered.clone()) != covered;
        if !is_whole && (is_gaining || record.versions.is_empty() || !reflected.descends(&wanted.known)) {
            wanted.answers.clear();
            wanted.since = self.mending.call + 1;
            return;
        }
        if !is_whole {
            // A lost write can still surface elsewhere. As new writes, the recovered versions replace it at all sites.
            record.context = reflected;
            if record.versions.iter_mut().any(|version| self.reissue(version, &mut record.context).is_none())
            {
                return;
            }
        }
        self.mending.keys.remove(key);
        record.versions.iter().for_each(|version| self.heard(version.stamp));
        (entry.stored.record, entry.fate) = (record, Fate::Changed);
        self.conflict(key, |_| lost);
        self.event(Event::Mended { key: key.clone(), is_whole });
        self.let_go();
    }
}

/// How many damaged records are asked for at a time. Others are found again.
const KEYS_MAX: usize = 64;
/// How much longer a fetch waits while its reply may be in flight.
const FETCH_BACKOFF: u32 = 8;
