//! How far a node's stop has come. The signal listener, the node's task, the routes and the application share
//! it.

use std::time::Duration;

use quorate_driver::handle::Unhealthy;
use quorate_driver::simulation::in_order;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Config;

#[derive(Clone)]
pub(super) struct Lifecycle {
    state: watch::Sender<State>,
    delay: Duration,
    timeout: Duration,
}

#[derive(Clone, Copy, Default)]
struct State {
    request: Option<Request>,
    /// Whether the application has ended and the locks are released, so that the node no longer needs its
    /// peers.
    is_drained: bool,
    /// Whether the node is shutting its services down, or has done so.
    is_closing: bool,
}

#[derive(Clone, Copy)]
struct Request {
    /// When the first request came.
    at: Instant,
    urgency: Urgency,
}

/// What a stop waits for. A later request can only raise it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// It waits for `stop_delay`, for the application, and until the peers can do without the node.
    Planned,
    /// It waits only for the application.
    Urgent,
    /// It waits for nothing.
    Forced,
}

impl Lifecycle {
    pub(super) fn new(config: &Config) -> Self {
        Self { state: watch::Sender::default(), delay: config.stop_delay, timeout: config.stop_timeout }
    }

    pub(super) fn request_stop(&self, urgency: Urgency) {
        self.state.send_modify(|state| {
            let request = state.request.get_or_insert(Request { at: Instant::now(), urgency });
            request.urgency = request.urgency.max(urgency);
        });
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.state.borrow().request.is_some()
    }

    /// A node that is stopping is not ready. It is still live, so that no supervisor cuts its drain short.
    pub(super) fn health(&self) -> Result<(), Unhealthy> {
        if self.is_stopping() { Err(Unhealthy::new("the node is stopping")) } else { Ok(()) }
    }

    pub(super) fn set_drained(&self) {
        self.state.send_modify(|state| state.is_drained = true);
    }

    pub(super) fn is_drained(&self) -> bool {
        self.state.borrow().is_drained
    }

    /// Records that the node shuts down now, and tells the application to drain.
    pub(super) fn set_closing(&self) {
        self.state.send_modify(|state| state.is_closing = true);
        self.request_stop(Urgency::Urgent);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.state.borrow().is_closing
    }

    /// Waits until the node shuts its services down.
    pub(super) async fn closing(&self) {
        let mut state = self.state.subscribe();
        in_order(state.wait_for(|state| state.is_closing)).await.expect("`self` has a sender");
    }

    /// Waits for a stop of at least this urgency, and returns when the stop began.
    pub(super) async fn requested(&self, urgency: Urgency) -> Instant {
        let mut state = self.state.subscribe();
        loop {
            let request = state.borrow_and_update().request;
            if let Some(request) = request.filter(|request| request.urgency >= urgency) {
                return request.at;
            }
            in_order(state.changed()).await.expect("`self` has a sender");
        }
    }

    /// Waits until the application should begin to drain.
    pub(super) async fn draining(&self) {
        let began = self.requested(Urgency::Planned).await;
        if !self.delay.is_zero() {
            let _ = timeout_at(began + self.delay, self.requested(Urgency::Urgent)).await;
        }
    }

    /// Waits for a stop, and returns when its time is up.
    pub(super) async fn deadline(&self) -> Instant {
        self.requested(Urgency::Planned).await + self.delay + self.timeout
    }

    /// Waits until the stop no longer waits for the application, and returns the reason.
    pub(super) async fn overdue(&self) -> String {
        let deadline = self.deadline().await;
        tokio::select! {
            biased;
            _ = self.requested(Urgency::Forced) => "a second signal came before it had ended".to_owned(),
            () = sleep_until(deadline) => format!(
                "it had not ended within `stop_timeout` ({:?}); end it on `Cluster::stopping`, or raise that setting",
                self.timeout
            ),
        }
    }
}

/// Tells the application when the node's task ends, even by a panic.
pub(super) struct StopOnDrop(pub(super) Lifecycle);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.set_closing();
    }
}
