//! The deadlines of the calls on one connection.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use tokio::time::Instant;

/// All deadlines of a connection, behind one timer.
///
/// Most calls end long before their deadlines, so beyond a horizon only the earliest deadline is tracked.
/// When it is reached, the horizon advances by [`AHEAD`] and the calls in progress are scanned.
///
/// Deadlines up to the horizon are kept in order. Entries of finished calls are swept once they outnumber the
/// live ones, and only after as many insertions as the last sweep left. So insertion takes amortised constant
/// time for any peer behaviour, and memory is bounded by about twice the calls in progress.
#[derive(Default)]
pub(crate) struct Deadlines {
    entries: BinaryHeap<Reverse<(Instant, u32)>>,
    /// How many entries the last sweep left.
    left: usize,
    horizon: Option<Instant>,
    /// No deadline beyond the horizon is before this.
    beyond: Option<Instant>,
}

impl Deadlines {
    /// Adds the deadline of call `id`. `is_live` checks earlier entries; an ID alone is not enough, because
    /// IDs are reused.
    pub(crate) fn add(&mut self, at: Instant, id: u32, live: usize, is_live: impl Fn(Instant, u32) -> bool) {
        if self.horizon.is_none_or(|horizon| at > horizon) {
            return self.note_beyond(at);
        }
        if self.entries.len() > 2 * live.max(self.left) + SWEEP_FROM {
            self.entries.retain(|Reverse((at, id))| is_live(*at, *id));
            self.left = self.entries.len();
        }
        self.entries.push(Reverse((at, id)));
    }

    /// The next time to check. It may belong to a finished call, but is never later than the first live
    /// deadline.
    pub(crate) fn earliest(&self) -> Option<Instant> {
        self.entries.peek().map(|Reverse((at, _))| *at).or(self.beyond)
    }

    /// Advances the horizon if it is due. Call this before taking expired deadlines. `live` yields all live
    /// deadlines.
    pub(crate) fn look_ahead(&mut self, now: Instant, live: impl Iterator<Item = (Instant, u32)>) {
        if self.beyond.take_if(|beyond| *beyond <= now).is_none() {
            return;
        }
        let horizon = *self.horizon.insert(now + AHEAD);
        self.entries.clear();
        for (at, id) in live {
            if at > horizon { self.note_beyond(at) } else { self.entries.push(Reverse((at, id))) }
        }
        self.left = self.entries.len();
    }

    fn note_beyond(&mut self, at: Instant) {
        // Written only when it changes, so that callers on all cores share its cache line.
        if self.beyond.is_none_or(|beyond| at < beyond) {
            self.beyond = Some(at);
        }
    }

    /// Removes one deadline that has passed by `now`.
    pub(crate) fn take_passed(&mut self, now: Instant) -> Option<(Instant, u32)> {
        debug_assert!(self.beyond.is_none_or(|beyond| beyond > now), "the horizon is moved first");
        if self.earliest()? > now {
            return None;
        }
        self.entries.pop().map(|Reverse(passed)| passed)
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }
}

/// The minimum interval between scans of the calls in progress.
const AHEAD: Duration = Duration::from_millis(100);
/// Below this many entries, sweeping isn't worth it.
const SWEEP_FROM: usize = 64;

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_deadline_expires_on_time(steps in prop::collection::vec((0..30u64, 1..400u64, 0..8u32), 0..400)) {
            let mut deadlines = Deadlines::default();
            let mut live = BTreeMap::new();
            let mut now = Instant::now();
            for (id, (pause_ms, within_ms, ended)) in (8..).zip(steps) {
                let at = now + Duration::from_millis(within_ms);
                live.insert(id, at);
                deadlines.add(at, id, live.len(), |at, id| live.get(&id) == Some(&at));
                live.remove(&(id - ended));
                now += Duration::from_millis(pause_ms);
                deadlines.look_ahead(now, live.iter().map(|(id, at)| (*at, *id)));
                while let Some((at, id)) = deadlines.take_passed(now) {
                    prop_assert!(at <= now);
                    live.remove(&id);
                }
                let earliest = deadlines.earliest();
                prop_assert!(earliest.is_none_or(|earliest| earliest > now), "the timer would spin");
                prop_assert!(live.values().all(|at| earliest.is_some_and(|earliest| earliest <= *at)));
            }
        }
    }

    #[test]
    fn near_deadlines_of_ended_calls_do_not_pile_up() {
        let now = Instant::now();
        let mut deadlines = Deadlines { horizon: Some(now + AHEAD), ..Deadlines::default() };
        (0..10_000).for_each(|id| deadlines.add(now, id, 1, |_, _| false));
        assert!((1..=2 * SWEEP_FROM).contains(&deadlines.len()), "{} entries", deadlines.len());
    }

    #[test]
    fn sweeping_costs_a_constant_amortised_time() {
        let mut deadlines = Deadlines::default();
        let swept = Cell::new(0);
        let now = Instant::now();
        deadlines.horizon = Some(now + Duration::from_secs(10));
        for step in 0..10_000 {
            // Every entry passes the liveness check, although the reported live count is small.
            deadlines.add(now + Duration::from_millis(step), 5, 1, |_, _| {
                swept.set(swept.get() + 1);
                true
            });
        }
        assert!(swept.get() <= 20_000, "{} entries were looked at", swept.get());
    }
}
