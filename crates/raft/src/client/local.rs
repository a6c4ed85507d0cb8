//! The calls of a client whose node is in the same process.

use std::any::Any;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use quorate_core::NodeId;
use tokio::time::{Instant, sleep};

use super::attempt::{Answer, within};
use super::link::{Attempts, Effect, Link, Route, retry_backoff};
use super::protocol::{Code, Request};
use super::server::Responder;
use super::{ClientError, Consistency};
use crate::types::read_token::ReadToken;
use crate::types::state_machine::QueryContext;

impl Link {
    /// Sends an idempotent request, and takes the first answer.
    ///
    /// A node answers a command only once it has applied it, which takes long if it is behind. So a local
    /// route also asks another member after [`HEDGE_DELAY`]. That member can be behind too, so the own
    /// attempt stays open.
    pub(super) async fn send_hedged(
        self: &Arc<Self>,
        request: &Request,
        mut attempts: Attempts,
    ) -> Result<Answer, ClientError> {
        let Route::Local(responder) = &self.route else {
            return self.send_now(request, Effect::Idempotent, attempts).await;
        };
        let mut has_hedged = false;
        let hedge = async {
            sleep(HEDGE_DELAY).await;
            if let Some(server) = responder.other_server().await {
                has_hedged = true;
                if let Some(answer) = self.attempt_at(responder, server, request).await {
                    return answer;
                }
            }
            pending().await
        };
        let failure =
            match select(pin!(self.send(request, Effect::Idempotent, &mut attempts)), pin!(hedge)).await {
                Either::Left((Ok(answer), _)) | Either::Right((answer, _)) => return Ok(answer),
                Either::Left((Err(failure), _)) => failure,
            };
        attempts.is_in_doubt |= has_hedged;
        Err(attempts.error(failure))
    }

    /// Sends a local client's request to another member's server. The own attempt reports any failure.
    async fn attempt_at(&self, responder: &Responder, server: NodeId, request: &Request) -> Option<Answer> {
        let transport = responder.transport()?;
        let reply = self.call_node(&transport, server, request, self.config.timeout).await.ok()?;
        // With that member's token, sequential reads would wait until this node has caught up.
        let token = responder.read_token();
        Some(Answer { bytes: reply.result.ok()?, response: None, token, server })
    }

    /// Like [`query`](Self::query), but neither the query nor its answer is encoded. The route must be local.
    pub(super) async fn read_locally<R: Send + 'static>(
        self: &Arc<Self>,
        consistency: Consistency,
        read: impl FnOnce(&dyn Any, &QueryContext) -> R + Clone + Send + 'static,
        attempts: Attempts,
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
        self.admit(attempts, call).await
    }
}

/// Much longer than a commit takes, and much shorter than a lease's renewal may take.
const HEDGE_DELAY: Duration = Duration::from_millis(100);
