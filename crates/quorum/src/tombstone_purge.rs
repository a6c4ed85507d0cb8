//! Purges a tombstone after the grace period, once all replicas confirm that they hold it.
//!
//! After [`tombstones_after`](crate::Config::tombstones_after), the key's first replica reads all copies. If they are
//! identical, each replica purges its own unless it has changed. Hints and messages that held the old value have
//! expired by then.
//!
//! A replica also vetoes the purge until it has held the tombstone for half the grace period. Any copy of a storage
//! that is younger than that therefore holds no value whose tombstone is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::Key;

use super::context::Ctx;
use super::coordinator::{Background, Coordinator};
use crate::keyspace::Manner;

/// The tombstones whose first replica is this node.
#[derive(Clone, Debug, Default)]
pub(super) struct TombstonePurge {
    keys: BTreeMap<Key, Time>,
    due: BTreeSet<(Time, Key)>,
    paused_until: Time,
    /// Some tombstones did not fit, so another storage scan must find them.
    has_overflowed: bool,
}

impl TombstonePurge {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(time, _)| (*time).max(self.paused_until))
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Schedules a purge for when the tombstone has outlived the grace period.
    pub(super) fn schedule(&mut self, cx: &Ctx, key: &Key, age: Duration) {
        if cx.owners(key).current.first().is_some_and(|first| first.node == cx.config.node) {
            let key = Key { keyspace: key.keyspace, bytes: Bytes::copy_from_slice(&key.bytes) };
            self.insert(key, cx.now + cx.config.tombstones_after.saturating_sub(age));
        }
    }

    pub(super) fn cancel(&mut self, key: &Key) {
        if let Some(time) = self.keys.remove(key) {
            self.due.remove(&(time, key.clone()));
        }
    }

    /// Starts the purges that are due. Returns whether the storage must be scanned again.
    pub(super) fn wake(&mut self, cx: &mut Ctx, coordinator: &mut Coordinator) -> bool {
        while self.deadline().is_some_and(|deadline| deadline <= cx.now) {
            let Some((_, key)) = self.due.first().cloned() else { break };
            // During a membership change, some replicas are still catching up.
            if cx.view.next.is_none() && cx.standing.is_full {
                let is_consensus = cx.manner_of(key.keyspace) == Some(Manner::Consensus);
                let task = if is_consensus { Background::Settle } else { Background::Purge };
                if !coordinator.run_background(cx, key.clone(), task) {
                    self.paused_until = cx.now + PAUSE;
                    return false;
                }
            }
            // A successful purge cancels this retry.
            self.insert(key, cx.now + cx.config.tombstones_after / 2);
        }
        std::mem::take(&mut self.has_overflowed)
    }

    fn insert(&mut self, key: Key, time: Time) {
        self.cancel(&key);
        if self.keys.len() >= TOMBSTONES_MAX {
            self.has_overflowed = true;
            return;
        }
        self.keys.insert(key.clone(), time);
        self.due.insert((time, key));
    }
}

/// The wait when the coordinator has no room for another background operation.
const PAUSE: Duration = Duration::from_millis(50);
const TOMBSTONES_MAX: usize = 1 << 20;
