//! The handle contract of a [`Coordinator`].

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_driver::Handle;
use quorate_driver::handle::{Events, Replicated, Stop, Unhealthy, UnsafeToStop, Watch};

use super::Coordinator;
use crate::engine::{Event, Status};

/// The status and the events are those of the [Raft node](Coordinator::node). Use
/// [`observe`](Coordinator::observe) to follow a lock.
impl Handle for Coordinator {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.node().status()
    }

    fn watch(&self) -> Watch<Status> {
        Handle::watch(self.node())
    }

    fn events(&self) -> Events<Event> {
        Handle::events(self.node())
    }

    /// Succeeds while the node is healthy.
    fn health(&self) -> Result<(), Unhealthy> {
        match self.node().health() {
            Err(why) if why.is_stopped() => Err(why),
            _ if self.0.is_stopping.load(Ordering::Relaxed) => {
                Err(Unhealthy::stopped("the node is stopping"))
            }
            health => health,
        }
    }

    async fn shutdown(&self) -> Stop {
        if !self.0.is_stopping.swap(true, Ordering::Relaxed) {
            // The wait for released leases must outlive this future.
            let coordinator = self.clone();
            tokio::spawn(async move { Coordinator::shutdown(&coordinator).await });
        }
        // Unlike the trait's form, this waits for the storage even if the transport has shut down.
        self.node().stopped().await;
        self.stopped().await
    }

    async fn stopped(&self) -> Stop {
        Handle::stopped(self.node()).await
    }
}

impl Replicated for Coordinator {
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.node().reserve_stop(time).await
    }
}
