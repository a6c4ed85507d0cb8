//! Sends the limiters' requests over the transport.

use std::sync::Arc;

use futures_util::future::join_all;
use quorate_core::NodeId;
use quorate_transport::{CallError, Lane, Message, StatusCode, Transport};
use tokio::time::timeout;

use super::config::HAND_OVER_TIME;
use super::owner::{Failure, Reply};
use super::peers::{Phase, Step};
use super::registry::Registry;
use super::shared::{Call, Limiter};
use super::state::Job;
use super::wire::hand_over::{self, Action, Readiness, Usage};
use super::wire::{Request, Response};
use super::{Cause, PROTOCOL};

/// Dropping it stops the limiters, however the task ends.
pub(super) struct Link {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) registry: Arc<Registry>,
}

impl Link {
    pub(super) async fn run(&self, Call { limiter, job }: Call) {
        match job {
            Job::Lease(node) => self.lease_from(&limiter, node).await,
            Job::Exchange(node) => self.exchange_with(&limiter, node).await,
        }
    }

    /// Gives all buckets to the nodes that serve them next, and tells the peers that this node has stopped.
    pub(super) async fn hand_over(&self) {
        let limiters = self.registry.limiters();
        let all = join_all(limiters.iter().map(|limiter| self.hand_limiter_over(limiter)));
        if timeout(HAND_OVER_TIME, all).await.is_err() {
            tracing::warn!(
                "the rate limiters did not hand all buckets over in time, so some keys get a new burst"
            );
        }
    }

    /// Sends a limiter's requests for permits to one node, one at a time, until it has no more.
    async fn lease_from(&self, limiter: &Arc<Limiter>, node: NodeId) {
        while let Some(request) = limiter.with_state(|state, now| state.next_request(now, node)) {
            let response = self.ask(limiter, node, &request).await;
            #[cfg(feature = "metrics")]
            count_request(&limiter.name, &response);
            let finding = limiter.with_state(|state, now| state.complete(now, node, &request, response));
            self.registry.report(&limiter.name, node, finding);
        }
    }

    /// Fetches a peer's buckets, pings it, and probes it while it is skipped.
    async fn exchange_with(&self, limiter: &Arc<Limiter>, node: NodeId) {
        loop {
            let changed = limiter.changed();
            let (sent, step) = limiter.with_state(|state, now| {
                (state.owner.send(now, node), state.owner.peers.next_step(now, node))
            });
            match step {
                Step::Send(action) => {
                    let request = hand_over::Request { quota: limiter.config.quota, action };
                    let outdated =
                        limiter.wait_until(|state| state.owner.peers.is_outdated(node, sent.notices));
                    let reply = tokio::select! {
                        biased;
                        reply = self.send(limiter, node, &request) => reply,
                        () = outdated, if matches!(request.action, Action::Probe | Action::Ping) => continue,
                    };
                    let finding = limiter
                        .change(|state, now| state.owner.complete(now, node, &request.action, sent, reply));
                    self.registry.report(&limiter.name, node, finding);
                }
                Step::WaitUntil(time) => {
                    // The next step is due either way.
                    let _ = timeout(time.since(limiter.now()), changed).await;
                }
                // The last step may have forgotten a removed peer, for which `ready` waited.
                Step::Done => return limiter.change(|_, _| ()),
            }
        }
    }

    async fn hand_limiter_over(&self, limiter: &Arc<Limiter>) {
        self.ship_buckets(limiter).await;
        limiter.change(|state, _| state.owner.peers.set_phase(Phase::HandingOver));
        self.ship_buckets(limiter).await;
        limiter.change(|state, _| state.owner.peers.set_phase(Phase::HandedOver));

        // A peer that misses the notice finds out when its next request fails, and takes it for a crash.
        let notice = hand_over::Request { quota: limiter.config.quota, action: Action::Stopped };
        let peers = limiter.lock().owner.peers.running();
        join_all(peers.into_iter().map(|node| self.send(limiter, node, &notice))).await;
    }

    async fn ship_buckets(&self, limiter: &Arc<Limiter>) {
        let mut cursor = Some(0);
        while let Some(first) = cursor {
            let shipment = limiter.with_state(|state, now| state.owner.shipment(now, first));
            let stores = shipment.usages.into_iter().map(|(node, usages)| self.store(limiter, node, usages));
            // A node that has not taken its part is now skipped, so the same page then goes to the next node.
            if join_all(stores).await.into_iter().all(|is_done| is_done) {
                cursor = shipment.next;
            }
        }
    }

    /// Returns whether `node` will serve the keys.
    async fn store(&self, limiter: &Arc<Limiter>, node: NodeId, usages: Vec<Usage>) -> bool {
        let request = hand_over::Request { quota: limiter.config.quota, action: Action::Store(usages) };
        let sent = limiter.with_state(|state, now| state.owner.send(now, node));
        let failure = match self.send(limiter, node, &request).await {
            Reply::Report(report) if report.readiness != Readiness::Stopping => return true,
            Reply::Report(_) => Failure::unavailable("it is stopping"),
            Reply::Stopped(_) => Failure::unavailable("its response is for another request"),
            Reply::Failed(failure) => failure,
        };
        let finding = limiter.change(|state, now| state.owner.fail(now, node, sent, failure));
        self.registry.report(&limiter.name, node, finding);
        false
    }

    async fn ask(&self, limiter: &Limiter, node: NodeId, request: &Request) -> Result<Response, Failure> {
        let message = message(limiter, request.encode(), Lane::Control);
        let bytes = self.transport.call(node, message).await.map_err(|error| failure(&error))?;
        Response::decode(&bytes).map_err(undecodable)
    }

    async fn send(&self, limiter: &Limiter, node: NodeId, request: &hand_over::Request) -> Reply {
        let lane = match request.action {
            Action::Probe | Action::Ping | Action::Stopped => Lane::Control,
            Action::Fetch { .. } | Action::Store(_) => Lane::Normal,
        };
        let bytes = match self.transport.call(node, message(limiter, request.encode(), lane)).await {
            Ok(bytes) => bytes,
            // The previous release refuses a ping, which shows as well that it is reachable.
            Err(CallError::Remote(status))
                if request.action == Action::Ping && status.code() == StatusCode::Rejected =>
            {
                return Reply::Stopped(Vec::new());
            }
            Err(error) => return Reply::Failed(failure(&error)),
        };
        match hand_over::Response::decode(&bytes) {
            Ok(hand_over::Response::Report(report)) => Reply::Report(report),
            Ok(hand_over::Response::Stopped(nodes)) => Reply::Stopped(nodes),
            Ok(hand_over::Response::UnknownLimiter) => Reply::Failed(Failure::refusal(Cause::UnknownLimiter)),
            Err(error) => Reply::Failed(undecodable(error)),
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.registry.stop();
    }
}

fn message(limiter: &Limiter, body: Vec<u8>, lane: Lane) -> Message {
    Message::new(PROTOCOL, body).on_channel(limiter.id).on_lane(lane).within(limiter.config.answer_time())
}

fn failure(error: &CallError) -> Failure {
    let is_silence = !matches!(error, CallError::Remote(_));
    Failure { cause: Cause::Unavailable(error.to_string()), is_silence }
}

fn undecodable(error: quorate_core::wire::Error) -> Failure {
    Failure::unavailable(format!("its response cannot be decoded: {error}"))
}

#[cfg(feature = "metrics")]
fn count_request(limiter: &str, response: &Result<Response, Failure>) {
    let result = if matches!(response, Ok(Response::Granted { .. })) { "answered" } else { "failed" };
    metrics::counter!("quorate_resilience_lease_requests_total", "limiter" => limiter.to_owned(), "result" => result)
        .increment(1);
}
