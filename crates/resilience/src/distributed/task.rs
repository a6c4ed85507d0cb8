//! The task that runs the limiters' requests, and the handler that answers the other members.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_core::NodeId;
use quorate_driver::handle::ShutdownSignal;
use quorate_transport::error::RegisterError;
use quorate_transport::{Body, Handler, Incoming, NodeIdentity, Registration, Status, StatusCode, Transport};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::PROTOCOL;
use super::link::Link;
use super::owner::Finding;
use super::peers::Phase;
use super::registry::Registry;
use super::shared::Call;
use super::state::State;
use super::wire::hand_over::{self, Action, Readiness};
use super::wire::{Request, Response};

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
        let link = &self.link;
        // Checks go on during the hand-over.
        let mut stop = std::pin::pin!(async {
            shutdown.requested().await;
            link.hand_over().await;
        });
        let mut in_flight = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                () = &mut stop => return Ok(()),
                // A transport drops a handler that is still registered only when it shuts down.
                _ = &mut self.handler_dropped => {
                    return if shutdown.is_requested() { Ok(()) } else { Err(TransportClosed) };
                }
                Some(()) = in_flight.next() => {}
                Some(call) = self.calls.recv() => in_flight.push(link.run(call)),
            }
        }
    }
}

/// Answers the other members. The transport keeps clients away from it.
struct Responder {
    registry: Arc<Registry>,
    _alive: oneshot::Sender<()>,
}

#[async_trait]
impl Handler for Responder {
    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        if call.body.first() == Some(&hand_over::VERSION) {
            let request = hand_over::Request::decode(&call.body).map_err(undecodable)?;
            return Ok(self.exchange(from.node, call.channel, &request).encode().into());
        }
        let request = Request::decode(&call.body).map_err(undecodable)?;
        Ok(self.grant(from.node, call.channel, &request).await?.encode().into())
    }
}

impl Responder {
    async fn grant(&self, from: NodeId, limiter_id: u64, request: &Request) -> Result<Response, Status> {
        let Some(limiter) = self.registry.find(limiter_id) else { return Ok(Response::UnknownLimiter) };
        // While the buckets are on their way, no node has them. Half the deadline leaves the time to ask the
        // next node.
        let has_moved = |state: &State| {
            !matches!(state.owner.peers.phase(), Phase::Starting { has_stand_in: false } | Phase::HandingOver)
        };
        let _ = timeout(limiter.config.deadline / 2, limiter.wait_until(has_moved)).await;
        limiter.with_state(|state, now| state.note_request(now, from, request));
        let _ = timeout(limiter.config.answer_time(), limiter.wait_for_majority()).await;
        limiter.with_state(|state, now| {
            if state.owner.peers.readiness() != Readiness::Serving || !state.confirm_majority(now) {
                let reason = "its rate limiter is starting or stopping, or reaches no majority";
                return Err(Status::new(StatusCode::Rejected, reason));
            }
            let grants = request.asks.iter().map(|ask| state.owner.grant(now, *ask)).collect();
            Ok(Response::Granted { members_digest: state.owner.peers.members().digest(), grants })
        })
    }

    fn exchange(&self, from: NodeId, limiter_id: u64, request: &hand_over::Request) -> hand_over::Response {
        let Some(limiter) = self.registry.find(limiter_id) else {
            return hand_over::Response::UnknownLimiter;
        };
        let response = limiter.change(|state, now| state.owner.answer(now, from, request));
        if matches!(request.action, Action::Fetch { has_started: true, .. }) {
            limiter.lock().forget_exhaustion();
            self.registry.report(&limiter.name, from, Finding::Serves);
        }
        response
    }
}

fn undecodable(error: quorate_core::wire::Error) -> Status {
    Status::new(StatusCode::Rejected, format!("the rate limiter's request cannot be decoded: {error}"))
}
