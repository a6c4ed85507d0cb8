use std::fmt;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future;
use tokio::sync::{oneshot, watch};

use crate::handle::{Events, Stop, Unhealthy, Watch, running};
use crate::simulation::in_order;
use crate::{Error, Host, Inbox, StopReason};

/// The handle of a running event loop, from [`Builder::start`](crate::Builder::start).
///
/// Dropping it starts a [`shutdown`](Self::shutdown). Share it in an `Arc`.
#[doc(alias("event loop", "actor"))]
#[must_use = "dropping a driver shuts it down"]
pub struct Driver<H: Host> {
    pub(crate) inbox: Inbox<H>,
    pub(crate) stopped: watch::Receiver<Option<StopReason<H::Error>>>,
}

impl<H: Host> Driver<H> {
    /// Queues a request for [`Host::request`] without waiting. It takes one short lock.
    ///
    /// # Errors
    ///
    /// [`Error::Full`] or [`Error::NotRunning`]. The request is dropped.
    pub fn send(&self, request: H::Request) -> Result<(), Error> {
        self.inbox.request(request)
    }

    /// Builds a request around a reply channel, queues it and waits for the reply.
    ///
    /// The driver sets no timeout. Give the core a deadline, or use `tokio::time::timeout`.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the request stays queued if the future is dropped. The host can see that the channel is
    /// closed.
    ///
    /// # Errors
    ///
    /// As for [`send`](Self::send), and [`Error::Stopped`] if the reply channel is dropped.
    pub async fn call<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> H::Request) -> Result<T, Error> {
        let (sender, reply) = oneshot::channel();
        self.send(request(sender))?;
        reply.await.map_err(|_| Error::Stopped)
    }

    /// The driver's inbox.
    pub fn inbox(&self) -> &Inbox<H> {
        &self.inbox
    }

    /// Refuses further requests, has the host [shut down](Host::shutdown), and waits as
    /// [`stopped`](Self::stopped) does. Requests that are already queued reach the host first.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the shutdown continues if the future is dropped.
    pub async fn shutdown(&self) -> StopReason<H::Error> {
        self.inbox.shutdown();
        self.stopped().await
    }

    /// Waits until the driver has stopped, and returns the reason.
    ///
    /// The host is closed and the storage dropped by then, unless that took longer than
    /// [`stop_timeout`](crate::Builder::stop_timeout) or the runtime shut down.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn stopped(&self) -> StopReason<H::Error> {
        let mut stopped = self.stopped.clone();
        let reason = in_order(stopped.wait_for(Option::is_some)).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or(StopReason::Runtime)
    }

    /// Yields `status` and then each change, until its sender is dropped or the transport shuts down.
    pub fn watch<S: Clone + Send + Sync + 'static>(&self, status: watch::Receiver<S>) -> Watch<S> {
        Watch::from(status).until(self.inbox.clone().transport_closed())
    }

    /// Makes `events` end when the transport shuts down.
    pub fn events<E: 'static>(&self, events: Events<E>) -> Events<E> {
        events.until(self.inbox.clone().transport_closed())
    }

    /// Checks that the driver accepts requests, and that the transport of an attached `Network` is open.
    ///
    /// # Errors
    ///
    /// It has stopped or is stopping, or its transport has shut down. The driver keeps running in the last
    /// case.
    pub fn health(&self) -> Result<(), Unhealthy>
    where
        H::Error: fmt::Display,
    {
        let reason = self.stopped.borrow().clone();
        // A host may shut down because of its transport. Any other reason says more.
        if matches!(reason, None | Some(StopReason::Shutdown)) && self.inbox.is_transport_closed() {
            return Err(Unhealthy::stopped(Stop::TransportClosed));
        }
        // `StopReason<E>` is `Display` only if `E` is an `Error`.
        let reason = reason.map(|reason| reason.map(Unhealthy::stopped));
        running(reason.as_ref(), !self.inbox.is_running())
    }
}

impl<H: Host<Error: std::error::Error + Send + Sync + 'static>> Driver<H> {
    /// [`shutdown`](Self::shutdown), as [`Handle::shutdown`](crate::Handle::shutdown) reports it.
    pub async fn handle_shutdown(&self) -> Stop {
        self.shutdown().await;
        self.handle_stopped().await
    }

    /// [`stopped`](Self::stopped), as [`Handle::stopped`](crate::Handle::stopped) reports it: it also returns
    /// when the transport of an attached `Network` shuts down.
    pub async fn handle_stopped(&self) -> Stop {
        future::select(pin!(self.stopped()), pin!(self.inbox.clone().transport_closed())).await;
        if self.inbox.is_transport_closed() {
            return Stop::TransportClosed;
        }
        self.stopped().await.map(|error| Arc::new(error) as _)
    }
}

impl<H: Host> Drop for Driver<H> {
    fn drop(&mut self) {
        self.inbox.shutdown();
    }
}

impl<H: Host> fmt::Debug for Driver<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver").field("inbox", &self.inbox).finish_non_exhaustive()
    }
}
