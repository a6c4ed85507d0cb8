//! Scans the storage at startup and when this node's key assignment changes.
//!
//! It deletes the keys that the node no longer replicates. They must be gone before it replicates them again, because
//! their tombstones may have been purged meanwhile. It also builds the anti-entropy summaries and the tombstone queue.

mod handover;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{StoreId, Time};
use xxhash_rust::xxh3::xxh3_128;

use self::handover::Handover;
use crate::key::{Key, KeyspaceId, after};
use crate::leaderless::io::{Output, ScanId};
use crate::leaderless::node::Node;
use crate::leaderless::record::{Record, Stored, Traits};
use crate::leaderless::replica::Job;
use crate::manner::Manner;
use crate::storage::{Scanned, Write};

/// How far the node has looked.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    /// The first key that was not looked at; `None` once all were.
    from: Option<Key>,
    /// The part that is being read.
    scan: Option<ScanId>,
    /// What has changed since that was asked for, and so may not be in it.
    touched: BTreeMap<Key, Traits>,
    wake: Time,
    /// Whether dots were lost in it.
    has_lost_dots: bool,
    erasure: Erasure,
    pub(crate) handover: Handover,
}

/// Whether a replaced store that has returned may erase its records, which can be the only copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Erasure {
    #[default]
    Unchecked,
    /// The scan is paused until enough replicas have shown that they can refill this one.
    Blocked,
    Allowed,
}

/// How a record has come to be noted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Noted {
    /// It was written just now.
    Written,
    /// It was there.
    Found,
}

/// Which records may be there that must not count.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) enum Leftovers {
    /// None.
    #[default]
    Nothing,
    /// Those of keys that the node doesn't own.
    Unowned,
    /// All but the recent ones: the store was replaced and has come back, or is an old copy.
    Everything,
}

impl Survey {
    pub(crate) fn wake(&self) -> Option<Time> {
        let reads = self.from.is_some() && self.scan.is_none() && !self.is_blocked();
        self.handover.wake().or(reads.then_some(self.wake))
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.erasure == Erasure::Blocked
    }

    pub(crate) fn is_done(&self) -> bool {
        self.from.is_none() && self.handover.len() == 0
    }

    pub(crate) fn is_reading(&self, scan: ScanId) -> bool {
        self.scan == Some(scan)
    }
}

impl Node {
    /// Begins anew: what is owned has changed.
    pub(crate) fn start_survey(&mut self) {
        let from = self.config.keyspaces.keys().next().map(|keyspace| Key::new(*keyspace, Bytes::new()));
        self.survey = Survey { from, wake: self.now, ..Survey::default() };
        self.forget_sums();
        self.tombstones.clear();
    }

    pub(crate) fn wake_survey(&mut self) {
        if self.survey.wake().is_none_or(|wake| wake > self.now) {
            return;
        }
        if self.survey.handover.len() > 0 {
            return self.send_handover();
        }
        let Some(from) = self.survey.from.clone() else { return };
        // It has to see all that was written before; what comes after is noted as it is written.
        self.outbox.seal();
        let id = self.scans.number();
        self.survey.scan = Some(id);
        let (keyspace, bytes_max) = (from.keyspace, self.config.fill_bytes_max as usize);
        self.outbox.push(Output::Scan { id, keyspace, from: from.bytes, bytes_max });
    }

    /// A part has been read.
    pub(crate) fn surveyed(&mut self, scanned: Scanned) {
        let Some(from) = self.survey.from.take() else { return };
        self.survey.scan = None;
        let mut touched = std::mem::take(&mut self.survey.touched);
        let erases_replica =
            self.standing.leftovers == Leftovers::Everything && self.view.is_member(self.config.node);
        if erases_replica && !scanned.records.is_empty() && self.survey.erasure != Erasure::Allowed {
            (self.survey.from, self.survey.erasure) = (Some(from), Erasure::Blocked);
            return self.start_filling();
        }
        let next = match scanned.records.last() {
            Some((last, _)) if !scanned.ended => Some(Key::new(from.keyspace, after(last))),
            _ => self.keyspace_after(from.keyspace).map(|keyspace| Key::new(keyspace, Bytes::new())),
        };
        let mut bytes = 0;
        for (key, record) in scanned.records {
            bytes += key.len() + record.len();
            let key = Key::new(from.keyspace, key);
            let stored = Stored::decode((&key).into(), record);
            self.use_keyspace(key.keyspace);
            if self.is_leftover(&key, &stored) {
                touched.remove(&key);
                if self.is_recent(&key, &stored) {
                    self.hand_over(key, stored);
                } else {
                    self.remove_leftover(key);
                }
            } else if !touched.contains_key(&key) {
                let record = stored.record;
                match Record::decode(&record) {
                    Ok(decoded) if !self.is_void(&record) => {
                        let traits = Traits::of(Some(&decoded), Some(&record));
                        self.note(&key, Traits::default(), traits, Noted::Found);
                    }
                    _ => self.damaged(&key),
                }
            }
        }
        for (key, traits) in touched {
            // What lies further on is seen by the scans to come.
            if next.as_ref().is_none_or(|next| key < *next) {
                self.note(&key, Traits::default(), traits, Noted::Written);
            }
        }
        let pause = bytes as u64 * 1_000_000_000 / self.config.fill_bytes_per_second;
        self.survey.wake = self.now + Duration::from_nanos(pause);
        self.survey.from = next;
        self.finish_page();
    }

    fn finish_page(&mut self) {
        if self.survey.handover.len() > 0 {
            return;
        }
        // What was removed must be gone for whatever is read from now on, in the same turn, too.
        self.outbox.seal();
        if self.survey.is_done() && self.standing.leftovers != Leftovers::Nothing {
            self.standing.leftovers = Leftovers::Nothing;
            self.write_standing();
            // A filling waits for this.
            self.wake_filling();
        }
    }

    /// Resumes a blocked scan. The records are kept if state transfer could not bring them back.
    pub(crate) fn unblock_survey(&mut self) {
        if self.forsaken.is_empty() && self.view.replicas > 1 && self.view.members.len() > 1 {
            self.survey.erasure = Erasure::Allowed;
            self.start_filling();
        } else {
            self.keep_records();
        }
    }

    /// Keeps the records of outdated storage, because no replica is known to hold anything newer.
    pub(crate) fn keep_records(&mut self) {
        self.standing.leftovers = Leftovers::Unowned;
        self.write_standing();
        self.start_survey();
        self.start_filling();
    }

    /// State transfer waits for the removal of leftovers, unless that waits for its sources to answer.
    pub(crate) fn may_pull(&self) -> bool {
        !self.peers.is_starting()
            && (self.standing.leftovers == Leftovers::Nothing || self.survey.is_blocked())
    }

    /// A record has changed.
    pub(crate) fn changed(&mut self, key: &Key, before: Traits, after: Traits) {
        match &self.survey.from {
            Some(from) if key >= from => {
                if self.survey.scan.is_some() {
                    self.survey.touched.insert(key.clone(), after);
                }
            }
            _ => self.note(key, before, after, Noted::Written),
        }
    }

    fn note(&mut self, key: &Key, before: Traits, after: Traits, noted: Noted) {
        self.sum_up(key, before.version, after.version);
        if before.tombstone.is_some() || after.tombstone.is_some() {
            self.note_tombstone(key, after.tombstone, noted);
        }
    }

    fn keyspace_after(&self, keyspace: KeyspaceId) -> Option<KeyspaceId> {
        self.config.keyspaces.keys().find(|other| **other > keyspace).copied()
    }

    fn is_leftover(&self, key: &Key, stored: &Stored) -> bool {
        let is_owned = || self.view.owns(&*self.config.strategy, key, self.config.node).1;
        match self.standing.leftovers {
            Leftovers::Nothing => false,
            Leftovers::Unowned => !is_owned(),
            Leftovers::Everything => !is_owned() || !self.is_recent(key, stored),
        }
    }

    /// Whether a record may be the only copy of a write, and is too new for its key's tombstone to have been purged.
    ///
    /// Register and consensus writes count only once a quorum holds them.
    fn is_recent(&self, key: &Key, stored: &Stored) -> bool {
        let margin = self.config.operation_max + self.config.drift_max + Duration::from_secs(1);
        let window = (self.config.tombstones_after / 2).saturating_sub(margin);
        let manner = Record::check(&stored.record).ok().filter(|_| !self.is_void(&stored.record));
        matches!(manner, Some(Manner::Causal | Manner::LastWriter))
            && manner == self.manner_of(key.keyspace)
            && self.age(stored.written).is_some_and(|age| age < window)
    }

    pub(crate) fn use_keyspace(&mut self, keyspace: KeyspaceId) {
        if self.layout.use_keyspace(keyspace) {
            self.write_view();
        }
    }

    /// Whether a request may rely on what is stored of a key.
    pub(crate) fn is_clean(&self, is_owner: bool) -> bool {
        match self.standing.leftovers {
            Leftovers::Nothing => true,
            Leftovers::Unowned => is_owner,
            Leftovers::Everything => false,
        }
    }

    fn remove_leftover(&mut self, key: Key) {
        if self.manner_of(key.keyspace) == Some(Manner::Causal) && !self.survey.has_lost_dots {
            self.survey.has_lost_dots = true;
            self.change_actor();
        }
        self.counts.erased += 1;
        if self.replica.is_working_on(&key) {
            return self.work(key, Job::Remove);
        }
        self.outbox.write(Write::Record { key, record: None });
    }

    /// Under which name this store makes dots. When it has removed records whose dots may live on elsewhere, it goes on
    /// under another one: to make one of them again would take one write for another.
    pub(crate) fn actor(&self) -> StoreId {
        if self.incarnation == 0 {
            return self.store;
        }
        let mut bytes = self.store.get().to_le_bytes().to_vec();
        bytes.extend_from_slice(&self.incarnation.to_le_bytes());
        StoreId::new(xxh3_128(&bytes))
    }

    /// The incarnation is random, because an old copy of the storage does not know which ones were used.
    pub(crate) fn change_actor(&mut self) {
        self.incarnation = (self.rng.next_u64() as u32).max(1);
        self.write_dots();
    }
}
