//! A cluster that was restored or recovered from the client's. It may replace that one, or be a copy beside
//! it.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

pub(super) struct Successor {
    pub(super) addresses: BTreeSet<String>,
    first_met: Instant,
    last_met: Instant,
}

impl Successor {
    pub(super) fn met(earlier: Option<Self>, address: Option<String>) -> Self {
        let (mut addresses, first_met) = match earlier.filter(|it| it.last_met.elapsed() < MEMORY) {
            Some(earlier) => (earlier.addresses, earlier.first_met),
            None => (BTreeSet::new(), Instant::now()),
        };
        addresses.extend(address);
        Self { addresses, first_met, last_met: Instant::now() }
    }

    /// Whether the client is still to try the other servers first.
    pub(super) fn is_new(&self) -> bool {
        self.first_met.elapsed() < SEARCH_MIN
    }

    /// Whether the client has looked for its own cluster for long enough.
    pub(super) fn may_replace(&self) -> bool {
        !self.is_new() && self.last_met.elapsed() < MEMORY
    }
}

const SEARCH_MIN: Duration = Duration::from_secs(3);
/// A client that has been idle for this long has not been looking.
const MEMORY: Duration = Duration::from_secs(30);
