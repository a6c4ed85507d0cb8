//! Limits how much of this node's proposals is on its way through the log.
//!
//! The log is a queue that no command can overtake, so an urgent command waits for all that is in it. The
//! window keeps that wait short under any load: a node has at most as much in the log as it has applied of
//! its own proposals in the last *interval*: an eighth of `proposal_timeout`, or `election_timeout_min` if
//! that is longer. By Little's law, a command then takes about one interval, on fast and on slow machines.
//! The other proposals wait on their node, where an urgent one passes them.
//!
//! The window costs no throughput while a commit takes less than an interval, because it then grows with each
//! applied command. It is at least 1 MiB, for a start. It is at most `inflight_bytes_max`, in case the
//! machine suddenly slows down.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::Time;

use crate::engine::consensus::State;
use crate::types::entry::Index;

#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    /// The cost of the proposals that have entered, and are neither applied nor failed.
    used: usize,
    /// The part of that which the state machine is applying.
    applying: VecDeque<Batch>,
    interval_start: Time,
    /// The cost that was applied in the interval that began then, and in the one before.
    applied: usize,
    applied_before: usize,
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    last: Index,
    cost: usize,
}

impl Window {
    /// Any size fits while the window is not full.
    #[inline]
    pub(super) fn has_room(&self, state: &State) -> bool {
        self.used < WINDOW_BYTES_MIN
            || self.used < self.recently_applied(state).min(state.config.inflight_bytes_max)
    }

    /// Counts a command of this many bytes, and returns its cost.
    #[inline]
    pub(super) fn enter(&mut self, bytes: usize) -> usize {
        let cost = bytes + COMMAND_OVERHEAD_BYTES;
        self.used += cost;
        cost
    }

    pub(super) fn leave(&mut self, cost: usize) {
        debug_assert!(cost <= self.used, "a proposal leaves the window once");
        self.used -= cost;
    }

    /// The state machine was given a batch that ends at `last`, with proposals of this cost.
    pub(super) fn dispatched(&mut self, last: Index, cost: usize) {
        if cost > 0 {
            self.applying.push_back(Batch { last, cost });
        }
    }

    /// Frees the room of the proposals up to this applied index.
    #[inline]
    pub(super) fn release(&mut self, state: &State, applied: Index) {
        while let Some(&Batch { last, cost }) = self.applying.front() {
            if last > applied {
                break;
            }
            self.applying.pop_front();
            self.leave(cost);
            if state.now.since(self.interval_start) >= interval(state) {
                self.applied_before = self.recently_applied(state);
                self.applied = 0;
                self.interval_start = state.now;
            }
            self.applied = self.applied.saturating_add(cost);
        }
    }

    #[cfg(feature = "driver")]
    pub(super) fn free_buffers(&mut self) {
        self.applying.shrink_to_fit();
    }

    /// The cost that was applied in the last whole interval, or in the current one if that is more.
    fn recently_applied(&self, state: &State) -> usize {
        let age = state.now.since(self.interval_start);
        if age < interval(state) {
            self.applied.max(self.applied_before)
        } else if age < 2 * interval(state) {
            self.applied
        } else {
            0
        }
    }
}

/// A commit without load must take less, or the window would never grow. The election timeout suits the
/// network's round trip, while a short `proposal_timeout` may only express the caller's impatience.
fn interval(state: &State) -> Duration {
    (state.config.proposal_timeout / 8).max(state.config.election_timeout_min)
}

const WINDOW_BYTES_MIN: usize = 1 << 20;
/// Even an empty command takes time, so each counts for this much more than its size.
const COMMAND_OVERHEAD_BYTES: usize = 512;
