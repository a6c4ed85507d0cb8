//! The sliding window behind client-side throttling.

use std::time::Duration;

use quorate_core::Time;

use crate::clock;
use crate::sync::{AtomicU64, Ordering};

/// Counts of all calls and of the accepted ones over the recent past, in slices.
pub(super) struct Recent {
    slice_nanos: u64,
    /// The newest slice that was seen.
    latest: AtomicU64,
    requests: AtomicU64,
    accepted: AtomicU64,
    /// Cumulative counts at the start of each slice.
    starts: [SliceStart; SLICES],
}

struct SliceStart {
    requests: AtomicU64,
    accepted: AtomicU64,
}

const SLICES: usize = 16;

impl Recent {
    pub(super) fn new(span: Duration) -> Self {
        let nanos = clock::nanos(span);
        Self {
            slice_nanos: (nanos / SLICES as u64).max(1),
            latest: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
            starts: [(); SLICES]
                .map(|()| SliceStart { requests: AtomicU64::new(0), accepted: AtomicU64::new(0) }),
        }
    }

    pub(super) fn add(&self, now: Time, accepted: bool) {
        self.advance(now);
        // Readers load in the opposite order, so an accepted call is not briefly seen as rejected.
        if accepted {
            self.accepted.fetch_add(1, Ordering::AcqRel);
        }
        self.requests.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns the requests and accepts in the window.
    pub(super) fn counts(&self, now: Time) -> (u64, u64) {
        let slice = self.advance(now);
        // In the ring, the oldest slice follows the current one.
        let oldest = &self.starts[(slice + 1) as usize % SLICES];
        let requests =
            self.requests.load(Ordering::Acquire).saturating_sub(oldest.requests.load(Ordering::Acquire));
        let accepted = self.accepted.load(Ordering::Acquire);
        let accepted = accepted.saturating_sub(oldest.accepted.load(Ordering::Acquire));
        (requests, accepted.min(requests))
    }

    /// Clears the window after a clock step back larger than its span.
    #[cold]
    fn reset(&self, latest: u64, slice: u64) -> u64 {
        if self.latest.compare_exchange(latest, slice, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
            self.record_starts(slice, SLICES as u64);
        }
        slice
    }

    /// Returns the current slice. The first thread to reach it records its starting counts, and those of
    /// skipped slices.
    fn advance(&self, now: Time) -> u64 {
        let latest = self.latest.load(Ordering::Acquire);
        let slice = now.as_nanos() / self.slice_nanos;
        if slice <= latest {
            return if latest - slice <= SLICES as u64 { latest } else { self.reset(latest, slice) };
        }
        if self.latest.compare_exchange(latest, slice, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
            self.record_starts(slice, (slice - latest).min(SLICES as u64));
        }
        slice
    }

    /// Records the current counts as the start of the last `slices` slices.
    fn record_starts(&self, slice: u64, slices: u64) {
        let requests = self.requests.load(Ordering::Acquire);
        let accepted = self.accepted.load(Ordering::Acquire);
        for back in 0..slices {
            let start = &self.starts[slice.wrapping_sub(back) as usize % SLICES];
            start.requests.store(requests, Ordering::Release);
            start.accepted.store(accepted, Ordering::Release);
        }
    }
}
