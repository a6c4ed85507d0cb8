//! The time before which a peer's writes, and those that it passes on, have all arrived.
//!
//! Under last-writer-wins, a tombstone must outlive all puts made before it, at any site. A site knows only
//! its neighbors, so each reports, for each distance in links, the age up to which it has all writes made
//! within that distance. Ages are measured on monotonic clocks, so a wrong wall clock has no effect.

use quorate_core::Time;

/// For each distance from a peer, the local time before which all writes made within that distance have
/// arrived.
#[derive(Clone, Debug, Default)]
pub(crate) struct Horizon([Option<Time>; HOPS_MAX]);

impl Horizon {
    pub(crate) const fn at(&self, hops: usize) -> Option<Time> {
        self.0[hops]
    }

    /// Records the ages, in milliseconds, of a complete reply to a pull sent at `asked`.
    pub(crate) fn advance(&mut self, asked: Time, ages: &[u64]) {
        for (time, age) in self.0.iter_mut().zip(ages) {
            let reached = asked.as_nanos().checked_sub(age.saturating_mul(1_000_000));
            *time = (*time).max(reached.map(Time::from_nanos));
        }
    }
}

/// The longest path between two sites that is accounted for, in links.
pub(crate) const HOPS_MAX: usize = 16;
