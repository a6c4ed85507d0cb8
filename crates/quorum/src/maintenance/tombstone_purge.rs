//! Purges a tombstone after the grace period, once all replicas confirm that they hold it.
//!
//! After [`tombstones_after`](crate::Config::tombstones_after), the key's first replica reads all copies. If
//! they are identical, each replica purges its own unless it has changed. Hints and messages that held the
//! old value have expired by then.
//!
//! A replica also vetoes the purge until it has held the tombstone for half the grace period. Any copy of a
//! storage that is younger than that therefore holds no value whose tombstone is gone.

use std::time::Duration;

use quorate_core::Time;
use quorate_storage::Key;

use crate::maintenance::schedule::Schedule;
use crate::replication::context::Ctx;
use crate::replication::coordinator::{Background, Coordinator};

/// The tombstones whose first replica is this node.
#[derive(Clone, Debug)]
pub(crate) struct TombstonePurge {
    pub(crate) schedule: Schedule,
    /// A tombstone of unknown age counts as written at this time.
    since: Time,
}

impl TombstonePurge {
    pub(crate) fn new(cx: &Ctx) -> Self {
        Self { schedule: Schedule::default(), since: cx.now }
    }

    /// Schedules a purge for when the tombstone has outlived the grace period.
    pub(crate) fn add(&mut self, cx: &Ctx, key: &Key, age: Duration) {
        if is_first_replica(cx, key) {
            self.insert(cx, key, cx.now + cx.config.tombstones_after.saturating_sub(age));
        }
    }

    /// Takes a tombstone from the sweep, with the times of its deletion and of its local write.
    pub(crate) fn swept(&mut self, cx: &Ctx, key: &Key, deleted: u32, written: u32) {
        if self.schedule.contains(key) || !is_first_replica(cx, key) {
            return;
        }
        let held = cx.age(written).map(|age| age.saturating_sub(cx.write_time_step()));
        let age = cx.age(deleted).max(held).unwrap_or_else(|| cx.now.since(self.since));
        match cx.config.tombstones_after.saturating_sub(age) {
            Duration::ZERO => _ = self.schedule.insert(key, OVERDUE, usize::MAX),
            left => self.leave_to_sweep(cx, cx.now + left),
        }
    }

    /// Whether purges from the sweep's last page have yet to start.
    pub(crate) fn is_busy(&self) -> bool {
        self.schedule.first().is_some_and(|(time, _)| *time == OVERDUE)
    }

    /// Starts the purges that are due.
    pub(crate) fn wake(&mut self, cx: &mut Ctx, coordinator: &mut Coordinator) {
        while let Some((time, key)) = self.schedule.next(cx.now) {
            // During a membership change, some replicas are still catching up.
            let may_purge = cx.view.next.is_none() && cx.standing.is_caught_up;
            if may_purge && !coordinator.run_background(cx, key.clone(), Background::Purge) {
                return self.schedule.pause(cx.now);
            }
            let retry = cx.now + cx.config.tombstones_after / 2;
            if time == OVERDUE {
                // The key may have changed since its page was read, so nothing would cancel a retry.
                self.schedule.remove(&key);
                self.leave_to_sweep(cx, retry);
            } else {
                // A successful purge cancels this retry.
                self.insert(cx, &key, retry);
            }
        }
    }

    fn insert(&mut self, cx: &Ctx, key: &Key, time: Time) {
        if !self.schedule.insert(key, time, cx.cap(TOMBSTONES_MAX)) {
            self.leave_to_sweep(cx, time);
        }
    }

    fn leave_to_sweep(&mut self, cx: &Ctx, due: Time) {
        self.schedule.sweep_by(due.max(cx.now + cx.config.tombstones_after / SWEEPS_MAX));
    }
}

pub(crate) fn is_first_replica(cx: &Ctx, key: &Key) -> bool {
    cx.owners(key).current.first().is_some_and(|first| first.node == cx.config.node)
}

/// The time of the purges that the sweep has found.
const OVERDUE: Time = Time::ZERO;
const TOMBSTONES_MAX: usize = 1 << 20;
/// The most sweeps that tombstones cause in one grace period.
const SWEEPS_MAX: u32 = 16;
