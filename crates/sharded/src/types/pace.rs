//! The size of the pages in which a state is copied.

use std::time::Duration;

use tokio::time::Instant;

/// Grows the pages while that costs little time. On a slow link, a full page would time out, and delay the
/// heartbeats.
pub(crate) struct Pace {
    pub(crate) bytes: usize,
    bytes_max: usize,
    call_timeout: Duration,
    /// The time of the fastest page, which is mostly round trips.
    fastest: Duration,
    start: Instant,
}

impl Pace {
    pub(crate) fn new(bytes_max: usize, call_timeout: Duration) -> Self {
        let bytes = bytes_max.min(SMALL_PAGE_BYTES);
        Self { bytes, bytes_max, call_timeout, fastest: Duration::MAX, start: Instant::now() }
    }

    /// Notes that a page has arrived.
    pub(crate) fn advance(&mut self) {
        let took = std::mem::replace(&mut self.start, Instant::now()).elapsed();
        self.fastest = self.fastest.min(took);
        let is_fast = took < (self.fastest + self.call_timeout / 8).min(self.call_timeout / 2);
        self.bytes =
            if is_fast { self.bytes * 2 } else { SMALL_PAGE_BYTES.max(self.bytes / 2) }.min(self.bytes_max);
    }
}

const SMALL_PAGE_BYTES: usize = 16 << 10;
