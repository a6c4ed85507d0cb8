//! Carries out clients' requests on a node.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_core::{NodeId, Outcome};
use quorate_transport::Transport;

use super::administration::Administration;
use super::application::Application;
use super::caller::Caller;
use super::readiness::ready;
use crate::client::Consistency;
use crate::client::admin::messages::{self, AdminRequest, MemberList};
use crate::client::protocol::{self, Code, Failure, OpenedSession, POLL_WAIT, Reply, Request};
use crate::engine::status::Availability;
use crate::engine::{Priority, ReadLevel, Slot, Status, panic_text};
use crate::node::AnyNode;
use crate::types::error::{ProposeError, ReadError};
use crate::types::read_token::ReadToken;
use crate::types::session_id::SessionId;
use crate::types::state_machine::QueryContext;

/// Answers the requests of remote clients and of clients in this process.
pub(in crate::client) struct Responder {
    node: Arc<AnyNode>,
    /// `None` if the server allows only administration.
    application: Option<Application>,
    administration: Option<Administration>,
}

/// The answer of a read, and the index of the state that it has read.
pub(in crate::client) struct Seen<R> {
    pub(in crate::client) answer: R,
    pub(in crate::client) applied: u64,
}

impl Responder {
    pub(super) fn new(node: &Arc<AnyNode>, application: Option<Application>, allows_admin: bool) -> Self {
        Self {
            node: Arc::clone(node),
            application,
            administration: allows_admin.then(Administration::default),
        }
    }

    pub(in crate::client) async fn respond(&self, caller: Caller, request: Request) -> Reply {
        let mut position = None;
        let result = self.run(caller, request, &mut position).await;
        let token = self.node.read_token();
        let token = ReadToken { index: position.unwrap_or(token.index), ..token };
        Reply { leader: self.node.status().leader, token, result }
    }

    /// The reply of a server that drains.
    pub(super) fn turn_away(&self) -> Reply {
        let result = Err(Code::Elsewhere.because(format!("node {} is stopping", self.node.id())));
        Reply { leader: self.node.status().leader, token: self.node.read_token(), result }
    }

    /// Handles a request that needs no reply.
    pub(in crate::client) fn notify(&self, request: Request) {
        if let (Request::Close(sessions), Some(_)) = (request, &self.application) {
            for session in sessions.into_iter().take(CLOSED_MAX) {
                self.node.forget_session(session);
            }
        }
    }

    pub(in crate::client) fn id(&self) -> NodeId {
        self.node.id()
    }

    /// The member that is most likely to be up to date: the leader, or the leader's nearest follower.
    ///
    /// A node that is out of service gets none. A program on such a node must lose its leases, so that
    /// another one takes over.
    pub(in crate::client) async fn other_server(&self) -> Option<NodeId> {
        use Availability::{DiskStalled, Disputed, NotMember, Quarantined};
        let status = self.node.status();
        if self.is_stopping()
            || matches!(status.availability, DiskStalled | Disputed | NotMember | Quarantined)
        {
            return None;
        }
        let leader = status.leader?;
        if leader != self.id() {
            return Some(leader);
        }
        let members = self.node.local_members().await.ok()?;
        let followers = members.nodes.iter().filter(|member| member.id != leader && member.lag.is_some());
        followers.min_by_key(|follower| follower.lag).map(|follower| follower.id)
    }

    pub(in crate::client) fn transport(&self) -> Option<Arc<dyn Transport>> {
        self.node.endpoint().map(|(transport, _)| transport)
    }

    pub(in crate::client) fn is_stopping(&self) -> bool {
        self.node.is_stopping()
    }

    /// `position` is set to the index that a query has read.
    async fn run(
        &self,
        caller: Caller,
        request: Request,
        position: &mut Option<u64>,
    ) -> Result<Bytes, Failure> {
        let node = &*self.node;
        if !caller.expected.accepts(node.read_token().instance) {
            Box::pin(node.check_lineage(caller.expected)).await?;
        }
        caller.require(request.access())?;
        match request {
            Request::Route => messages::encode(&MemberList::from(node.local_members().await?)),
            // The rarer futures are boxed, to keep that of a command or a query small.
            Request::Admin(request) => Box::pin(self.administer(caller, request)).await,
            Request::Open => {
                self.application()?;
                ready(node).await?;
                let id = Box::pin(node.open_session(SessionId::EVICTABLE)).await?;
                Ok(OpenedSession { id, timeout: node.session_timeout() }.encode())
            }
            Request::Close(sessions) => {
                self.application()?;
                try_join_all(
                    sessions.into_iter().take(CLOSED_MAX).map(|session| node.close_session(session)),
                )
                .await?;
                Ok(Bytes::new())
            }
            Request::Propose { once, version, command, is_urgent } => {
                let slot = self.propose(caller, once, version, command, is_urgent).await?;
                (self.application()?.encode_response)(slot)
                    .map_err(|error| Code::ResponseLost.because(error.0))
            }
            Request::Query { consistency, token, query } => {
                let answer = self.application()?.query;
                let schema = self.node.schema();
                let read =
                    move |state: &dyn Any, context: &QueryContext| answer(state, &query, schema, context);
                let seen = self.read(consistency, token, read).await?;
                *position = Some(seen.applied);
                seen.answer
            }
            Request::Poll { cursor, keys, log, wait } => {
                self.application()?;
                // A node that is cut off would leave its subscribers waiting while the others commit. One
                // that has stopped still delivers what it has applied.
                if !node.is_stopping() {
                    ready(node).await?;
                }
                if !log.is_related(node.read_token()) {
                    return Err(ReadError::ForeignToken.into());
                }
                let page = Box::pin(node.feed().poll(cursor, &keys, wait.min(POLL_WAIT))).await;
                Ok(protocol::encode_page(page.ok_or(ReadError::Stopped)?))
            }
        }
    }

    /// Members may ask each other questions even if administration is off.
    async fn administer(&self, caller: Caller, request: Bytes) -> Result<Bytes, Failure> {
        let node = &self.node;
        let request = messages::decode::<AdminRequest>(&request);
        let is_question = request.as_ref().is_ok_and(AdminRequest::is_question);
        match &self.administration {
            Some(administration) => administration.run(node, caller, request?).await,
            None if is_question && node.local_members().await?.get(caller.node).is_some() => {
                Administration::default().run(node, caller, request?).await
            }
            None => Err(Code::AdminDisabled.because("")),
        }
    }

    fn application(&self) -> Result<&Application, Failure> {
        self.application
            .as_ref()
            .ok_or_else(|| Code::Refused.because(
                "this server allows only administration: its state machine takes no commands or queries from clients"
            ))
    }

    /// Whether a client in this process may call [`propose`](Self::propose), and so skip the encoding of the
    /// response.
    pub(in crate::client) fn is_canonical(&self) -> bool {
        self.application.as_ref().is_some_and(|application| application.is_canonical)
    }

    pub(in crate::client) fn read_token(&self) -> ReadToken {
        self.node.read_token()
    }

    /// Runs `read` on the state machine. `token` counts only for a sequential read.
    pub(in crate::client) async fn read<R: Send + 'static>(
        &self,
        consistency: Consistency,
        token: ReadToken,
        read: impl FnOnce(&dyn Any, &QueryContext) -> R + Clone + Send + 'static,
    ) -> Result<Seen<R>, Failure> {
        let feed = Arc::clone(self.node.feed());
        let read = move |state: &dyn Any, context: &QueryContext| {
            let answer = catch_unwind(AssertUnwindSafe(|| read(state, context)));
            answer.map(|answer| Seen { answer, applied: feed.applied() })
        };
        if !answers_without_leader(&self.node, consistency) {
            ready(&self.node).await?;
        }
        let level = match consistency {
            Consistency::Linearizable => Some(ReadLevel::Linearizable),
            Consistency::Lease => Some(ReadLevel::Lease),
            Consistency::Sequential => Some(ReadLevel::Sequential(token)),
            Consistency::Local => None,
        };
        let seen = self.node.read_with_context(level, read).await?;
        seen.map_err(|panic| Code::Refused.because(format!("the query panicked: {}", panic_text(&*panic))))
    }

    /// Returns the slot with the command's response.
    pub(in crate::client) async fn propose(
        &self,
        caller: Caller,
        once: Option<(SessionId, u64)>,
        required: u32,
        bytes: Bytes,
        is_urgent: bool,
    ) -> Result<Slot, Failure> {
        let application = self.application()?;
        // An older server would not decode such a command, or would drop its new fields.
        let current = ready(&self.node).await?.application_version;
        if required > current {
            let is_manual = self.node.typed.commits_versions_manually;
            return Err(ProposeError::VersionRequired { required, current, is_manual }.into());
        }
        let priority =
            if is_urgent && bytes.len() <= URGENT_BYTES_MAX { Priority::Urgent } else { Priority::Normal };
        let prepared = (application.prepare)(&self.node, caller, &bytes)?.with_priority(priority);
        // A slice keeps the transport's whole buffer.
        drop(bytes);
        Ok(self.node.propose(prepared, once).await?)
    }
}

/// A process that is no member, or has yet to replay its log, would give an empty or an ancient state.
fn answers_without_leader(node: &AnyNode, consistency: Consistency) -> bool {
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

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        let code = match &error {
            ProposeError::Overloaded(_) => Code::Busy,
            ProposeError::TooLarge { .. } => Code::TooLarge,
            ProposeError::Encode(_) => Code::Codec,
            ProposeError::Unsupported(_) => Code::Refused,
            ProposeError::VersionRequired { .. } | ProposeError::Incompatible { .. } => Code::VersionRequired,
            ProposeError::SessionExpired => Code::SessionExpired,
            ProposeError::Superseded { .. } => Code::Indeterminate,
            ProposeError::ResponseLost => Code::ResponseLost,
            ProposeError::NotRunning => Code::Closed,
            ProposeError::Disputed => Code::Disputed,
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
            ReadError::Disputed => Code::Disputed,
            _ => Code::Elsewhere,
        };
        code.because(error)
    }
}

/// The most sessions that one request closes. The others expire.
const CLOSED_MAX: usize = 1024;

/// An urgent command does not count against `bytes_max`, so a larger one is ordinary.
pub(super) const URGENT_BYTES_MAX: usize = 4 << 10;
