//! Refetches records that are corrupt, or that this node timestamped while its clock was wrong.
//!
//! An operation may still count an acknowledgement or a promise of the lost record, and have yet to reach the
//! other replicas. The repair therefore waits until such operations have timed out, or until the epoch
//! changes.

use std::collections::BTreeSet;

use quorate_core::Time;
use quorate_storage::Key;

use crate::maintenance::schedule::Schedule;
use crate::replication::context::Ctx;
use crate::replication::coordinator::{Background, Coordinator};
use crate::types::io::Event;
use crate::types::message::control::Report;

#[derive(Clone, Debug, Default)]
pub(crate) struct RecordRepair {
    /// The damaged records, and when to refetch each.
    pub(crate) schedule: Schedule,
    /// Those of them whose last refetch failed.
    failed: BTreeSet<Key>,
}

impl RecordRepair {
    pub(crate) fn report(&mut self, cx: &mut Ctx, key: &Key) {
        self.add(cx, key, cx.cap(DAMAGED_MAX));
    }

    /// Takes a record from the sweep, which [waits](Self::is_busy) while there are too many.
    pub(crate) fn swept(&mut self, cx: &mut Ctx, key: &Key) {
        self.add(cx, key, usize::MAX);
    }

    fn add(&mut self, cx: &mut Ctx, key: &Key, limit: usize) {
        cx.event(Event::Damaged { key: key.clone() });
        if !self.schedule.contains(key) {
            self.postpone(cx, key, limit);
        }
    }

    fn postpone(&mut self, cx: &Ctx, key: &Key, limit: usize) {
        // The margin covers a coordinator whose clock runs slower.
        let time: Time = cx.now + cx.config.operation_max + cx.config.operation_max / 4;
        if !self.schedule.insert(key, time, limit) {
            self.failed.remove(key);
            self.schedule.sweep_by(time);
        }
    }

    pub(crate) fn is_busy(&self, cx: &Ctx) -> bool {
        self.schedule.len() > cx.cap(DAMAGED_MAX)
    }

    pub(crate) fn repaired(&mut self, key: &Key) {
        self.schedule.remove(key);
        self.failed.remove(key);
    }

    pub(crate) fn failed(&mut self, key: Key) {
        if self.schedule.contains(&key) {
            self.failed.insert(key);
        }
    }

    /// No operation counts the acknowledgements of an earlier epoch, so the wait is over.
    pub(crate) fn epoch_changed(&mut self, cx: &Ctx) {
        self.retry(cx, self.schedule.keys().cloned().collect());
    }

    /// Checks all records, and repeats the refetches that have failed.
    pub(crate) fn verify(&mut self, cx: &Ctx) {
        let failed = std::mem::take(&mut self.failed);
        self.retry(cx, failed);
        self.schedule.sweep_by(cx.now);
    }

    fn retry(&mut self, cx: &Ctx, keys: BTreeSet<Key>) {
        for key in &keys {
            self.schedule.insert(key, cx.now, usize::MAX);
        }
    }

    /// Whether no record is known or suspected to be damaged.
    pub(crate) fn is_clean(&self) -> bool {
        self.schedule.len() == 0 && self.schedule.sweep_at.is_none()
    }

    /// Some of the damaged records, once the refetch has failed for all of them.
    pub(crate) fn unrepairable(&self) -> Vec<Key> {
        let count = if self.failed.len() < self.schedule.len() { 0 } else { Report::KEYS_MAX };
        self.failed.iter().take(count).cloned().collect()
    }

    pub(crate) fn wake(&mut self, cx: &mut Ctx, coordinator: &mut Coordinator) {
        while let Some((_, key)) = self.schedule.next(cx.now) {
            if !coordinator.run_background(cx, key.clone(), Background::Rebuild) {
                return self.schedule.pause(cx.now);
            }
            // A successful refetch cancels this retry.
            self.postpone(cx, &key, cx.cap(DAMAGED_MAX));
        }
    }
}

const DAMAGED_MAX: usize = 1024;
