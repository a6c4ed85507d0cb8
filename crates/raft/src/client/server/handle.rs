//! The handle contract of a [`Server`].

use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_driver::Handle;
use quorate_driver::handle::{Events, Replicated, Stop, Unhealthy, UnsafeToStop, Watch};

use super::Server;
use crate::engine::{Event, Status};

/// The handle of the server's [`Node`](crate::Node), so `shutdown` stops the node. To end only the service, drop the
/// server and keep the node.
impl Handle for Server {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.node.status()
    }

    fn watch(&self) -> Watch<Status> {
        self.node.watch()
    }

    fn events(&self) -> Events<Event> {
        self.node.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.node.health()
    }

    async fn shutdown(&self) -> Stop {
        self.node.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.node.stopped().await
    }
}

/// A node's [`Handle`], without the type of its state machine.
pub(super) trait AnyNode: Send + Sync {
    fn status(&self) -> Status;
    fn watch(&self) -> Watch<Status>;
    fn events(&self) -> Events<Event>;
    fn health(&self) -> Result<(), Unhealthy>;
    fn shutdown(&self) -> BoxFuture<'_, Stop>;
    fn stopped(&self) -> BoxFuture<'_, Stop>;
    fn reserve_stop(&self, time: Duration) -> BoxFuture<'_, Result<(), UnsafeToStop>>;
}

impl<H: Replicated<Status = Status, Event = Event>> AnyNode for H {
    fn status(&self) -> Status {
        Handle::status(self)
    }

    fn watch(&self) -> Watch<Status> {
        Handle::watch(self)
    }

    fn events(&self) -> Events<Event> {
        Handle::events(self)
    }

    fn health(&self) -> Result<(), Unhealthy> {
        Handle::health(self)
    }

    fn shutdown(&self) -> BoxFuture<'_, Stop> {
        Box::pin(Handle::shutdown(self))
    }

    fn stopped(&self) -> BoxFuture<'_, Stop> {
        Box::pin(Handle::stopped(self))
    }

    fn reserve_stop(&self, time: Duration) -> BoxFuture<'_, Result<(), UnsafeToStop>> {
        Box::pin(Replicated::reserve_stop(self, time))
    }
}

impl Replicated for Server {
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.node.reserve_stop(time).await
    }
}
