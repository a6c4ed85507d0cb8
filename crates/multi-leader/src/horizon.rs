//! Finds the changes that no earlier write can still conflict with.
//!
//! Under last-writer-wins, a tombstone must outlive all puts made before it, at any site. A site knows only its
//! neighbors, so each reports, for each distance in links, the age up to which it has all writes made within that
//! distance. Ages are measured on monotonic clocks, so a wrong wall clock has no effect.

use std::time::Duration;

use quorate_core::Time;

use super::conflicts::Conflicts;
use super::node::Node;

/// For each distance from a peer, the local time before which all writes made within that distance have arrived.
#[derive(Clone, Debug, Default)]
pub(crate) struct Horizon([Option<Time>; HOPS_MAX]);

/// The stable prefix of this site's changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stability {
    stable: u64,
    /// The change that becomes stable next, and a time by which it had been made.
    next: Option<(u64, Time)>,
}

impl Horizon {
    /// Records the ages, in milliseconds, of a complete reply to a pull sent at `asked`.
    pub(crate) fn advance(&mut self, asked: Time, ages: &[u64]) {
        for (time, age) in self.0.iter_mut().zip(ages) {
            let reached = asked.as_nanos().checked_sub(age.saturating_mul(1_000_000));
            *time = (*time).max(reached.map(Time::from_nanos));
        }
    }
}

impl Node {
    /// Returns this site's ages, from distance zero up to the first that is unknown.
    pub(crate) fn ages(&self) -> Vec<u64> {
        let age = |time| (self.now.since(time) + Duration::from_nanos(999_999)).as_millis() as u64;
        [0].into_iter().chain((0..HOPS_MAX - 1).map_while(|hops| self.arrived(hops).map(age))).collect()
    }

    /// Returns the last change whose tombstone can no longer win a conflict.
    pub(crate) fn stable(&mut self) -> u64 {
        if self.upstreams.is_empty() || !matches!(self.config.conflicts, Conflicts::LastWriter) {
            return u64::MAX;
        }
        let arrived = self.arrived(HOPS_MAX - 1);
        let Stability { stable, next } = &mut self.stability;
        // A put made up to `drift_max` later can have an earlier timestamp.
        if let Some((change, _)) = next.take_if(|(_, at)| arrived >= Some(*at + self.config.drift_max)) {
            *stable = change;
        }
        next.get_or_insert((self.counts.changes, self.now));
        *stable
    }

    /// Returns the time before which all writes made within `hops` links of any peer have arrived.
    fn arrived(&self, hops: usize) -> Option<Time> {
        self.upstreams.values().map(|link| link.horizon.0[hops]).min().flatten()
    }
}

/// The longest path between two sites that is accounted for, in links.
pub(crate) const HOPS_MAX: usize = 16;
