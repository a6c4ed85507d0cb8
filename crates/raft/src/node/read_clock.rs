//! Keeps the replicated clock current for the reads that use it.
//!
//! The time goes through the log. A reading of the leader's own clock could be ahead of the next leader's,
//! which would then revive something that a query has seen expire.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, Shared};
use tokio::time::Instant;

use super::AnyNode;
use crate::engine::Proposal;
use crate::types::error::{ProposeError, ReadError};
use crate::types::session_id::SessionId;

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
type Applied = Shared<BoxFuture<'static, Result<(), ReadError>>>;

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
    fn join_or(&self, propose: impl FnOnce() -> Applied) -> Applied {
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

impl AnyNode {
    /// Returns once this node has applied an entry with the leader's current time.
    pub(super) async fn advance_clock(&self) -> Result<(), ReadError> {
        self.read_clock.join_or(|| self.propose_tick()).await
    }

    fn propose_tick(&self) -> Applied {
        // Closing a session that does not exist changes only the clocks.
        let pending = self.enqueue(Proposal::CloseSession(SessionId::from(0)).into(), None);
        let applied = async move {
            match super::proposals::answer(pending).await {
                Ok(_) => Ok(()),
                Err(ProposeError::Overloaded(_)) => Err(ReadError::Overloaded),
                Err(ProposeError::Quarantined) => Err(ReadError::Quarantined),
                Err(ProposeError::Disputed) => Err(ReadError::Disputed),
                Err(ProposeError::NotRunning | ProposeError::Stopped) => Err(ReadError::Stopped),
                Err(_) => Err(ReadError::TimedOut),
            }
        };
        applied.boxed().shared()
    }
}
