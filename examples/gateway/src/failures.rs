//! Which requests an open circuit breaker rejects.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::exchange::Failed;

/// An upstream's latest failed requests, newest first. One faulty URL can open the breaker, but must not cut
/// off others.
#[derive(Default)]
pub(crate) struct RecentFailures(Mutex<VecDeque<FailedRequest>>);

struct FailedRequest {
    path: String,
    reached_no_backend: bool,
}

impl RecentFailures {
    pub(crate) fn record(&self, path: &str, failed: &Failed) {
        let reached_no_backend = matches!(failed, Failed::Unsent(_) | Failed::NoBackend(_));
        let mut failures = self.lock();
        failures.truncate(KEPT - 1);
        failures.push_front(FailedRequest { path: path.to_owned(), reached_no_backend });
    }

    /// Whether a request for `path` has failed lately, or the latest failure would have met any path.
    pub(crate) fn covers(&self, path: &str) -> bool {
        let failures = self.lock();
        failures.front().is_some_and(|latest| latest.reached_no_backend)
            || failures.iter().any(|failed| failed.path == path)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<FailedRequest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Fewer than it takes to open the default breaker, so that an earlier outage is forgotten by then.
const KEPT: usize = 8;
