//! Which requests an open circuit breaker rejects.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use http::StatusCode;

use crate::exchange::Failed;

/// The paths of an upstream's latest failed requests. One faulty URL can open the breaker, but must not cut off others.
#[derive(Default)]
pub(crate) struct RecentFailures(Mutex<VecDeque<(String, Evidence)>>);

/// What a failure says about other paths.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// A 500 or a crash comes from the handler of one path.
    None,
    /// If several entries of a directory fail, all under it may.
    Weak,
    /// No backend could be reached.
    Strong,
}

impl RecentFailures {
    pub(crate) fn record(&self, path: &str, failed: &Failed) {
        let evidence = match failed {
            Failed::Status(response) if response.status() == StatusCode::INTERNAL_SERVER_ERROR => {
                Evidence::None
            }
            Failed::Broken(_) | Failed::Stale(_) => Evidence::None,
            Failed::Unsent(_) | Failed::NoBackend(_) => Evidence::Strong,
            _ => Evidence::Weak,
        };
        let mut failures = self.lock();
        failures.truncate(KEPT - 1);
        failures.push_front((path.to_owned(), evidence));
    }

    /// Whether a request for `path` is likely to fail as well.
    pub(crate) fn covers(&self, path: &str) -> bool {
        let failures = self.lock();
        let has_failing_entries = |directory: &str| {
            let weak = failures.iter().filter(|(_, evidence)| *evidence == Evidence::Weak);
            let entries = weak.filter_map(|(failed, _)| failed.strip_prefix(directory)?.split('/').next());
            BTreeSet::from_iter(entries).len() >= 3
        };
        failures.iter().any(|(failed, evidence)| failed == path || *evidence == Evidence::Strong)
            || path.match_indices('/').any(|(at, _)| has_failing_entries(&path[..=at]))
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(String, Evidence)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Fewer than it takes to open the default breaker, so that an earlier outage is forgotten by then.
const KEPT: usize = 8;
