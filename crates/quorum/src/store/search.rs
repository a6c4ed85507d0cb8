//! What a [`Store`] does while its node searches for its cluster.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use quorate_core::Outcome;
use quorate_driver::handle::{Stop, Unhealthy};
use quorate_storage::StorageError;
use quorate_storage::error::StopReason;
use tokio::time::{Instant, timeout};

use super::{Running, Store, StoreError};

impl Store {
    /// Whether the node has found or formed its cluster. It is only for `quorate::Cluster`.
    #[doc(hidden)]
    pub fn has_found_cluster(&self) -> bool {
        self.running().is_some()
    }

    /// Waits until the node has found or formed its cluster. It is only for `quorate::Cluster`.
    ///
    /// # Errors
    ///
    /// Returns the reason if the node stops first.
    #[doc(hidden)]
    pub async fn found_cluster(&self) -> Result<(), Stop> {
        self.after_search().await.map(drop)
    }

    pub(super) fn running(&self) -> Option<&Running> {
        self.0.running.get()
    }

    /// Waits for the end of the search, and returns the node or the reason why it has not started.
    pub(super) async fn after_search(&self) -> Result<&Running, Stop> {
        if let Some(running) = self.running() {
            return Ok(running);
        }
        let stop = self.0.search.as_ref().expect("a node searches until it runs").stopped().await;
        self.running().ok_or(stop)
    }

    /// Like [`after_search`](Self::after_search), but it fails once the search has lasted for the seed's timeout.
    pub(super) async fn found_in_time(&self) -> Result<&Running, Unhealthy> {
        let mut overdue = self.0.overdue.clone();
        let found = pin!(self.after_search());
        let late = pin!(async { overdue.wait_for(Option::is_some).await.ok()?.clone() });
        let found = match select(found, late).await {
            Either::Left((found, _)) => found,
            Either::Right((Some(obstacle), _)) => return Err(Unhealthy::new(obstacle)),
            // The search has ended in time.
            Either::Right((None, found)) => found.await,
        };
        found.map_err(Unhealthy::stopped)
    }

    /// Ends the search, and returns the node if it has started nevertheless.
    pub(super) async fn end_search(&self) -> Result<&Running, Stop> {
        if let Some(search) = &self.0.search {
            search.shutdown().await;
        }
        self.after_search().await
    }

    /// Waits for the search within an operation's timeout. Returns the node, and the time that remains.
    pub(super) async fn running_within(&self, within: Duration) -> Result<(&Running, Duration), StoreError> {
        if let Some(running) = self.running() {
            return Ok((running, within));
        }
        let within = within.min(self.0.operation_max);
        let began = Instant::now();
        // The box keeps the future of an operation small.
        match Box::pin(timeout(within, self.after_search())).await {
            Ok(Ok(running)) => Ok((running, within.saturating_sub(began.elapsed()))),
            Ok(Err(_)) => Err(StoreError::NotRunning),
            Err(_) => Err(StoreError::NoCluster),
        }
    }

    /// The node, or the health of its search.
    pub(super) fn running_or_why_not(&self) -> Result<&Running, Unhealthy> {
        if let Some(running) = self.running() {
            return Ok(running);
        }
        let stopped = self.0.search.as_ref().and_then(|search| search.health().err());
        // A search that succeeds stops too, after it has stored the node.
        self.running().ok_or_else(|| stopped.unwrap_or_else(|| Unhealthy::new(SEARCHING)))
    }
}

/// Why a node has stopped before it ran.
pub(super) fn stop_reason(stop: Stop) -> StopReason {
    StopReason::of(stop.map(|error| {
        let reason = error.to_string();
        Arc::new(StorageError::Failed { doing: "starting", reason, outcome: Outcome::NotDone })
    }))
}

pub(super) const SEARCHING: &str = "the node has not found or formed its cluster yet";
