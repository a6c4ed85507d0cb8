//! The calls of a client whose node is in the same process.

use std::any::Any;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use tokio::time::{Instant, timeout_at};

use super::link::{Answer, Attempts, Link, Route, retry_backoff};
use super::protocol::{Code, Failure, Reply, Request};
use super::server::{Caller, Responder};
use super::{ClientError, Consistency};
use crate::types::read_token::ReadToken;
use crate::types::state_machine::QueryContext;

/// One attempt of a request.
pub(super) async fn attempt(
    responder: &Responder,
    request: &Request,
    deadline: Instant,
) -> Result<Answer, Failure> {
    let server = responder.id();
    let caller = Caller::local(server);
    if let (Request::Propose { once, version, command, is_urgent }, true) =
        (request, responder.is_canonical())
    {
        let slot = within(deadline, responder.propose(caller, *once, *version, command.clone(), *is_urgent))
            .await??;
        return Ok(Answer {
            bytes: Bytes::new(),
            response: Some(slot),
            token: responder.read_token(),
            server,
        });
    }
    // Boxed, because it holds the futures of all kinds of request.
    let Reply { token, result, .. } =
        within(deadline, responder.respond(caller, request.clone()).boxed()).await?;
    result.map(|bytes| Answer { bytes, response: None, token, server })
}

impl Link {
    /// Sends a request to the leader's server, if the route is local and its node follows a leader. The
    /// node's own answer to a command waits until it has applied that, which takes long if it is behind.
    pub(super) async fn attempt_at_leader(&self, request: &Request) -> Option<Result<Answer, Failure>> {
        let Route::Local(responder) = &self.route else { return None };
        let server = responder.leader_while_in_service().filter(|leader| *leader != responder.id())?;
        let transport = responder.transport()?;
        // The other half is for the node's own attempts.
        let limit = self.config.timeout / 2;
        let call = pin!(self.call_node(&transport, server, request, limit));
        let reply = match select(call, pin!(responder.leader_replaced(server))).await {
            Either::Left((reply, _)) => reply,
            Either::Right(_) => Err(Code::InDoubt.because(format!("node {server} is no longer the leader"))),
        };
        // With the leader's token, sequential reads would wait until this node has caught up.
        let token = responder.read_token();
        Some(reply.and_then(|reply| reply.result).map(|bytes| Answer {
            bytes,
            response: None,
            token,
            server,
        }))
    }

    /// Like [`query`](Self::query), but neither the query nor its answer is encoded. The route must be local.
    pub(super) async fn read_locally<R: Send + 'static>(
        self: &Arc<Self>,
        consistency: Consistency,
        read: impl FnOnce(&dyn Any, &QueryContext) -> R + Clone + Send + 'static,
    ) -> Result<R, ClientError> {
        let link = Arc::clone(self);
        let call = move |attempts: Attempts| async move {
            let Route::Local(responder) = &link.route else {
                unreachable!("the caller has checked the route")
            };
            let mut backoff = retry_backoff();
            loop {
                let attempt = responder.read(consistency, link.token(), read.clone());
                let failure = match within(attempts.deadline, attempt).await {
                    Ok(Ok(seen)) => {
                        link.advance(ReadToken { index: seen.applied, ..responder.read_token() });
                        return Ok(seen.answer);
                    }
                    Ok(Err(failure)) | Err(failure) => failure,
                };
                if failure.code == Code::ForeignToken {
                    link.forget_token();
                }
                let pause = backoff.next_pause();
                if !failure.code.is_transient() || Instant::now() + pause >= attempts.deadline {
                    return Err(attempts.error(failure));
                }
                Box::pin(link.back_off(pause)).await;
            }
        };
        self.admit(call).await
    }
}

async fn within<T>(deadline: Instant, call: impl Future<Output = T>) -> Result<T, Failure> {
    timeout_at(deadline, call).await.map_err(|_| Code::InDoubt.because("the call timed out"))
}
