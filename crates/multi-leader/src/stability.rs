//! Finds the changes that no earlier write can still conflict with, from the peers'
//! [horizons](super::horizon).

use std::time::Duration;

use quorate_core::Time;

use super::context::Ctx;
use super::horizon::HOPS_MAX;
use super::pull::Puller;

/// The stable prefix of this site's changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stability {
    stable: u64,
    /// The change that becomes stable next, and a time by which it had been made.
    next: Option<(u64, Time)>,
}

impl Stability {
    /// Returns the last change whose tombstone can no longer win a conflict.
    pub(crate) fn last_stable(&mut self, cx: &Ctx, puller: &Puller) -> u64 {
        if cx.config.links.is_empty() || cx.config.policy().keeps_siblings() {
            return u64::MAX;
        }
        let arrived = puller.arrived(HOPS_MAX - 1);
        // A put made up to `drift_max` later can have an earlier timestamp.
        if let Some((change, _)) = self.next.take_if(|(_, at)| arrived > Some(*at + cx.config.drift_max)) {
            self.stable = change;
        }
        self.next.get_or_insert((cx.counts.changes, cx.now));
        self.stable
    }
}

/// Returns this site's ages, from distance zero up to the first that is unknown.
pub(crate) fn ages(now: Time, puller: &Puller) -> Vec<u64> {
    let age = |time| (now.since(time) + Duration::from_nanos(999_999)).as_millis() as u64;
    [0].into_iter().chain((0..HOPS_MAX - 1).map_while(|hops| puller.arrived(hops).map(age))).collect()
}
