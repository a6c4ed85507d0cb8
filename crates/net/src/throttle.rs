//! A rate limit for warnings.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Rate-limits a warning that peers can trigger.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    /// Whether to warn: not again within ten seconds.
    pub(crate) fn is_due(&self) -> bool {
        let now = Instant::now();
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| now.duration_since(last) >= AGAIN);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

const AGAIN: Duration = Duration::from_secs(10);
