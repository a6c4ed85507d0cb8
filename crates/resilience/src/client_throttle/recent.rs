//! The sliding window behind client-side throttling.

use std::time::Duration;

use quorate_core::Time;

use crate::clock;
use crate::sync::{AtomicU64, Ordering};

/// Counts of all calls and of the accepted ones over the recent past, in slices.
pub(super) struct Recent {
    /// Nanoseconds.
    slice: u64,
    /// The newest slice that was seen.
    latest: AtomicU64,
    asked: AtomicU64,
    accepted: AtomicU64,
    /// Cumulative counts at the start of each slice.
    starts: [(AtomicU64, AtomicU64); SLICES],
}

const SLICES: usize = 16;

impl Recent {
    pub(super) fn new(span: Duration) -> Self {
        let nanos = clock::nanos(span);
        Self {
            slice: (nanos / SLICES as u64).max(1),
            latest: AtomicU64::new(0),
            asked: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
            starts: [(); SLICES].map(|()| (AtomicU64::new(0), AtomicU64::new(0))),
        }
    }

    pub(super) fn add(&self, now: Time, accepted: bool) {
        self.advance(now);
        // Readers load in the opposite order, so an accepted call is not briefly seen as rejected.
        if accepted {
            self.accepted.fetch_add(1, Ordering::AcqRel);
        }
        self.asked.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns the requests and accepts in the window.
    pub(super) fn counts(&self, now: Time) -> (u64, u64) {
        let slice = self.advance(now);
        let (asked_before, accepted_before) = &self.starts[(slice + 1) as usize % SLICES];
        let asked = self.asked.load(Ordering::Acquire).saturating_sub(asked_before.load(Ordering::Acquire));
        let accepted = self.accepted.load(Ordering::Acquire);
        let accepted = accepted.saturating_sub(accepted_before.load(Ordering::Acquire));
        (asked, accepted.min(asked))
    }

    /// Clears the window after a clock step back larger than its span.
    #[cold]
    fn begin_anew(&self, latest: u64, slice: u64) -> u64 {
        if self.latest.compare_exchange(latest, slice, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
            self.note_starts(slice, SLICES as u64);
        }
        slice
    }

    /// Returns the current slice. The first thread to reach it records its starting counts, and those of skipped
    /// slices.
    fn advance(&self, now: Time) -> u64 {
        let latest = self.latest.load(Ordering::Acquire);
        let slice = now.as_nanos() / self.slice;
        if slice <= latest {
            return if latest - slice <= SLICES as u64 { latest } else { self.begin_anew(latest, slice) };
        }
        if self.latest.compare_exchange(latest, slice, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
            self.note_starts(slice, (slice - latest).min(SLICES as u64));
        }
        slice
    }

    /// Records the current counts as the start of the last `slices` slices.
    fn note_starts(&self, slice: u64, slices: u64) {
        let asked = self.asked.load(Ordering::Acquire);
        let accepted = self.accepted.load(Ordering::Acquire);
        for back in 0..slices {
            let (asked_start, accepted_start) = &self.starts[slice.wrapping_sub(back) as usize % SLICES];
            asked_start.store(asked, Ordering::Release);
            accepted_start.store(accepted, Ordering::Release);
        }
    }
}
