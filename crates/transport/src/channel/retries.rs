//! When to repeat the ping that replaces a broken connection.

use std::time::Duration;

use quorate_core::Backoff;
use tokio::time::Instant;

/// The pauses double until they reach the heartbeat interval. From then on, the heartbeats are the retries.
pub(super) struct Retries {
    backoff: Backoff,
    heartbeat_interval: Duration,
    next: Option<Instant>,
}

impl Retries {
    pub(super) fn start(heartbeat_interval: Duration) -> Self {
        let backoff = Backoff::doubling(PAUSE_MIN, heartbeat_interval);
        let mut retries = Self { backoff, heartbeat_interval, next: None };
        retries.schedule();
        retries
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Whether a retry is due. If so, it schedules the following one.
    pub(super) fn take_due(&mut self) -> bool {
        let is_due = self.next.is_some_and(|next| next <= Instant::now());
        if is_due {
            self.schedule();
        }
        is_due
    }

    fn schedule(&mut self) {
        let pause = self.backoff.next_pause();
        self.next = (pause < self.heartbeat_interval).then(|| Instant::now() + pause);
    }
}

const PAUSE_MIN: Duration = Duration::from_millis(4);
