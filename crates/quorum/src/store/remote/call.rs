//! Sends a request to one node, and to another if that is safe.

use std::time::Duration;

use quorate_core::{NodeId, Outcome};
use quorate_storage::error::WireError;
use quorate_transport::error::Reason;
use quorate_transport::{Access, CallError, Message, StatusCode};
use tokio::time::Instant;

use super::protocol::{Fault, Request, Response};
use super::{ClientError, Connection};
use crate::store::{KeyspaceError, StoreError};
use crate::types::error::Error;
use crate::types::session::Token;

/// A failed call, and the session token that the node has returned with it.
pub(crate) struct Failed {
    pub(crate) error: StoreError,
    pub(crate) session: Option<Token>,
}

impl Connection {
    /// Returns what `extract` finds in the response.
    ///
    /// A read is repeated on another node after any failure that may pass. A write is repeated only if it has
    /// had no effect.
    pub(crate) async fn call<T>(
        &self,
        request: &Request,
        within: Duration,
        extract: fn(Response) -> Option<T>,
    ) -> Result<T, Failed> {
        let deadline = Instant::now() + within.min(WITHIN_MAX);
        let needed = request.access();
        let body = request.encode();
        let mut declined = Vec::new();
        let mut last: Option<Failed> = None;
        loop {
            let chosen = match self.nodes.choose(&declined, deadline).await {
                Ok(Some(chosen)) => chosen,
                Ok(None) => return Err(last.expect("a node has declined the call")),
                Err(error) => return Err(last.unwrap_or(error.into())),
            };
            let node = chosen.node;
            let mut remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(last.unwrap_or(StoreError::Failed(Error::TooLate).into()));
            }
            // A read leaves time for a second node, in case the first has stalled.
            if needed == Access::Read && last.is_none() && chosen.has_alternative {
                remaining = FIRST_READ_MAX.min(remaining / 2);
            }
            let message = Message::new(self.nodes.protocol, body.clone()).within(remaining);
            let malformed = |source| Failed::from(ClientError::Malformed { node, source });
            let failed = match self.nodes.transport.call(node, message).await {
                Ok(response) => match Response::decode(response).map_err(malformed)? {
                    Response::Failed { fault, session } => {
                        if fault == Fault::NotRunning {
                            // The call waits for another node, or for this one's restart.
                            self.nodes.failed(node);
                        } else {
                            declined.push(node);
                        }
                        let is_final = !fault.depends_on_node();
                        let failed = Failed { error: to_error(fault, node, needed), session };
                        if is_final {
                            return Err(failed);
                        }
                        failed
                    }
                    response => {
                        return extract(response).ok_or_else(|| malformed(WireError::Field("response")));
                    }
                },
                Err(source) if request.is_optional() && is_rejection(&source) => {
                    return Err(ClientError::Call { node, source, outcome: Outcome::NotDone }.into());
                }
                Err(source) => {
                    if is_overload(&source) {
                        declined.push(node);
                    } else {
                        self.nodes.failed(node);
                    }
                    let outcome = if needed == Access::Read { Outcome::NotDone } else { source.outcome() };
                    ClientError::Call { node, source, outcome }.into()
                }
            };
            if needed != Access::Read && failed.error.outcome() != Outcome::NotDone {
                return Err(failed);
            }
            last = Some(failed);
        }
    }

    /// Sends an [optional](Request::is_optional) request. Returns `None` if the node does not know it.
    pub(crate) async fn call_if_known<T>(
        &self,
        request: &Request,
        within: Duration,
        extract: fn(Response) -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        match self.call(request, within, extract).await.map_err(|failed| failed.error) {
            Err(StoreError::Client(ClientError::Call { source, .. })) if is_rejection(&source) => Ok(None),
            result => result.map(Some),
        }
    }
}

impl<E: Into<StoreError>> From<E> for Failed {
    fn from(error: E) -> Self {
        Self { error: error.into(), session: None }
    }
}

/// Whether the call has met a limit, which does not show that the node has failed.
fn is_overload(error: &CallError) -> bool {
    match error {
        CallError::NotSent(Reason::Full) | CallError::TooLarge { .. } => true,
        CallError::Remote(status) => status.code() == StatusCode::Overloaded,
        _ => false,
    }
}

fn is_rejection(error: &CallError) -> bool {
    matches!(error, CallError::Remote(status) if status.code() == StatusCode::Rejected)
}

fn to_error(fault: Fault, node: NodeId, needed: Access) -> StoreError {
    match fault {
        Fault::Operation(error) => error.into(),
        Fault::NotRunning => StoreError::NotRunning,
        Fault::Stopped => StoreError::Stopped,
        Fault::Denied => ClientError::Denied { needed }.into(),
        Fault::Rejected(reason) => ClientError::Rejected { node, reason }.into(),
        Fault::UnknownKeyspace(keyspace) => {
            ClientError::Rejected { node, reason: KeyspaceError::Unknown(keyspace).to_string() }.into()
        }
    }
}

const FIRST_READ_MAX: Duration = Duration::from_secs(1);
/// Keeps the deadline from overflowing. A node caps the timeout further.
const WITHIN_MAX: Duration = Duration::from_secs(24 * 3600);
