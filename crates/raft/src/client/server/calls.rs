//! Carries out clients' requests on a node.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, try_join_all};
use quorate_core::{NodeId, Outcome};
use quorate_driver::Handle;
use quorate_transport::{Access, Transport};
use tokio::time::timeout;

use super::administration::Administration;
use super::{Caller, Responder};
use crate::client::admin::messages::{self, AdminRequest, MemberList};
use crate::client::feed::streams::Filter;
use crate::client::polls::POLL_WAIT;
use crate::client::protocol::{self, Code, Failure, Reply, Request};
use crate::client::{Consistency, Service};
use crate::engine::command::decode;
use crate::engine::status::Availability;
use crate::engine::{Status, panic_text};
use crate::node::Node;
use crate::types::error::{ProposeError, ReadError};
use crate::types::read_token::ReadToken;
use crate::types::session_id::SessionId;
use crate::types::state_machine::{CommandError, StateMachine, nanos};
use crate::types::typed;

pub(super) struct Calls<S: StateMachine> {
    node: Node<S>,
    application: Option<Application<S>>,
    administration: Option<Administration>,
}

/// What needs the bounds of [`Service`].
struct Application<S: StateMachine> {
    encode: fn(&S::Response) -> Result<Bytes, CommandError>,
    query: fn(&S, &[u8]) -> Result<Bytes, Failure>,
}

impl<S: Service> Calls<S> {
    pub(super) fn with_application(self) -> Self {
        let query = |state: &S, query: &[u8]| {
            let invalid = |what, error: CommandError| Code::Codec.because(format!("the {what}: {}", error.0));
            let answer = state.query(typed::decode(query).map_err(|error| invalid("query", error))?);
            typed::encode(&answer).map_err(|error| invalid("answer", error))
        };
        Self { application: Some(Application { encode: typed::encode, query }), ..self }
    }
}

impl<S: StateMachine> Calls<S> {
    pub(super) fn new(node: &Node<S>, allows_admin: bool) -> Self {
        Self {
            node: node.clone(),
            application: None,
            administration: allows_admin.then(Administration::default),
        }
    }

    /// `position` is set to the index that a query has read.
    async fn run(
        &self,
        caller: Caller,
        request: Request,
        position: &mut Option<u64>,
    ) -> Result<Bytes, Failure> {
        let node = &self.node;
        if let Some(expected) = caller.expected.filter(|it| !it.accepts(node.read_token().instance)) {
            Box::pin(node.check_lineage(expected)).await?;
        }
        caller.require(request.access())?;
        let application = || {
            self.application
                .as_ref()
                .ok_or_else(|| Code::Refused.because("this server allows only administration"))
        };
        match request {
            Request::Route => messages::encode(&MemberList::from(node.local_members().await?)),
            // The rarer futures are boxed, to keep that of a command or a query small.
            Request::Admin(request) => Box::pin(self.administer(caller, request)).await,
            Request::Open => {
                application()?;
                ready(node).await?;
                let id = u128::from(Box::pin(node.open_marked_session(SessionId::EVICTABLE)).await?);
                Ok([&id.to_le_bytes()[..], &nanos(node.session_timeout()).to_le_bytes()].concat().into())
            }
            Request::Close(sessions) => {
                application()?;
                try_join_all(
                    sessions.into_iter().take(CLOSED_MAX).map(|session| node.close_session(session)),
                )
                .await?;
                Ok(Bytes::new())
            }
            Request::Propose { once, version, command, .. } => {
                let encode = application()?.encode;
                let response = self.propose(caller, once, version, command).await?;
                encode(&response).map_err(|error| Code::ResponseLost.because(error.0))
            }
            Request::Query { consistency, mut token, query } => {
                let (answer, feed) = (application()?.query, Arc::clone(node.feed()));
                let read = move |state: &S| {
                    (catch_unwind(AssertUnwindSafe(|| answer(state, &query))), feed.applied())
                };
                if !answers_without_leader(node, consistency) {
                    ready(node).await?;
                }
                let (answer, applied) = match consistency {
                    Consistency::Linearizable => node.read(read).await,
                    Consistency::Lease => node.lease_read(read).await,
                    Consistency::Sequential => node.sequential_read(&mut token, read).await,
                    Consistency::Local => node.local(read).await,
                }?;
                *position = Some(applied);
                answer.map_err(|panic| {
                    Code::Refused.because(format!("the query panicked: {}", panic_text(&*panic)))
                })?
            }
            Request::Poll { cursor, filter, log, wait } => {
                application()?;
                // A node that is cut off would leave its subscribers waiting while the others commit. One that has
                // stopped still delivers what it has applied.
                if !node.is_stopping() {
                    ready(node).await?;
                }
                if !log.is_related(node.read_token()) {
                    return Err(ReadError::ForeignToken.into());
                }
                let has_keys = matches!(filter, Filter::Many(_));
                let page = Box::pin(node.feed().poll(cursor, &filter.into_set(), wait.min(POLL_WAIT))).await;
                Ok(protocol::encode_page(page.ok_or(ReadError::Stopped)?, cursor, has_keys))
            }
        }
    }

    /// Members may ask each other questions even if administration is off.
    async fn administer(&self, caller: Caller, request: Bytes) -> Result<Bytes, Failure> {
        let (node, request) = (&self.node, messages::decode::<AdminRequest>(&request));
        let is_question = request.as_ref().is_ok_and(AdminRequest::is_question);
        match &self.administration {
            Some(administration) => administration.run(node, caller, request?).await,
            None if is_question && node.local_members().await?.get(caller.node).is_some() => {
                Administration::default().run(node, caller, request?).await
            }
            None => Err(Code::AdminDisabled.because("")),
        }
    }

    async fn propose(
        &self,
        caller: Caller,
        once: Option<(SessionId, u64)>,
        required: u32,
        bytes: Bytes,
    ) -> Result<S::Response, Failure> {
        // An older server would not decode such a command, or would drop its new fields.
        let current = ready(&self.node).await?.application_version;
        if required > current {
            return Err(ProposeError::VersionRequired { required, current }.into());
        }
        let (command, dropped) = decode::<S>(&bytes, self.node.schema()).map_err(ProposeError::Encode)?;
        dropped.enforce::<S::Command>().map_err(|cause| ProposeError::Encode(CommandError(cause)))?;
        if S::is_administrative(&command) {
            caller.require(Access::Administer)?;
        }
        let encoded = self.node.encode(command, Some(&bytes))?;
        // A slice keeps the transport's whole buffer.
        drop(bytes);
        Ok(self.node.propose_encoded(encoded, once).await?)
    }
}

impl<S: StateMachine> Responder for Calls<S> {
    fn respond(&self, caller: Caller, request: Request) -> BoxFuture<'_, Reply> {
        async move {
            let mut position = None;
            let result = self.run(caller, request, &mut position).await;
            let token = self.node.read_token();
            let token = ReadToken { index: position.unwrap_or(token.index), ..token };
            Reply { leader: self.node.status().leader, token, result }
        }
        .boxed()
    }

    fn notify(&self, request: Request) {
        if let (Request::Close(sessions), Some(_)) = (request, &self.application) {
            sessions.into_iter().take(CLOSED_MAX).for_each(|session| self.node.forget_session(session));
        }
    }

    fn id(&self) -> NodeId {
        self.node.id()
    }

    fn transport(&self) -> Option<Arc<dyn Transport>> {
        self.node.endpoint().map(|(transport, _)| transport)
    }

    fn is_stopping(&self) -> bool {
        self.node.is_stopping()
    }
}

/// A process that is no member, or has yet to replay its log, would give an empty or an ancient state.
fn answers_without_leader<S: StateMachine>(node: &Node<S>, consistency: Consistency) -> bool {
    let is_member = |status: Status| status.applied > 0 && status.availability != Availability::NotMember;
    let has_replayed = |status: Status| status.voter && status.applied >= status.last.index;
    match consistency {
        Consistency::Linearizable | Consistency::Lease => false,
        Consistency::Sequential => {
            is_member(node.status()) && (node.was_ready() || has_replayed(node.status()))
        }
        Consistency::Local => is_member(node.status()),
    }
}

/// Waits briefly for an election. A refusal tells the client that the request had no effect, which a timeout would not.
pub(super) async fn ready<S: StateMachine>(node: &Node<S>) -> Result<Status, Failure> {
    // If nothing commits, no other node would do better, and reads and the member list still work.
    let is_ready =
        |status: &Status| matches!(status.availability, Availability::Ready | Availability::CommitStalled);
    let status = node.status();
    if is_ready(&status) {
        return Ok(status);
    }
    match Box::pin(timeout(READY_WAIT, node.wait(is_ready))).await {
        Ok(status) => status.map_err(|reason| Code::Closed.because(reason)),
        Err(_) => {
            let why =
                node.health().err().map_or_else(|| "it was not ready".to_owned(), |why| why.to_string());
            Err(Code::Elsewhere.because(format!("node {}: {why}", node.id())))
        }
    }
}

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        let code = match &error {
            ProposeError::Overloaded(_) => Code::Busy,
            ProposeError::TooLarge { .. } => Code::TooLarge,
            ProposeError::Encode(_) => Code::Codec,
            ProposeError::Unsupported(_) => Code::Refused,
            ProposeError::VersionRequired { .. } => Code::VersionRequired,
            ProposeError::SessionExpired => Code::SessionExpired,
            ProposeError::Superseded { .. } => Code::Indeterminate,
            ProposeError::ResponseLost => Code::ResponseLost,
            ProposeError::NotRunning => Code::Closed,
            error if error.outcome() == Outcome::NotDone => Code::Elsewhere,
            _ => Code::InDoubt,
        };
        code.because(error)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let code = match error {
            ReadError::Overloaded => Code::Busy,
            ReadError::ForeignToken => Code::ForeignToken,
            ReadError::Stopped => Code::Closed,
            _ => Code::Elsewhere,
        };
        code.because(error)
    }
}

const READY_WAIT: Duration = Duration::from_millis(250);
/// The most sessions that one request closes. The others expire.
const CLOSED_MAX: usize = 1024;
