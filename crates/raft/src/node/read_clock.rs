//! Keeps the replicated clock current for the reads that use it.
//!
//! The time goes through the log. A reading of the leader's own clock could be ahead of the next leader's,
//! which would then revive something that a query has seen expire.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{BoxFuture, Shared};
use tokio::time::Instant;

use crate::types::error::ReadError;

pub(super) struct ReadClock {
    lag_max: Duration,
    latest: Mutex<Option<Tick>>,
}

/// An entry that advances the clock. Concurrent reads share it.
struct Tick {
    /// The entry's stamp is no older than this.
    proposed: Instant,
    applied: Applied,
}

/// Each waiting read polls the result itself, so a read that is dropped or paused holds up no other.
pub(super) type Applied = Shared<BoxFuture<'static, Result<(), ReadError>>>;

impl ReadClock {
    pub(super) fn new(lag_max: Duration) -> Self {
        Self { lag_max, latest: Mutex::new(None) }
    }

    /// Whether a read that starts now sees a recent enough time.
    pub(super) fn is_current(&self) -> bool {
        let has_succeeded = |tick: &Tick| matches!(tick.applied.peek(), Some(Ok(())));
        self.lock().as_ref().is_some_and(|tick| self.is_recent(tick) && has_succeeded(tick))
    }

    /// Joins the latest entry if it is recent and has not failed. Otherwise it calls `propose` for a new one.
    pub(super) fn join_or(&self, propose: impl FnOnce() -> Applied) -> Applied {
        let mut latest = self.lock();
        let has_failed = |tick: &Tick| matches!(tick.applied.peek(), Some(Err(_)));
        if let Some(tick) = latest.as_ref().filter(|tick| self.is_recent(tick) && !has_failed(tick)) {
            return tick.applied.clone();
        }
        let proposed = Instant::now();
        let applied = propose();
        *latest = Some(Tick { proposed, applied: applied.clone() });
        applied
    }

    fn is_recent(&self, tick: &Tick) -> bool {
        tick.proposed.elapsed() <= self.lag_max
    }

    fn lock(&self) -> MutexGuard<'_, Option<Tick>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
