use std::time::Duration;

use quorate_core::Time;
use tokio::time::Instant;

/// Converts Tokio's pausable clock to the engine's time since start.
pub(crate) struct Clock {
    start: Instant,
    last: Time,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { start: Instant::now(), last: Time::ZERO }
    }

    /// Reads the clock.
    pub(crate) fn now(&mut self) -> Time {
        self.last = self.last.max(Time::ZERO + self.start.elapsed());
        self.last
    }

    /// The last reading.
    pub(crate) fn last(&self) -> Time {
        self.last
    }

    /// The instant of a deadline; a year from now at most, since instants overflow.
    pub(crate) fn instant(&self, deadline: Time) -> Instant {
        self.start + deadline.min(self.last + FAR).since(Time::ZERO)
    }
}

const FAR: Duration = Duration::from_secs(365 * 24 * 3600);
