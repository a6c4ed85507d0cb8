//! The operating system's monotonic clock, and the origin that the other clocks share with it.
#![expect(clippy::disallowed_methods, reason = "this is the one place where the system's clock is read")]

use std::sync::LazyLock;
use std::time::Instant;

use quorate_core::Time;

use super::Clock;

/// The operating system's monotonic clock (`CLOCK_MONOTONIC` on Linux).
///
/// On Linux it stops during suspend, which extends open periods and deadlines. Its origin is ten years before
/// the process's first reading, so windows do not underflow.
///
/// On `wasm32-unknown-unknown`, reading it panics; implement [`Clock`] with the host's time instead.
///
/// It is not a [`Timer`](crate::clock::Timer). For async pipelines use `TokioClock` (feature `tokio`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SystemClock;

/// The instant at which the process's clocks read [`START_NANOS`].
pub(super) static START: LazyLock<Instant> = LazyLock::new(Instant::now);
/// Ten years in nanoseconds, so that a CPU counter that resets after suspend does not underflow.
pub(super) const START_NANOS: u64 = 3_650 * 24 * 3_600 * 1_000_000_000;

impl Clock for SystemClock {
    #[inline]
    fn now(&self) -> Time {
        let start = *START;
        Time::from_nanos(START_NANOS) + Instant::now().saturating_duration_since(start)
    }
}
