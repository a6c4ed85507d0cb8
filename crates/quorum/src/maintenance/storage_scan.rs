//! Scans the storage at startup and when this node's key assignment changes.
//!
//! It deletes the keys that the node no longer replicates. They must be gone before it replicates them again,
//! because their tombstones may have been purged meanwhile. It also builds the anti-entropy summaries and the
//! tombstone queue.

mod handover;
mod offers;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::internal::keys::after;
use quorate_storage::{Key, KeyspaceId, Scanned};

use self::handover::{Handover, is_recent};
pub(crate) use self::offers::Offers;
use crate::maintenance::anti_entropy::AntiEntropy;
use crate::maintenance::cleanup::Cleanup;
use crate::maintenance::record_repair::RecordRepair;
use crate::maintenance::tombstone_purge::TombstonePurge;
use crate::replication::context::Ctx;
use crate::replication::context::standing::Leftovers;
use crate::replication::replica::Replica;
use crate::types::io::ScanId;
use crate::types::keyspace::Manner;
use crate::types::message::{Answer, Reply};
use crate::types::record::{Record, Stored, Traits};

#[derive(Clone, Debug, Default)]
pub(crate) struct StorageScan {
    /// The first key that was not scanned; `None` at the end.
    from: Option<Key>,
    /// The page that is being read.
    reading: Option<ScanId>,
    /// Records written since that page was requested, which it may lack.
    touched: BTreeMap<Key, Traits>,
    resume_at: Time,
    has_erased_dots: bool,
    erasure: Erasure,
    handover: Handover,
}

/// The components that keep an index of the stored records. The scan fills them and passes on later changes.
#[derive(Clone, Debug)]
pub(crate) struct Maintenance {
    pub(crate) anti_entropy: AntiEntropy,
    pub(crate) tombstones: TombstonePurge,
    pub(crate) repair: RecordRepair,
    pub(crate) cleanup: Cleanup,
}

/// What a step of the scan means for state transfer.
#[must_use]
pub(crate) enum Step {
    Continue,
    /// The scan waits for a probe of the sources before it erases records.
    Blocked,
    /// The leftovers are gone, so state transfer may pull.
    Cleaned,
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

impl Maintenance {
    pub(crate) fn new(cx: &Ctx) -> Self {
        Self {
            anti_entropy: AntiEntropy::new(cx.store),
            tombstones: TombstonePurge::new(cx),
            repair: RecordRepair::default(),
            cleanup: Cleanup::default(),
        }
    }

    /// Passes a record's change to each index. `age` is how long a tombstone is known to have existed.
    fn index(&mut self, cx: &Ctx, key: &Key, before: Traits, after: Traits, age: Duration) {
        self.anti_entropy.changed(cx, key, before.version, after.version);
        if before.reclaimable.is_some() || after.reclaimable.is_some() {
            self.cleanup.changed(cx, key, after.reclaimable);
        }
        if after.tombstone.is_some() {
            self.tombstones.add(cx, key, age);
        } else if before.tombstone.is_some() {
            self.tombstones.schedule.remove(key);
        }
    }

    /// Indexes a record that the scan has read.
    fn found(&mut self, cx: &mut Ctx, key: &Key, bytes: &Bytes) {
        let Ok(record) = Record::decode(bytes) else { return self.repair.report(cx, key) };
        // A void record is indexed too, because it becomes valid without a write.
        if cx.is_void(bytes) {
            self.repair.report(cx, key);
        }
        let traits = Traits::of(Some(&record), Some(bytes));
        let times = cx.seconds().zip(traits.tombstone.filter(|deleted| *deleted > 0));
        let age = times.map_or(0, |(now, deleted)| now.saturating_sub(deleted));
        self.index(cx, key, Traits::default(), traits, Duration::from_secs(age.into()));
    }
}

impl StorageScan {
    pub(crate) fn deadline(&self) -> Option<Time> {
        let may_read = self.from.is_some() && self.reading.is_none() && !self.is_blocked();
        self.handover.deadline().or(may_read.then_some(self.resume_at))
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.erasure == Erasure::Blocked
    }

    pub(crate) fn unblock(&mut self) {
        self.erasure = Erasure::Allowed;
    }

    pub(crate) fn is_reading(&self, scan: ScanId) -> bool {
        self.reading == Some(scan)
    }

    pub(crate) fn restart(&mut self, cx: &Ctx, maintenance: &mut Maintenance) {
        let from = cx.config.keyspaces.keys().next().map(|keyspace| Key::new(*keyspace, Bytes::new()));
        *self = Self { from, resume_at: cx.now, ..Self::default() };
        maintenance.anti_entropy.reset(cx);
        if self.from.is_none() {
            maintenance.anti_entropy.enable();
        }
        maintenance.tombstones = TombstonePurge::new(cx);
        maintenance.cleanup = Cleanup::default();
    }

    /// Indexes a written record, unless the scan has yet to reach it.
    pub(crate) fn changed(
        &mut self,
        cx: &Ctx,
        maintenance: &mut Maintenance,
        key: &Key,
        before: Traits,
        after: Traits,
    ) {
        if self.from.as_ref().is_none_or(|from| key < from) {
            maintenance.index(cx, key, before, after, Duration::ZERO);
        } else if self.reading.is_some() {
            self.touched.insert(key.clone(), after);
        }
    }

    pub(crate) fn wake(
        &mut self,
        cx: &mut Ctx,
        replica: &mut Replica,
        maintenance: &mut Maintenance,
    ) -> Step {
        if self.deadline().is_none_or(|deadline| deadline > cx.now) {
            return Step::Continue;
        }
        if !self.handover.is_empty() {
            for key in self.handover.resend(cx) {
                self.erase(cx, replica, maintenance, key);
            }
            return self.finish_page(cx, maintenance);
        }
        self.reading = self.from.clone().map(|from| cx.outbox.scan(from, cx.page_bytes()).0);
        Step::Continue
    }

    /// Indexes the records of a page, and deletes its leftovers or hands them over.
    pub(crate) fn scanned(
        &mut self,
        cx: &mut Ctx,
        replica: &mut Replica,
        maintenance: &mut Maintenance,
        page: Scanned,
    ) -> Step {
        let Some(from) = self.from.take() else { return Step::Continue };
        self.reading = None;
        cx.pages += 1;
        let mut touched = std::mem::take(&mut self.touched);
        let erases_replica = cx.standing.leftovers == Leftovers::Everything && cx.is_member();
        if erases_replica && !page.records.is_empty() && self.erasure != Erasure::Allowed {
            self.from = Some(from);
            self.erasure = Erasure::Blocked;
            return Step::Blocked;
        }
        let (next, resume_at) = next_page(cx, from.keyspace, &page);
        self.resume_at = resume_at;
        for (key, record) in page.records {
            let key = Key::new(from.keyspace, key);
            let stored = Stored::decode((&key).into(), record);
            cx.use_keyspace(key.keyspace);
            if is_leftover(cx, &key, &stored) {
                touched.remove(&key);
                if is_recent(cx, &key, &stored) {
                    self.handover.add(cx, key, stored);
                } else {
                    self.erase(cx, replica, maintenance, key);
                }
            } else if !touched.contains_key(&key) {
                maintenance.found(cx, &key, &stored.record);
            }
        }
        // Later pages will see the keys from `next` on.
        for (key, traits) in touched.iter().filter(|(key, _)| next.as_ref().is_none_or(|next| *key < next)) {
            maintenance.index(cx, key, Traits::default(), *traits, Duration::ZERO);
        }
        self.from = next;
        self.finish_page(cx, maintenance)
    }

    /// Handles a reply to a handover.
    pub(crate) fn answered(
        &mut self,
        cx: &mut Ctx,
        replica: &mut Replica,
        maintenance: &mut Maintenance,
        reply: Reply,
        answer: &Answer,
    ) -> Step {
        let Some(key) = self.handover.answered(cx, reply, answer) else { return Step::Continue };
        self.erase(cx, replica, maintenance, key);
        self.finish_page(cx, maintenance)
    }

    /// Handles the answer to an offer of the handover.
    pub(crate) fn offer_answered(
        &mut self,
        cx: &mut Ctx,
        replica: &mut Replica,
        maintenance: &mut Maintenance,
        from: NodeId,
        number: u64,
        lacking: Vec<Key>,
    ) -> Step {
        let confirmed = self.handover.offer_answered(cx, from, number, lacking);
        if confirmed.is_empty() {
            return Step::Continue;
        }
        for key in confirmed {
            self.erase(cx, replica, maintenance, key);
        }
        self.finish_page(cx, maintenance)
    }

    fn erase(&mut self, cx: &mut Ctx, replica: &mut Replica, maintenance: &mut Maintenance, key: Key) {
        // The record's dots live on elsewhere. If the key returns, this node must not assign them again.
        if cx.manner_of(key.keyspace) == Some(Manner::Causal) && !self.has_erased_dots {
            self.has_erased_dots = true;
            replica.change_actor(cx);
        }
        cx.counts.erased += 1;
        if let Some(before) = replica.erase(cx, &key) {
            self.changed(cx, maintenance, &key, before, Traits::default());
        }
    }

    fn finish_page(&mut self, cx: &mut Ctx, maintenance: &mut Maintenance) -> Step {
        if !self.handover.is_empty() {
            return Step::Continue;
        }
        // Later reads must not see the erased records, even in this turn.
        cx.outbox.seal();
        if self.from.is_some() {
            return Step::Continue;
        }
        maintenance.anti_entropy.enable();
        if std::mem::replace(&mut cx.standing.leftovers, Leftovers::Nothing) == Leftovers::Nothing {
            return Step::Continue;
        }
        cx.write_standing();
        Step::Cleaned
    }
}

/// The first key of the page after this one, and when the rate limit allows reading it.
pub(crate) fn next_page(cx: &Ctx, keyspace: KeyspaceId, page: &Scanned) -> (Option<Key>, Time) {
    let mut later = cx.config.keyspaces.keys().filter(|other| **other > keyspace);
    let next = match page.records.last() {
        Some((last, _)) if !page.ended => Some(Key::new(keyspace, after(last))),
        _ => later.next().map(|keyspace| Key::new(*keyspace, Bytes::new())),
    };
    (next, cx.throttle(page.records.iter().map(|(key, record)| key.len() + record.len()).sum()))
}

/// Whether the scan must delete a record.
fn is_leftover(cx: &Ctx, key: &Key, stored: &Stored) -> bool {
    match cx.standing.leftovers {
        Leftovers::Nothing => false,
        Leftovers::Unowned => !cx.is_current_replica(key),
        Leftovers::Everything => !cx.is_current_replica(key) || !is_recent(cx, key, stored),
    }
}
