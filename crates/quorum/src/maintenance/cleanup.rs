//! Finds the records that can shrink: expired values, and sets, maps and counters with many writers.
//!
//! A replica starts a background read, which writes the smaller record back. A compaction needs all replicas,
//! so it is left to the key's first one. An expired value is due on each replica in turn, and the first
//! tombstone cancels the later turns.

use std::time::Duration;

use quorate_core::Time;
use quorate_storage::Key;

use crate::maintenance::schedule::Schedule;
use crate::maintenance::tombstone_purge::is_first_replica;
use crate::replication::context::Ctx;
use crate::replication::coordinator::{Background, Coordinator, is_crowded};
use crate::types::record::Reclaimable;

#[derive(Clone, Debug, Default)]
pub(crate) struct Cleanup {
    /// By wall-clock time, like the expiry of a value.
    schedule: Schedule,
}

impl Cleanup {
    pub(crate) fn deadline(&self, cx: &Ctx) -> Option<Time> {
        local_time(cx, self.schedule.deadline()?)
    }

    /// When the sweep must look for the keys that did not fit.
    pub(crate) fn sweep_at(&self, cx: &Ctx) -> Option<Time> {
        local_time(cx, self.schedule.sweep_at?)
    }

    pub(crate) fn sweep_started(&mut self) {
        self.schedule.sweep_at = None;
    }

    /// Whether cleanups from the sweep's last page have yet to start.
    pub(crate) fn is_busy(&self) -> bool {
        self.schedule.first().is_some_and(|(time, _)| *time == OVERDUE)
    }

    /// Follows a change of a stored record.
    pub(crate) fn changed(&mut self, cx: &Ctx, key: &Key, reclaimable: Option<Reclaimable>) {
        let Some(due) = reclaimable.and_then(|reclaimable| due_time(cx, key, reclaimable)) else {
            return self.schedule.remove(key);
        };
        // A busy key must not put off its own compaction.
        let is_compaction = !matches!(reclaimable, Some(Reclaimable::Value(_)));
        let keeps_time = is_compaction && self.schedule.time_of(key).is_some_and(|known| known <= due);
        if !keeps_time {
            self.insert(cx, key, due);
        }
    }

    /// Takes a record from the sweep.
    pub(crate) fn swept(&mut self, cx: &Ctx, key: &Key, reclaimable: Reclaimable) {
        let Some(due) = due_time(cx, key, reclaimable) else { return };
        if self.schedule.contains(key) {
            return;
        }
        match reclaimable {
            Reclaimable::Value(_) if due > wall(cx) => self.leave_to_sweep(cx, due),
            _ => _ = self.schedule.insert(key, OVERDUE, usize::MAX),
        }
    }

    /// Starts the cleanups that are due.
    pub(crate) fn wake(&mut self, cx: &mut Ctx, coordinator: &mut Coordinator) {
        let Some(now) = cx.clock.time(cx.now) else { return };
        while let Some((time, key)) = self.schedule.next(now) {
            if cx.standing.is_caught_up && !coordinator.run_background(cx, key.clone(), Background::Cleanup) {
                return self.schedule.pause(now);
            }
            let retry = now + RETRY.min(cx.config.tombstones_after / 2);
            if time == OVERDUE {
                // The key may have changed since its page was read, so nothing would cancel a retry.
                self.schedule.remove(&key);
                self.leave_to_sweep(cx, retry);
            } else {
                // A successful cleanup changes the record, which cancels this retry.
                self.insert(cx, &key, retry);
            }
        }
    }

    fn insert(&mut self, cx: &Ctx, key: &Key, time: Time) {
        if !self.schedule.insert(key, time, cx.cap(KEYS_MAX)) {
            self.leave_to_sweep(cx, time);
        }
    }

    fn leave_to_sweep(&mut self, cx: &Ctx, due: Time) {
        self.schedule.sweep_by(due.max(wall(cx) + cx.config.tombstones_after / SWEEPS_MAX));
    }
}

/// When this node should clean the record up, if ever.
fn due_time(cx: &Ctx, key: &Key, reclaimable: Reclaimable) -> Option<Time> {
    match reclaimable {
        Reclaimable::Value(expires) => {
            let rank = cx.owners(key).current.iter().position(|replica| replica.node == cx.config.node)?;
            Some(expires + DELAY + TURN * rank as u32)
        }
        Reclaimable::Metadata(len) if is_crowded(cx, len) && is_first_replica(cx, key) => {
            Some(wall(cx) + DELAY)
        }
        Reclaimable::Metadata(_) => None,
    }
}

fn wall(cx: &Ctx) -> Time {
    cx.clock.time(cx.now).unwrap_or(Time::ZERO)
}

fn local_time(cx: &Ctx, wall: Time) -> Option<Time> {
    Some(cx.now + wall.since(cx.clock.time(cx.now)?))
}

/// The due time of the cleanups that the sweep has found, which sorts them first.
const OVERDUE: Time = Time::ZERO;
/// Lets the write that caused a cleanup reach the other replicas first.
const DELAY: Duration = Duration::from_secs(1);
/// How long a replica leaves an expired value to the replica before it.
const TURN: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(30);
const KEYS_MAX: usize = 1 << 20;
/// The most sweeps that cleanups cause in one grace period.
const SWEEPS_MAX: u32 = 16;
