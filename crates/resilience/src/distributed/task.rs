//! Carries the limiters' requests and responses over the transport.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_core::NodeId;
use quorate_driver::handle::ShutdownSignal;
use quorate_transport::error::RegisterError;
use quorate_transport::{
    Body, Handler, Incoming, Lane, Message, NodeIdentity, Registration, Status, StatusCode, Transport,
};
use tokio::sync::{mpsc, oneshot};

use super::PROTOCOL;
use super::limiter::Limiter;
use super::registry::Registry;
use super::wire::{Request, Response};

/// A limiter that has requests for an owner.
pub(super) struct Call {
    pub(super) limiter: Arc<Limiter>,
    pub(super) owner: NodeId,
}

pub(super) struct Worker {
    link: Link,
    calls: mpsc::UnboundedReceiver<Call>,
    handler_dropped: oneshot::Receiver<()>,
    _registration: Registration,
}

#[derive(Debug, thiserror::Error)]
#[error("the transport has shut down")]
pub(super) struct TransportClosed;

impl Worker {
    pub(super) fn register(
        transport: Arc<dyn Transport>,
        registry: Arc<Registry>,
        calls: mpsc::UnboundedReceiver<Call>,
    ) -> Result<Self, RegisterError> {
        let (alive, handler_dropped) = oneshot::channel();
        let responder = Responder { registry: Arc::clone(&registry), _alive: alive };
        let registration = transport.register(PROTOCOL, Arc::new(responder))?;
        Ok(Self { link: Link { transport, registry }, calls, handler_dropped, _registration: registration })
    }

    pub(super) async fn run(mut self, shutdown: ShutdownSignal) -> Result<(), TransportClosed> {
        let mut in_flight = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                () = shutdown.requested() => return Ok(()),
                // A transport drops a handler that is still registered only when it shuts down.
                _ = &mut self.handler_dropped => return Err(TransportClosed),
                Some(()) = in_flight.next() => {}
                Some(call) = self.calls.recv() => in_flight.push(self.link.send_requests(call)),
            }
        }
    }
}

/// Sends requests. Dropping it stops the limiters, however the task ends.
struct Link {
    transport: Arc<dyn Transport>,
    registry: Arc<Registry>,
}

impl Link {
    /// Sends a limiter's requests to one owner, one at a time, until it has no more.
    async fn send_requests(&self, Call { limiter, owner }: Call) {
        loop {
            let Some(request) = limiter.lock().next_request(limiter.now(), owner) else { return };
            let response = self.exchange(&limiter, owner, &request).await;
            let cause = limiter.lock().complete(limiter.now(), owner, &request, response);
            #[cfg(feature = "metrics")]
            count_request(&limiter.name, cause.as_ref());
            self.registry.report(&limiter.name, owner, cause);
        }
    }

    async fn exchange(
        &self,
        limiter: &Limiter,
        owner: NodeId,
        request: &Request,
    ) -> Result<Response, String> {
        let message = Message::new(PROTOCOL, request.encode())
            .on_channel(limiter.id)
            .on_lane(Lane::Control)
            .within(limiter.config.deadline);
        let bytes = self.transport.call(owner, message).await.map_err(|error| error.to_string())?;
        Response::decode(&bytes).map_err(|error| format!("its response cannot be decoded: {error}"))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.registry.stop();
    }
}

#[cfg(feature = "metrics")]
fn count_request(limiter: &str, cause: Option<&super::Cause>) {
    let result = if cause.is_some_and(super::Cause::is_fallback) { "failed" } else { "answered" };
    metrics::counter!("quorate_resilience_lease_requests_total", "limiter" => limiter.to_owned(), "result" => result)
        .increment(1);
}

/// Answers the other members. The transport keeps clients away from it.
struct Responder {
    registry: Arc<Registry>,
    _alive: oneshot::Sender<()>,
}

#[async_trait]
impl Handler for Responder {
    async fn on_call(&self, _from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let request = Request::decode(&call.body).map_err(|error| {
            Status::new(StatusCode::Rejected, format!("the request for permits cannot be decoded: {error}"))
        })?;
        let response = match self.registry.find(call.channel) {
            Some(limiter) => limiter.lock().answer(limiter.now(), &request),
            None => Response::UnknownLimiter,
        };
        Ok(response.encode().into())
    }

    fn needs_task(&self) -> bool {
        false
    }
}
