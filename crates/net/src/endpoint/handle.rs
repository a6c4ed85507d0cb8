//! The handle contract.

use std::sync::Arc;
use std::time::Duration;

use quorate_driver::Handle;
use quorate_driver::handle::{Events, Stop, Unhealthy, Watch};
use quorate_transport::PeerEvent;
use tokio::sync::watch;

use super::Endpoint;
use crate::status::{EndpointStatus, Reporter};

/// The endpoint is healthy unless its listener keeps failing, or a peer refuses it because a newer process
/// has its node ID. Unreachable peers do not affect its health.
///
/// Unlike the inherent [`shutdown`](Endpoint::shutdown), this one keeps its time limit if the future is
/// dropped.
impl Handle for Endpoint {
    type Status = EndpointStatus;
    type Event = PeerEvent;

    fn status(&self) -> EndpointStatus {
        self.shared.reporter.observer.status()
    }

    fn watch(&self) -> Watch<EndpointStatus> {
        self.shared.reporter.observer.watch()
    }

    fn events(&self) -> Events<PeerEvent> {
        self.shared.reporter.observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        let reporter = &self.shared.reporter;
        match &*reporter.stop.borrow() {
            Some(reason) => return Err(Unhealthy::stopped(reason)),
            None if *self.closing.borrow() => return Err(Unhealthy::stopped("the endpoint is draining")),
            None => {}
        }
        reporter.observer.receiver().borrow().health()
    }

    async fn shutdown(&self) -> Stop {
        let drain = self.start_drain(self.shared.config.shutdown_max);
        let guard = DrainGuard(self.shared.reporter.clone());
        let task = self.runtime.spawn(async move {
            let _guard = guard;
            drain.await;
        });
        // The stop may have been reported before the handlers were released.
        let _ = task.await;
        self.stopped().await
    }

    async fn stopped(&self) -> Stop {
        let mut stop = self.shared.reporter.stop.subscribe();
        let reason = stop.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or(Stop::Runtime)
    }
}

/// Reports the stop if the runtime drops a drain before it has finished.
struct DrainGuard(Arc<Reporter>);

impl Drop for DrainGuard {
    fn drop(&mut self) {
        self.0.stopped(Stop::Runtime);
    }
}

/// Reports the stop after a cancelled [`Endpoint::drain`], without aborting the work in flight.
pub(super) struct CancelGuard<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) by: Duration,
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        let Self { endpoint: Endpoint { shared, alive, runtime, .. }, by } = *self;
        let is_cancelled = shared.reporter.stop.borrow().is_none();
        if is_cancelled {
            let guard = DrainGuard(shared.reporter.clone());
            let mut alive = alive.subscribe();
            runtime.spawn(async move {
                let _ = tokio::time::timeout(by, alive.wait_for(|alive| *alive == 0)).await;
                guard.0.stopped(Stop::Shutdown);
            });
        }
    }
}

/// Reports a listener that ends before the endpoint closes.
pub(super) struct ListenerGuard {
    pub(super) reporter: Arc<Reporter>,
    pub(super) closing: watch::Receiver<bool>,
}

impl Drop for ListenerGuard {
    fn drop(&mut self) {
        if *self.closing.borrow() {
            return;
        }
        match std::thread::panicking() {
            // Outgoing connections still work.
            true => self.reporter.set_listener_error(Some("the listener panicked".into())),
            false => self.reporter.stopped(Stop::Runtime),
        }
    }
}
