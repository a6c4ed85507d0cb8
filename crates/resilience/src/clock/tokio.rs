//! A clock and timer that follow Tokio's time, also while it is paused.

use std::time::Duration;

use quorate_core::Time;
use tokio::time::{Instant, Sleep};

use super::system::{START, START_NANOS};
use super::{Clock, Timer};

/// Tokio's clock and timers. It respects `tokio::time::pause`.
///
/// Instances from [`new`](Self::new) agree with each other, and with [`SystemClock`](crate::clock::SystemClock)
/// unless Tokio's time has been paused.
#[derive(Clone, Copy, Debug)]
pub struct TokioClock {
    /// The instant at which this clock reads `says`.
    start: Instant,
    time_at_start: Time,
}

impl TokioClock {
    /// Creates a clock with the process-wide origin.
    pub fn new() -> Self {
        Self { start: Instant::from_std(*START), time_at_start: Time::from_nanos(START_NANOS) }
    }

    /// Creates a test clock that currently reads `now`. It is deterministic under paused time.
    ///
    /// Create it inside the runtime, and give copies to all users of a shared policy.
    pub fn at(now: Time) -> Self {
        Self { start: Instant::now(), time_at_start: now }
    }
}

impl Default for TokioClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for TokioClock {
    #[inline]
    fn now(&self) -> Time {
        let now = Instant::now();
        match now.checked_duration_since(self.start) {
            Some(after) => self.time_at_start + after,
            // Tokio's clock was paused before the system clock was first read.
            None => Time::ZERO + self.time_at_start.since(Time::ZERO).saturating_sub(self.start - now),
        }
    }
}

impl Timer for TokioClock {
    type Sleep = Sleep;

    /// # Panics
    ///
    /// Outside a Tokio runtime with time enabled, like `tokio::time::sleep`.
    fn sleep(&self, duration: Duration) -> Sleep {
        tokio::time::sleep(duration)
    }
}
