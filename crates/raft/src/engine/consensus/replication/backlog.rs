//! The size of a leader's entries that are not yet both committed and durable on its own disk.

use std::collections::VecDeque;

use crate::types::entry::Index;

#[derive(Clone, Debug, Default)]
pub(super) struct Backlog {
    runs: VecDeque<Run>,
    bytes: usize,
}

/// Consecutive entries.
#[derive(Clone, Copy, Debug)]
struct Run {
    last: Index,
    bytes: usize,
}

impl Backlog {
    /// Adds entries up to `last`, unless they would exceed `max`. An empty backlog accepts any size, or an
    /// entry above the limit could never be appended.
    pub(super) fn reserve(&mut self, last: Index, bytes: usize, max: usize) -> bool {
        if self.bytes > 0 && self.bytes + bytes > max {
            return false;
        }
        self.bytes += bytes;
        match self.runs.back_mut() {
            Some(run) if run.bytes + bytes <= RUN_BYTES => *run = Run { last, bytes: run.bytes + bytes },
            _ => self.runs.push_back(Run { last, bytes }),
        }
        true
    }

    pub(super) fn release(&mut self, through: Index) {
        while let Some(&Run { bytes, .. }) = self.runs.front().filter(|run| run.last <= through) {
            self.runs.pop_front();
            self.bytes -= bytes;
        }
    }
}

/// Small neighbouring entries share a run of up to this size.
const RUN_BYTES: usize = 16 << 10;
