//! Repairs corrupt records by merging the peers' copies. The repair is complete if their contexts cover all writes that
//! this site had applied.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::{BootId, NodeId, Time};

use super::io::{Event, RECORDS};
use super::message::Message;
use super::node::{Node, Promise, Purpose};
use super::record::Record;
use super::turn::{Entry, Fate, Stored};
use crate::io::Urgency;
use crate::key::Key;
use crate::work::Work;

/// The keys whose records are wanted.
#[derive(Clone, Debug)]
pub(crate) struct Mending {
    keys: BTreeMap<Bytes, Wanted>,
    /// The last question; each boot begins elsewhere.
    call: u64,
    asked: Option<Time>,
}

#[derive(Clone, Debug)]
struct Wanted {
    /// What this site reflected when it found the damage. On this key, that is still all: until it can be read, nothing is
    /// joined to it.
    known: VersionVector,
    /// Answers to earlier questions may be older than that.
    since: u64,
    answers: BTreeMap<NodeId, Record>,
}

impl Mending {
    pub(crate) fn new(boot: BootId) -> Self {
        Self { keys: BTreeMap::new(), call: boot.get() >> 1, asked: None }
    }
}

impl Node {
    /// A record can't be read.
    pub(crate) fn damaged(&mut self, key: &Bytes) {
        self.event(Event::Damaged { key: key.clone() });
        if self.mending.keys.contains_key(key) || self.mending.keys.len() >= KEYS_MAX {
            return;
        }
        let known = self.with_own(self.knowledge.of_key(key));
        let wanted = Wanted { known, since: self.mending.call + 1, answers: BTreeMap::new() };
        self.mending.keys.insert(key.clone(), wanted);
        self.mending.asked = None;
    }

    /// Asks the other sites for the records that can't be read, unless that was done.
    pub(crate) fn fetch(&mut self) {
        if self.fetch_deadline().is_some_and(|deadline| self.now < deadline) || self.mending.keys.is_empty() {
            return;
        }
        self.mending.call += 1;
        self.mending.asked = Some(self.now);
        let call = self.mending.call;
        for node in self.upstreams.keys().copied().collect::<Vec<_>>() {
            let lacking = self.mending.keys.iter().filter(|(_, wanted)| !wanted.answers.contains_key(&node));
            let keys: Vec<Bytes> = lacking.map(|(key, _)| key.clone()).collect();
            if !keys.is_empty() {
                self.send(node, Message::Fetch { call, keys }, Urgency::Normal);
            }
        }
    }

    /// When to ask again.
    pub(crate) fn fetch_deadline(&self) -> Option<Time> {
        let asked = self.mending.asked.filter(|_| !self.mending.keys.is_empty());
        asked.map(|at| at + self.config.idle + self.config.resend_after)
    }

    /// Another site can't read these records.
    pub(crate) fn fetched(&mut self, to: NodeId, call: u64, mut keys: Vec<Bytes>) {
        let Some(scope) = self.config.links.get(&to) else { return };
        keys.truncate(KEYS_MAX);
        let (carried, others): (Vec<Bytes>, Vec<Bytes>) =
            keys.into_iter().partition(|key| scope.contains(key));
        // Of keys that aren't sent there, nothing has come from here.
        let records = others.into_iter().map(|key| (key, Record::default())).collect();
        let reflected = |key: Bytes| {
            let known = self.with_own(self.knowledge.of_key(&key));
            (key, known)
        };
        let wanted: Vec<_> = carried.into_iter().map(reflected).collect();
        let keys = wanted.iter().map(|(key, _)| Key::new(RECORDS, key.clone())).collect();
        let bytes_max = self.config.batch_bytes_max;
        self.read(Purpose::Fetch { to, call, wanted, records }, |id| Work::Read { id, keys, bytes_max });
    }

    pub(crate) fn fetch_read(
        &mut self,
        (to, call): (NodeId, u64),
        wanted: Vec<(Bytes, VersionVector)>,
        mut records: Vec<(Bytes, Record)>,
        stored: Vec<Option<Bytes>>,
    ) {
        for ((key, known), stored) in wanted.into_iter().zip(stored) {
            let Ok(stored) = stored.map(Stored::from_bytes).transpose() else {
                self.damaged(&key);
                continue;
            };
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
        let mut reflected = record.context.clone();
        let _ = reflected.raise(self.store, wanted.known.get(self.store));
        if !is_whole && (record.versions.is_empty() || !reflected.descends(&wanted.known)) {
            wanted.answers.clear();
            wanted.since = self.mending.call + 1;
            return;
        }
        self.mending.keys.remove(key);
        record.versions.iter().for_each(|version| self.heard(version.stamp));
        entry.stored = Stored { change: 0, record };
        (entry.was_removed, entry.fate) = (false, Fate::Changed);
        self.conflict(key, |_| lost);
        self.event(Event::Mended { key: key.clone(), is_whole });
        self.let_go();
    }
}

/// How many damaged records are asked for at a time. Others are found again.
pub(crate) const KEYS_MAX: usize = 64;
