//! Streams and consumers that may have just been created.
//!
//! A cluster confirms a creation before all of its servers have applied it. Until they have, one of them can
//! answer that the stream or consumer does not exist.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// For each `STREAM` or `STREAM.CONSUMER`, until when an answer that it is missing is not believed.
#[derive(Debug, Default)]
pub(super) struct Recent(Mutex<BTreeMap<String, Instant>>);

impl Recent {
    pub(super) fn insert(&self, target: &str, life: Duration) {
        let mut targets = self.lock();
        let now = Instant::now();
        targets.retain(|_, until| *until > now);
        targets.insert(target.to_owned(), now + life);
    }

    /// Forgets a consumer, or a stream with its consumers.
    pub(super) fn remove(&self, target: &str) {
        self.lock().retain(|known, _| known != target && known.split('.').next() != Some(target));
    }

    pub(super) fn contains(&self, target: &str) -> bool {
        self.lock().get(target).is_some_and(|until| *until > Instant::now())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
