//! Follows the status of a [`Store`], and stops it.

use quorate_core::NodeId;
use quorate_driver::handle::Unhealthy;
use quorate_storage::error::StopReason;

use super::Store;
use super::search::stop_reason;
use crate::node::Status;
use crate::node::fitness::{CLOCK_AHEAD, CLOCK_BEHIND, NEEDS_OPERATOR};
use crate::types::io::Input;
use crate::types::progress::Progress;
use crate::types::view::View;

/// # Status and shutdown
impl Store {
    /// Waits until the node's [`health`](crate::Handle::health) check passes. A new node waits without a
    /// limit for its state transfer, and for members that are down. A node whose only fault is a wrong clock
    /// is ready, because that affects only last-writer-wins keys.
    ///
    /// ```
    /// use std::{error::Error, time::Duration};
    /// use quorate_quorum::Store;
    ///
    /// async fn wait_for_a_minute(store: &Store) -> Result<(), Box<dyn Error>> {
    ///     tokio::time::timeout(Duration::from_secs(60), store.ready()).await??;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// Says what to do if the node has stopped, is no member and is not adding itself, or is rejected by its
    /// cluster. A removed node first hands over its records. The call also fails if an empty node has found no
    /// cluster within [`Seed::timeout`](crate::Seed::timeout); that node keeps searching.
    pub async fn ready(&self) -> Result<(), Unhealthy> {
        let running = self.found_in_time().await?;
        let is_final = |unfit: &Option<&str>| unfit.is_none_or(|reason| NEEDS_OPERATOR.contains(&reason));
        match self.0.unfit.clone().wait_for(is_final).await.map(|unfit| *unfit) {
            Ok(None | Some(CLOCK_AHEAD | CLOCK_BEHIND)) => running.driver.health(),
            Ok(Some(reason)) => Err(self.unhealthy(reason)),
            Err(_) => Err(Unhealthy::stopped("the node has stopped")),
        }
    }

    /// Returns the node's status. Its counts can be 100 ms old. Takes a lock.
    pub fn status(&self) -> Status {
        self.0.observer.status()
    }

    /// Stops the node and waits up to 10 s for its storage to be released. Operations in flight fail with
    /// [`StoreError::Stopped`](super::StoreError::Stopped).
    ///
    /// For a planned restart, use [`shutdown_when_safe`](crate::handle::Replicated::shutdown_when_safe),
    /// which first waits until the cluster can spare the node.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the node stops even if the future is dropped.
    pub async fn shutdown(&self) -> StopReason {
        match self.end_search().await {
            Ok(running) => StopReason::of(running.driver.shutdown().await),
            Err(stop) => stop_reason(stop),
        }
    }

    /// Waits until the node stops and returns the reason.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    #[doc(alias = "stopped")]
    pub async fn ended(&self) -> StopReason {
        match self.after_search().await {
            Ok(running) => StopReason::of(running.driver.stopped().await),
            Err(stop) => stop_reason(stop),
        }
    }

    /// Returns a copy of the current membership view. Takes a lock. It has no members while an empty node
    /// searches for its cluster.
    pub fn view(&self) -> View {
        self.0.view.borrow().clone()
    }

    /// Returns the progress of hinted handoff, repair and state transfer. It can be 100 ms old. Takes a lock.
    #[doc(alias("hint status", "repair status", "metrics"))]
    pub fn progress(&self) -> Progress {
        self.0.progress.borrow().clone()
    }

    /// Waits until the node has caught up by state transfer or bootstrap. A restarted node first hears from
    /// its peers, which may show that its storage is out of date.
    ///
    /// There is no timeout: it waits forever if the node is not a member and nothing adds it, or if the
    /// cluster was not bootstrapped with a seed or [`Start::Found`](crate::config::Start::Found).
    /// [`ready`](Self::ready) fails if the node is no member.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// Returns the reason if the node stops first.
    #[doc(alias = "state transfer")]
    pub async fn filled(&self) -> Result<Status, StopReason> {
        let is_running = self.0.is_ready.clone().wait_for(|is_ready| *is_ready).await.is_ok();
        if is_running { self.wait_for(|status| status.is_full).await } else { Err(self.ended().await) }
    }

    /// Marks a node as suspected or alive. Operations that need suspected nodes fail immediately.
    /// [`Builder::liveness`](super::Builder::liveness) does this automatically.
    pub fn suspect(&self, node: NodeId, suspected: bool) {
        self.submit(Input::Suspicion { node, suspected });
    }

    /// Returns recent replica response times, updated every 100 ms, for estimating stale reads.
    ///
    /// ```
    #[doc = include_str!("doctest_setup.txt")]
    /// // Three replicas, reads and writes at ONE, 10 ms after the write.
    /// let stale = store.answer_times().staleness(3, 1, 1, std::time::Duration::from_millis(10));
    /// assert_eq!(stale, None, "a new node has too few samples");
    /// # Ok(()) }
    /// ```
    pub fn answer_times(&self) -> crate::types::staleness::AnswerTimes {
        self.0.times.borrow().clone()
    }

    pub(super) async fn wait_for(
        &self,
        is_reached: impl FnMut(&Status) -> bool,
    ) -> Result<Status, StopReason> {
        let mut status = self.0.observer.receiver().clone();
        // Drops the guard before the next await, so that the future is `Send`.
        let found = status.wait_for(is_reached).await.ok().map(|status| status.clone());
        match found {
            Some(status) => Ok(status),
            None => Err(self.ended().await),
        }
    }
}
