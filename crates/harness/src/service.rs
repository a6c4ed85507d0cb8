//! The user's code between a client and a node, and the calls that reach it.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use quorate_core::{HasOutcome, NodeId, Outcome};
use quorate_raft::Node;
use quorate_sim::driver::Boot;
use quorate_transport::codec::Codec;
use quorate_transport::{
    Body, Handler, Incoming, Message, NodeIdentity, ProtocolId, Status, StatusCode, Transport,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::journal::{Moment, SharedJournal};
use crate::machine::{CODEC, CallKind, Machine, Value, decode, decode_command};
use crate::panics::While;
use crate::report::text::short;

/// The code that handles requests on each node, such as the body of an HTTP handler.
///
/// A simulated client sends each request once, to a random member. To its clients, the service must behave as
/// the state machine does: each command takes effect at most once, and each query is linearizable. When a
/// client gives up, half of the runs drop the handler's future, and the others let it run on.
///
/// The harness finds a command's log entry by [comparing commands](crate::Harness::same_command). The service
/// may also propose commands of its own, if they differ from those that the generator makes.
///
/// ```
/// use quorate_harness::raft::Node;
/// use quorate_harness::{Harness, Machine, Service, ServiceError};
///
/// struct LocalReads;
///
/// impl<S: Machine> Service<S> for LocalReads {
///     async fn query(&self, node: &Node<S>, query: S::Query) -> Result<S::Answer, ServiceError> {
///         Ok(node.local(|state| state.query(query)).await?) // The harness finds this stale read.
///     }
/// }
///
/// fn check<S: Machine>(harness: Harness<S>) {
///     harness.service(|_node, _boot| LocalReads).check();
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

/// Runs and records the handlers of one process.
pub(crate) struct Handlers {
    node: NodeId,
    journal: SharedJournal,
    /// Takes the handlers, if they are to outlast their callers. Each call of the plan adds at most one.
    detached: Option<mpsc::UnboundedSender<BoxFuture<'static, ()>>>,
}

impl Handlers {
    pub(crate) fn new(boot: &Boot, journal: SharedJournal, outlast_callers: bool) -> Self {
        let detached = outlast_callers.then(|| {
            let (sender, mut handlers) = mpsc::unbounded_channel();
            boot.spawn(
                stream::poll_fn(move |cx| handlers.poll_recv(cx))
                    .for_each_concurrent(None, |handler| handler),
            );
            sender
        });
        Self { node: boot.node, journal, detached }
    }

    async fn record<T>(&self, input: &str, handler: impl Future<Output = T>) -> T {
        let running = self.begin(input);
        let _while = While(|| running.text.clone());
        handler.await
    }

    fn begin(&self, input: &str) -> Running<'_> {
        let text = format!("node {} handles {}", self.node, short(input));
        let mut journal = self.journal.lock();
        let start = journal.now();
        journal.handlers.insert(start, text.clone());
        Running { journal: &self.journal, start, text }
    }
}

/// A handler that the journal lists until this is dropped.
struct Running<'a> {
    journal: &'a SharedJournal,
    start: Moment,
    text: String,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.journal.lock().handlers.remove(&self.start);
    }
}

/// Serves [`call`]s on one node.
pub(crate) struct Frontend {
    /// [`Backend::handle`], with the user's types erased.
    handle: Box<dyn Fn(Incoming) -> BoxFuture<'static, Reply> + Send + Sync>,
    /// [`Handlers::detached`].
    detached: Option<mpsc::UnboundedSender<BoxFuture<'static, ()>>>,
}

struct Backend<S: Machine, V> {
    node: Node<S>,
    service: V,
    handlers: Handlers,
}

/// The encoded output and its text.
type Reply = Result<(Bytes, String), ServiceError>;

impl Frontend {
    pub(crate) fn start<S: Machine>(
        node: &Node<S>,
        service: impl Service<S>,
        handlers: Handlers,
    ) -> Arc<dyn Handler> {
        let detached = handlers.detached.clone();
        let backend = Arc::new(Backend { node: node.clone(), service, handlers });
        Arc::new(Self { handle: Box::new(move |call| Box::pin(Arc::clone(&backend).handle(call))), detached })
    }
}

impl<S: Machine, V: Service<S>> Backend<S, V> {
    async fn handle(self: Arc<Self>, call: Incoming) -> Reply {
        let Self { node, service, handlers } = &*self;
        let output = if call.channel == CallKind::Command as u64 {
            let command = decode_command(&call.body).map_err(ServiceError::not_done)?;
            let input = Value::of_command(&command).map_err(ServiceError::not_done)?.text;
            Value::of(&handlers.record(&input, async { service.command(node, command).await }).await?)
        } else {
            let query: S::Query = decode(&call.body).map_err(ServiceError::not_done)?;
            let input = format!("the query {query:?}");
            Value::of(&handlers.record(&input, async { service.query(node, query).await }).await?)
        };
        output.map(|Value { bytes, text }| (bytes, text)).map_err(ServiceError::unknown)
    }
}

#[async_trait::async_trait]
impl Handler for Frontend {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let handler = (self.handle)(call);
        let reply = match &self.detached {
            None => handler.await,
            Some(detached) => {
                let (sender, reply) = oneshot::channel();
                drop(detached.send(Box::pin(async { drop(sender.send(handler.await)) })));
                reply.await.unwrap_or_else(|_| Err(ServiceError::unknown("the node has crashed")))
            }
        };
        CODEC
            .encode(&reply)
            .map(Body::from)
            .map_err(|error| Status::new(StatusCode::Failed, error.to_string()))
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
