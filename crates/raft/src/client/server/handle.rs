//! The handle contract of a [`Server`].

use std::time::Duration;

use quorate_driver::Handle;
use quorate_driver::handle::{Events, Replicated, Stop, Unhealthy, UnsafeToStop, Watch};

use super::Server;
use crate::engine::{Event, Status};

/// The handle of the server's [`Node`](crate::Node), so `shutdown` stops the node. To end only the service,
/// drop the server and keep the node.
impl Handle for Server {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.node.status()
    }

    fn watch(&self) -> Watch<Status> {
        Handle::watch(&*self.node)
    }

    fn events(&self) -> Events<Event> {
        Handle::events(&*self.node)
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.node.health()
    }

    async fn shutdown(&self) -> Stop {
        Handle::shutdown(&*self.node).await
    }

    async fn stopped(&self) -> Stop {
        Handle::stopped(&*self.node).await
    }
}

impl Replicated for Server {
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.node.reserve_stop(time).await
    }
}
