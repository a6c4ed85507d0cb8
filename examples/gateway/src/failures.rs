//! Which requests an open circuit breaker rejects.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::StatusCode;
use quorate_resilience::Time;

use crate::exchange::Failed;

/// The paths of an upstream's latest failed requests. One faulty URL can open the breaker, but must not cut off others.
#[derive(Default)]
pub(crate) struct RecentFailures {
    paths: Mutex<VecDeque<(String, Evidence)>>,
    /// Until this time in nanoseconds, a success shows that the service works.
    works_until: AtomicU64,
}

/// What a failure says about other paths.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// A 500 or a crash comes from the handler of one path.
    None,
    /// If several similar paths fail and nothing succeeds, others may fail too.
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

    pub(crate) fn record_success(&self, now: Time) {
        self.works_until.store((now + WORKS_FOR).as_nanos(), Relaxed);
    }

    /// Whether a request for `path` is likely to fail as well.
    pub(crate) fn covers(&self, path: &str, now: Time) -> bool {
        let failures = self.lock();
        let weak =
            failures.iter().filter(|(_, evidence)| *evidence == Evidence::Weak).map(|(path, _)| &**path);
        failures.front().is_some_and(|(_, evidence)| *evidence == Evidence::Strong)
            || failures.iter().any(|(failed, _)| failed == path)
            || now.as_nanos() >= self.works_until.load(Relaxed) && resembles(path, &weak.collect())
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(String, Evidence)>> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether `path` fits the pattern of the `failed` paths. Failures of `/users/N/export` say nothing about `/users/1/profile`.
fn resembles(path: &str, failed: &BTreeSet<&str>) -> bool {
    let depth = |path: &str| path.matches('/').count();
    let top_directories = BTreeSet::from_iter(failed.iter().filter_map(|other| other.split('/').nth(1)));
    let siblings = failed.iter().filter(|other| other.split('/').nth(1) == path.split('/').nth(1));
    let peers = Vec::from_iter(siblings.clone().filter(|other| depth(other) == depth(path)));
    let fits = |(at, segment)| {
        let values = BTreeSet::from_iter(peers.iter().filter_map(|other| other.split('/').nth(at)));
        values.len() >= VARIED || values.contains(segment)
    };
    top_directories.len() >= KEPT
        || BTreeSet::from_iter(siblings.map(|other| depth(other))).len() >= VARIED
        || peers.len() >= VARIED && path.split('/').enumerate().all(fits)
}

/// So many different values stand for any value.
const VARIED: usize = 3;
const WORKS_FOR: Duration = Duration::from_secs(10);
/// Fewer than it takes to open the default breaker, so that an earlier outage is forgotten by then.
const KEPT: usize = 8;
