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

use crate::key::Key;
use crate::leaderless::node::Node;
use crate::leaderless::operation::Errand;
use crate::leaderless::survey::Noted;
use crate::manner::Manner;

/// The tombstones of which this node is the first owner.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tombstones {
    keys: BTreeMap<Key, Time>,
    due: BTreeSet<(Time, Key)>,
    /// Not before: as many are being removed as may be at a time.
    pause: Time,
    /// There were more than can be remembered: another survey finds them.
    has_forgotten: bool,
}

impl Tombstones {
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn wake(&self) -> Option<Time> {
        self.due.first().map(|(time, _)| (*time).max(self.pause))
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    fn remove(&mut self, key: &Key) {
        if let Some(time) = self.keys.remove(key) {
            self.due.remove(&(time, key.clone()));
        }
    }

    fn insert(&mut self, key: Key, time: Time) {
        self.remove(&key);
        if self.keys.len() >= TOMBSTONES_MAX {
            self.has_forgotten = true;
            return;
        }
        self.keys.insert(key.clone(), time);
        self.due.insert((time, key));
    }
}

impl Node {
    /// `deleted` is when, in seconds by the wall clock of whoever did it; zero if that is not known. It counts only for what
    /// was there before: what is deleted now is as old as this node knows it to be.
    pub(crate) fn note_tombstone(&mut self, key: &Key, deleted: Option<u32>, noted: Noted) {
        let Some(deleted) = deleted else { return self.tombstones.remove(key) };
        let owners = self.view.owners(&*self.config.strategy, key);
        if owners.current.first().is_some_and(|first| first.node == self.config.node) {
            let age = match self.clock.seconds(self.now) {
                Some(now) if noted == Noted::Found && deleted > 0 => now.saturating_sub(deleted).into(),
                _ => 0,
            };
            let left = self.config.tombstones_after.saturating_sub(Duration::from_secs(age));
            let key = Key { keyspace: key.keyspace, bytes: Bytes::copy_from_slice(&key.bytes) };
            self.tombstones.insert(key, self.now + left);
        }
    }

    /// The write time to store with a record. It is coarse, so that replicas usually store identical bytes.
    pub(crate) fn write_time(&self) -> u32 {
        let now = u64::from(self.clock.seconds(self.now).unwrap_or(0));
        (now - now % self.write_time_step().as_secs()) as u32
    }

    fn write_time_step(&self) -> Duration {
        Duration::from_secs((self.config.tombstones_after.as_secs() / 16).clamp(1, 3600))
    }

    /// An upper bound on the age of a record, unless its write time is unknown or from a wrong clock.
    pub(crate) fn age(&self, written: u32) -> Option<Duration> {
        let now = self.clock.seconds(self.now)?;
        let is_plausible = written > 0 && written <= now.saturating_add(60);
        is_plausible.then(|| Duration::from_secs(now.saturating_sub(written).into()))
    }

    pub(crate) fn may_purge(&self, written: u32) -> bool {
        self.age(written).is_none_or(|age| age >= self.config.tombstones_after / 2 + self.write_time_step())
    }

    pub(crate) fn wake_tombstones(&mut self) {
        while self.tombstones.wake().is_some_and(|wake| wake <= self.now) {
            let Some((_, key)) = self.tombstones.due.first().cloned() else { return };
            // During a change there are owners that are being filled.
            if self.view.next.is_none() && self.standing.is_full {
                let is_consensus = self.manner_of(key.keyspace) == Some(Manner::Consensus);
                let errand = if is_consensus { Errand::Settle } else { Errand::Purge };
                if !self.run_errand(key.clone(), errand) {
                    self.tombstones.pause = self.now + PAUSE;
                    return;
                }
            }
            // Unless it is removed, it is looked at again after a while.
            self.tombstones.insert(key, self.now + self.config.tombstones_after / 2);
        }
        if std::mem::take(&mut self.tombstones.has_forgotten) {
            self.start_survey();
        }
    }
}

/// How long to wait if as many errands are under way as may be.
const PAUSE: Duration = Duration::from_millis(50);
/// How many tombstones are remembered.
const TOMBSTONES_MAX: usize = 1 << 20;
