//! The user's code between a client and a node, and the calls that reach it.

use std::fmt::{self, Display};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{HasOutcome, NodeId, Outcome};
use quorate_raft::Node;
use quorate_transport::{
    Body, Codec, Handler, Incoming, Message, NodeIdentity, ProtocolId, Status, StatusCode, Transport,
};
use serde::{Deserialize, Serialize};

use crate::machine::{CODEC, CallKind, Machine, Value, decode, decode_command};

/// The code that handles requests on each node, such as the body of an HTTP handler.
///
/// A simulated client sends each request once, to a random member. To its clients, the service must behave as the state
/// machine does: each command takes effect at most once, and each query is linearizable.
///
/// Propose a client's command unchanged, because the harness finds its log entry by comparing commands. The service may
/// also propose commands of its own, if they differ from those that the generator makes.
///
/// ```
/// use quorate_harness::raft::Node;
/// use quorate_harness::{Machine, Service, ServiceError};
///
/// struct LocalReads;
///
/// impl<S: Machine> Service<S> for LocalReads {
///     async fn query(&self, node: &Node<S>, query: S::Query) -> Result<S::Answer, ServiceError> {
///         Ok(node.local(|state| state.query(query)).await?) // The harness finds this stale read.
///     }
/// }
/// ```
pub trait Service<S: Machine>: Send + Sync + 'static {
    /// Handles a command. The default is [`Node::propose`]. For a `SerdeStateMachine`, its type is
    /// [`Typed<YourCommand>`](quorate_raft::state_machine::Typed).
    fn command(
        &self,
        node: &Node<S>,
        command: S::Command,
    ) -> impl Future<Output = Result<S::Response, ServiceError>> + Send {
        async { Ok(node.propose(command).await?) }
    }

    /// Handles a query. The default is [`Node::read`].
    fn query(
        &self,
        node: &Node<S>,
        query: S::Query,
    ) -> impl Future<Output = Result<S::Answer, ServiceError>> + Send {
        async { Ok(node.read(|state| state.query(query)).await?) }
    }
}

/// The default handlers, for a service that only runs background tasks.
impl<S: Machine> Service<S> for () {}

/// A failed request. `?` converts any error that has an [outcome](HasOutcome), as those of Raft do.
///
/// The harness checks that a request which failed as not done has no effect.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServiceError {
    pub(crate) is_not_done: bool,
    message: String,
}

impl ServiceError {
    /// The request did not and will not take effect.
    pub fn not_done(message: impl Display) -> Self {
        Self { is_not_done: true, message: message.to_string() }
    }

    /// The request may have taken effect, or may do so later.
    pub fn unknown(message: impl Display) -> Self {
        Self { is_not_done: false, message: message.to_string() }
    }
}

impl<E: HasOutcome + Display> From<E> for ServiceError {
    fn from(error: E) -> Self {
        Self { is_not_done: error.outcome() == Outcome::NotDone, message: error.to_string() }
    }
}

impl Display for ServiceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ServiceError {}

/// Serves [`call`]s on one node.
pub(crate) struct Frontend<S: Machine, V> {
    pub(crate) node: Node<S>,
    pub(crate) service: V,
}

/// The encoded output and its text.
type Reply = Result<(Bytes, String), ServiceError>;

impl<S: Machine, V: Service<S>> Frontend<S, V> {
    async fn handle(&self, call: Incoming) -> Reply {
        let output = if call.channel == CallKind::Command as u64 {
            let command = decode_command(&call.body).map_err(ServiceError::not_done)?;
            Value::of(&self.service.command(&self.node, command).await?)
        } else {
            let query = decode(&call.body).map_err(ServiceError::not_done)?;
            Value::of(&self.service.query(&self.node, query).await?)
        };
        output.map(|Value { bytes, text }| (bytes, text)).map_err(ServiceError::unknown)
    }
}

#[async_trait::async_trait]
impl<S: Machine, V: Service<S>> Handler for Frontend<S, V> {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let reply = CODEC.encode(&self.handle(call).await);
        reply.map(Body::from).map_err(|error| Status::new(StatusCode::Failed, error.to_string()))
    }
}

/// Sends a request to a node's service, once.
pub(crate) async fn call(
    transport: &dyn Transport,
    to: NodeId,
    kind: CallKind,
    input: Bytes,
) -> Result<Value, ServiceError> {
    let message = Message::new(SERVICE_PROTOCOL, input).on_channel(kind as u64).within(CALL_TIMEOUT);
    let reply: Reply = decode(&transport.call(to, message).await?).map_err(ServiceError::unknown)?;
    reply.map(|(bytes, text)| Value { bytes, text })
}

pub(crate) fn describe_call(call: &Incoming) -> Option<String> {
    let kind = if call.channel == CallKind::Command as u64 { "command" } else { "query" };
    (call.protocol == SERVICE_PROTOCOL).then(|| format!("Service::{kind}"))
}

pub(crate) fn describe_answer(answer: &Incoming) -> Option<String> {
    let reply: Reply = (answer.protocol == SERVICE_PROTOCOL).then(|| decode(&answer.body).ok())??;
    Some(reply.map_or_else(|error| format!("error: {error}"), |(_, text)| text))
}

/// Just below the IDs of applications. It is never used outside a simulation.
pub(crate) const SERVICE_PROTOCOL: ProtocolId = ProtocolId::new(ProtocolId::USER.get() - 1);
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
