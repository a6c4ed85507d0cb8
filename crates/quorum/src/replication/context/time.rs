//! Wall-clock queries. Times of type `u32` are seconds since the Unix epoch, and zero is unknown.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use super::{ANSWER_WAIT, ClockCheck, Ctx};
use crate::types::record::Record;

impl Ctx {
    pub(crate) fn seconds(&self) -> Option<u32> {
        self.clock.seconds(self.now)
    }

    /// The deletion time to store with a write; zero unless it deletes.
    pub(crate) fn deletion_time(&self, value: Option<&Bytes>) -> u32 {
        if value.is_some() { 0 } else { self.seconds().unwrap_or(0) }
    }

    /// Tombstones from before this time may have been purged.
    pub(crate) fn purge_cutoff(&self) -> Option<u32> {
        let grace = u32::try_from(self.config.tombstones_after.as_secs()).unwrap_or(u32::MAX);
        self.seconds().map(|now| now.saturating_sub(grace))
    }

    /// The write time to store with a record. It is coarse, so that replicas usually store identical bytes.
    pub(crate) fn write_time(&self) -> u32 {
        let now = u64::from(self.seconds().unwrap_or(0));
        (now - now % self.write_time_step().as_secs()) as u32
    }

    pub(crate) fn write_time_step(&self) -> Duration {
        Duration::from_secs((self.config.tombstones_after.as_secs() / 16).clamp(1, 3600))
    }

    /// An upper bound on the age of a record, unless its write time is unknown or from a wrong clock.
    pub(crate) fn age(&self, written: u32) -> Option<Duration> {
        let now = self.seconds()?;
        let is_plausible = written > 0 && written <= now.saturating_add(60);
        is_plausible.then(|| Duration::from_secs(now.saturating_sub(written).into()))
    }

    /// Whether this replica has held a tombstone for half the grace period. Until then, it vetoes the purge.
    pub(crate) fn may_purge(&self, written: u32) -> bool {
        self.age(written).is_none_or(|age| age >= self.config.tombstones_after / 2 + self.write_time_step())
    }

    /// Whether this node timestamped a record while its clock was wrong. It must not win over those of other
    /// replicas until its time has come. From then on it hides no new write, and it may be the only copy of an
    /// acknowledged one.
    pub(crate) fn is_void(&self, record: &[u8]) -> bool {
        let Some(stamp) = Record::stamp(record) else { return false };
        stamp.store == self.store
            && self.clock.is_void(stamp.hybrid)
            && self.majority_wall().is_none_or(|wall| stamp.hybrid.time() >= wall)
    }

    /// Whether a time is so far ahead that it comes from a broken clock, according to this node and most of
    /// its peers.
    pub(crate) fn is_implausible(&self, time: Time) -> bool {
        let limit = self.clock.time(self.now).map(|wall| wall + self.config.drift_max + CLOCK_ERROR);
        let Some(limit) = limit.filter(|limit| time > *limit) else { return false };
        let clocks = self.peer_clocks.keys().filter_map(|peer| self.peer_wall(*peer));
        let ahead = clocks.filter(|wall| *wall + CLOCK_ERROR / 2 > limit).count();
        self.peer_clocks.len() - ahead >= ahead.max(1)
    }

    /// A peer's wall clock, extrapolated from its last handshake.
    pub(crate) fn peer_wall(&self, peer: NodeId) -> Option<Time> {
        self.peer_clocks.get(&peer).map(|(then, wall)| *wall + self.now.since(*then))
    }

    /// How far this node's wall clock seems to be ahead of a peer's. The delay of the last handshake adds to
    /// it.
    pub(crate) fn clock_lead(&self, peer: NodeId) -> Option<Duration> {
        Some(self.clock.time(self.now)?.since(self.peer_wall(peer)?))
    }

    /// This node's wall clock, unless most members' clocks are more than `drift_max` ahead of it, or most are
    /// that far behind. Then it is the median of the known clocks. A node that is ahead, or is comparing its
    /// clock because it seems to be, also gives way to half of them.
    pub(crate) fn majority_wall(&self) -> Option<Time> {
        let own = self.clock.time(self.now)?;
        let (lower_median, upper_median) = self.median_walls(own);
        let is_ahead = match self.clock_check {
            ClockCheck::Ahead(_) => own > lower_median,
            ClockCheck::Pending => own > lower_median + self.config.drift_max,
            ClockCheck::Agrees | ClockCheck::Unknown | ClockCheck::Behind(_) => false,
        };
        if is_ahead || own + self.config.drift_max < lower_median {
            Some(lower_median)
        } else if own > upper_median + self.config.drift_max {
            Some(upper_median)
        } else {
            Some(own)
        }
    }

    /// Whether `time` has passed by more than `drift_max` on at least half of the members' known clocks.
    ///
    /// A peer whose clock seems to be behind is greeted again and again. If it has stopped answering, its
    /// clock may have been corrected since, and does not count.
    pub(crate) fn has_passed_for_half(&self, time: Time) -> bool {
        let Some(own) = self.clock.time(self.now) else { return false };
        let is_outdated = |peer: &NodeId| {
            self.clock_lead(*peer).is_some_and(|lead| lead > self.config.drift_max)
                && self.peer_clocks.get(peer).is_some_and(|(then, _)| self.now.since(*then) > ANSWER_WAIT)
        };
        let peers = self.peers().into_iter().filter(|peer| !is_outdated(peer));
        let walls = Vec::from_iter(peers.filter_map(|peer| self.peer_wall(peer)).chain([own]));
        let passed = walls.iter().filter(|wall| **wall > time + self.config.drift_max).count();
        2 * passed >= walls.len()
    }

    /// The two middle ones of the members' known clocks, which are the same if their number is odd.
    fn median_walls(&self, own: Time) -> (Time, Time) {
        let peers = self.peers().into_iter().filter_map(|peer| self.peer_wall(peer));
        let mut walls: Vec<Time> = peers.chain([own]).collect();
        walls.sort_unstable();
        (walls[(walls.len() - 1) / 2], walls[walls.len() / 2])
    }

    /// How far this node's wall clock is behind most members' clocks, if that is more than `drift_max`.
    pub(crate) fn clock_lag(&self) -> Option<Duration> {
        let lag = self.majority_wall()?.since(self.clock.time(self.now)?);
        (!lag.is_zero()).then_some(lag)
    }

    /// When a state transfer or storage scan that has just handled `bytes` may continue.
    pub(crate) fn throttle(&self, bytes: usize) -> Time {
        self.now + Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.config.fill_bytes_per_second)
    }
}

/// How far beyond the configured skew a clock must be ahead to count as broken.
const CLOCK_ERROR: Duration = Duration::from_secs(60);
