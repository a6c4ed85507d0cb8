//! The answer to one attempt of a request, and the attempt that needs no transport.

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_core::NodeId;
use tokio::time::{Instant, timeout_at};

use super::protocol::{Code, Failure, Reply, Request};
use super::server::{Caller, Responder};
use crate::engine::Slot;
use crate::types::read_token::ReadToken;

/// A server's answer, and the token that covers it.
pub(super) struct Answer {
    pub(super) bytes: Bytes,
    /// From a node in this process, this can take the place of `bytes`.
    pub(super) response: Option<Slot>,
    pub(super) token: ReadToken,
    pub(super) server: NodeId,
}

/// One attempt of a request, on a node in this process.
pub(super) async fn attempt_locally(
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

pub(super) async fn within<T>(deadline: Instant, call: impl Future<Output = T>) -> Result<T, Failure> {
    timeout_at(deadline, call).await.map_err(|_| Code::InDoubt.because("the call timed out"))
}
