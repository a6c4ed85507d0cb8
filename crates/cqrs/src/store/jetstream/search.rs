//! Finds an aggregate's commits with concurrent requests.
//!
//! The server can only return the first commit from a position on. The versions of two commits tell how many
//! events are missing between them, so each round asks at about that many positions in each gap.

use std::collections::BTreeMap;

use crate::Commit;

pub(super) struct Search {
    /// The known commits by position, each with the lowest position from which it is the first.
    known: BTreeMap<u64, (u64, Commit)>,
    limit: usize,
    end: u64,
}

impl Search {
    pub(super) fn new(first: Commit, last: Option<Commit>, limit: usize) -> Self {
        let last = last.filter(|last| last.position() > first.position());
        let end = last.as_ref().unwrap_or(&first).position();
        let known =
            [first].into_iter().chain(last).map(|commit| (commit.position(), (commit.position(), commit)));
        Self { known: known.collect(), limit, end }
    }

    /// Up to `max` positions to ask at. There are none once the first `limit` commits are known.
    pub(super) fn probes(&self, max: usize) -> Vec<u64> {
        let mut probes = Vec::new();
        let mut wanted = self.limit as u64;
        for ((_, before), (clear_from, after)) in self.known.values().zip(self.known.values().skip(1)) {
            wanted = wanted.saturating_sub(1);
            let start = before.position() + 1;
            let events = after.expected_version().saturating_sub(before.version());
            let span = clear_from.saturating_sub(start);
            let missing = events.div_ceil((before.version() - before.expected_version()).max(1)).min(span);
            let count = missing.min(wanted).min((max - probes.len()) as u64);
            probes
                .extend((0..count).map(|index| {
                    start + (u128::from(index) * u128::from(span) / u128::from(missing)) as u64
                }));
            wanted -= count;
        }
        probes
    }

    /// Records the first commit from a position on.
    pub(super) fn add(&mut self, from: u64, commit: Commit) {
        let position = commit.position();
        if position <= self.end {
            self.known.entry(position).or_insert((position, commit));
        }
        // This ends the search even if the server contradicts itself.
        if let Some((_, (clear_from, _))) = self.known.range_mut(from..).next() {
            *clear_from = from.min(*clear_from);
        }
    }

    pub(super) fn finish(self) -> Vec<Commit> {
        self.known.into_values().map(|(_, commit)| commit).take(self.limit).collect()
    }
}
