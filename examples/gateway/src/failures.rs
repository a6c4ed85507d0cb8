//! Which requests an open circuit breaker rejects.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use http::StatusCode;

use crate::exchange::Failed;

/// The paths of an upstream's latest failed requests. One faulty URL can open the breaker, but must not cut off others.
#[derive(Default)]
pub(crate) struct RecentFailures(Mutex<VecDeque<(String, Evidence)>>);

/// What a failure says about other paths.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// A 500 comes from the handler of one path.
    None,
    /// If a second path fails too, all under their common directory may.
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
        let weak = failures.iter().filter(|(_, evidence)| *evidence == Evidence::Weak).map(|(path, _)| path);
        let is_below = |one: &str, other: &str| {
            let common = one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
            let slash = one.as_bytes()[..common].iter().rposition(|byte| *byte == b'/');
            one != other && path.starts_with(&one[..slash.map_or(0, |at| at + 1)])
        };
        failures.iter().any(|(failed, evidence)| failed == path || *evidence == Evidence::Strong)
            || weak.clone().zip(weak.skip(1)).any(|(one, other)| is_below(one, other))
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(String, Evidence)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Fewer than it takes to open the default breaker, so that an earlier outage is forgotten by then.
const KEPT: usize = 8;
