//! Ends a node's work before a planned stop, so that no call has an unknown outcome.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::Store;
use super::host::Request;
use super::remote::PROBE_LIFE;

/// # A planned stop
impl Store {
    /// Prepares a planned stop: the node takes no further operations, and finishes the work that it has
    /// accepted.
    ///
    /// Remote clients go to another node by themselves. The node's own handles fail with
    /// [`NotRunning`](super::StoreError::NotRunning). The call returns when the accepted operations have
    /// ended, the node has applied the updates that other coordinators have given it, and no client can still
    /// be sending to it. Under load that takes about 3 s.
    ///
    /// The node keeps serving as a replica. Call [`shutdown`](Self::shutdown) next.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the node takes no further operations even if the future is dropped.
    #[doc(alias = "graceful shutdown")]
    pub async fn drain(&self) {
        let forgotten_at = self.0.gate.close();
        let Some(running) = self.running() else { return };
        let has_clients = forgotten_at.is_some_and(|at| at + TRANSIT_MAX > Instant::now());
        // It fails only if the queue is full or the node has stopped.
        while let Err(quorate_driver::Error::Full { .. }) = running.driver.call(Request::Drain).await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        if let (Some(forgotten_at), true) = (forgotten_at, has_clients) {
            // The last responses, and the requests that were sent until then, are still in transit.
            sleep_until(forgotten_at.max(Instant::now()) + TRANSIT_MAX).await;
        }
    }
}

/// Admits operations until the node drains.
#[derive(Default)]
pub(crate) struct Gate {
    is_closed: AtomicBool,
    /// When the node last answered a client's probe.
    probed_at: Mutex<Option<Instant>>,
}

impl Gate {
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Returns whether the node may answer a probe, which lets the client send to it for [`PROBE_LIFE`].
    pub(super) fn admit_probe(&self) -> bool {
        let mut probed_at = self.lock();
        if self.is_closed() {
            return false;
        }
        *probed_at = Some(Instant::now());
        true
    }

    /// Returns when the last client stops sending to this node.
    fn close(&self) -> Option<Instant> {
        let probed_at = self.lock();
        self.is_closed.store(true, Ordering::Relaxed);
        probed_at.map(|at| at + PROBE_LIFE)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.probed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The longest round trip to a client for which a drain allows.
const TRANSIT_MAX: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
