//! Keeps the replicated clock current for the reads that use it.
//!
//! The time goes through the log. A reading of the leader's own clock could be ahead of the next leader's, which would then
//! revive something that a query has seen expire.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::AnyNode;
use crate::engine::Proposal;
use crate::types::error::{ProposeError, ReadError};
use crate::types::session_id::SessionId;

pub(super) struct ReadClock {
    lag_max: Duration,
    /// When this node proposed the latest entry that has advanced the clock. That entry's stamp is no older.
    advanced: Mutex<Option<Instant>>,
}

impl ReadClock {
    pub(super) fn new(lag_max: Duration) -> Self {
        Self { lag_max, advanced: Mutex::new(None) }
    }

    /// Whether a read that starts now sees a recent enough time.
    pub(super) fn is_current(&self) -> bool {
        self.lock().is_some_and(|advanced| advanced.elapsed() <= self.lag_max)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.advanced.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AnyNode {
    /// Returns once this node has applied an entry with the leader's current time.
    pub(super) async fn advance_clock(&self) -> Result<(), ReadError> {
        let proposed = Instant::now();
        // Closing a session that does not exist changes only the clocks, and each release of format 2 can apply it.
        match self.propose_without_command(Proposal::CloseSession(SessionId::from(0))).await {
            // Format 1 has no stamps.
            Ok(()) | Err(ProposeError::Unsupported(_)) => {}
            Err(ProposeError::Overloaded(_)) => return Err(ReadError::Overloaded),
            Err(ProposeError::Quarantined) => return Err(ReadError::Quarantined),
            Err(ProposeError::NotRunning | ProposeError::Stopped) => return Err(ReadError::Stopped),
            Err(_) => return Err(ReadError::TimedOut),
        }
        let mut advanced = self.read_clock.lock();
        *advanced = advanced.max(Some(proposed));
        Ok(())
    }
}
