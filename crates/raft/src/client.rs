//! Calls from processes outside the group: exactly-once commands, queries, the change feed and
//! administration.
//!
//! Each member calls [`Node::serve`], and other processes use a [`Client`]. The
//! [manual](crate::manual::clients) has an example, the guarantees and the limits.

// A command passes through `sessions`, which numbers it; `link`, which retries it; `servers`, which chooses a
// server; and `exchange`, which makes one attempt. On the member, `server` admits it and proposes it to the
// node.

mod admin;
mod attempt;
mod config;
mod consistency;
mod error;
mod exchange;
pub(crate) mod feed;
mod link;
mod local;
mod measures;
mod poll_state;
mod polls;
mod protocol;
mod server;
mod servers;
mod service;
mod sessions;
mod task;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Checkable;
use quorate_transport::Transport;
use tokio::time::Instant;

pub use self::admin::{Admin, MemberHealth};
use self::attempt::Answer;
pub use self::config::{ClientConfig, ServerConfig};
pub use self::consistency::Consistency;
pub use self::error::ClientError;
use self::feed::Subscription;
use self::feed::streams::{Origin, Streams};
pub(crate) use self::link::Link;
use self::link::{Attempts, Effect, Route};
use self::protocol::Request;
pub(crate) use self::protocol::describe;
pub use self::protocol::{CLIENT_PROTOCOL, FEED_PROTOCOL};
pub use self::server::Server;
#[doc(hidden)]
pub use self::server::ServiceNames;
pub use self::servers::{Choice, Servers};
pub use self::service::{Queryable, Service};
pub(crate) use self::sessions::Borrowed;
use self::sessions::Sessions;
#[doc(hidden)]
pub use self::task::{in_task, runtime_id};
use crate::node::feed::Source;
use crate::node::{self, Node};
use crate::types::entry::Index;
use crate::types::read_token::ReadToken;
use crate::types::state_machine::{Command, QueryContext, StateMachine};
use crate::types::typed;
#[doc(hidden)]
pub use measures::Measures;

/// A client of a Raft group whose members [serve](Node::serve). Clones share the connections and the
/// sessions.
///
/// It follows the leader and changes of the members, and retries each call within its
/// [timeout](ClientConfig::timeout). It stays with the cluster that it first reaches, or with one that is
/// restored or recovered from that. A call or a subscription that is not being polled blocks no other.
#[doc(alias("remote client", "exactly once"))]
pub struct Client<S> {
    sessions: Arc<Sessions>,
    streams: Arc<Streams>,
    /// When its commands and queries time out, if that does not count from their start.
    deadline: Option<Instant>,
    machine: PhantomData<fn() -> S>,
}

impl<S: Service> Client<S> {
    /// Creates a client of group 0 on the servers behind `seed`, as for [`Servers::from_seed`]. It connects
    /// on first use.
    ///
    /// # Errors
    ///
    /// [`ClientError::Config`] for a seed that the transport cannot dial.
    pub fn connect(transport: Arc<dyn Transport>, seed: impl AsRef<str>) -> Result<Self, ClientError> {
        Self::with_config(Servers::from_seed(transport, seed)?, ClientConfig::default())
    }

    /// Creates a client with other settings, or with a [list of servers](Servers::from_list).
    ///
    /// # Errors
    ///
    /// [`ClientError::Config`] for an invalid setting.
    pub fn with_config(servers: Servers, config: ClientConfig) -> Result<Self, ClientError> {
        config.check()?;
        Ok(Self::new(Link::new(Route::Remote(Box::new(servers)), config)))
    }

    /// Like [`with_config`](Self::with_config), with errors and logs that name the group's service. It is for
    /// `quorate::Cluster`.
    #[doc(hidden)]
    pub fn of_service(servers: Servers, config: ClientConfig, name: &str) -> Result<Self, ClientError> {
        config.check()?;
        let link = Link::new(Route::Remote(Box::new(servers)), config);
        link.exchange.service.get_or_init(|| name.to_owned());
        Ok(Self::new(link))
    }

    /// Creates a client that calls a node of this process directly, and keeps it running.
    pub fn local(node: &Node<S>) -> Self {
        let group = node.any.endpoint().map_or(0, |(_, group)| group);
        // No transport limits its subscriptions.
        let config = ClientConfig { group, subscriptions_max: 1 << 16, ..ClientConfig::default() };
        Self::new(Link::new(Route::Local(server::local(node)), config))
    }

    fn new(link: Arc<Link>) -> Self {
        let streams = Streams::new(Origin::Client(Arc::clone(&link)));
        Self { sessions: Sessions::new(link), streams, deadline: None, machine: PhantomData }
    }

    /// Replicates a command and returns its response. However often it is retried, it is applied once.
    ///
    /// Concurrent commands may be applied in any order.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the command may still be applied, once.
    ///
    /// # Errors
    ///
    /// [`ClientError`]. After [`ClientError::Indeterminate`], proposing again makes a new command.
    pub async fn propose(&self, command: impl Into<S::Command>) -> Result<S::Response, ClientError> {
        let command = encode::<S>(command.into())?;
        self.response(self.sessions.propose_in_turn(command, self.attempts()).await?)
    }

    /// Replicates a small, idempotent command ahead of this client's other calls, such as the renewal of a
    /// lease.
    ///
    /// It waits in no queue of the client, and has its own limits on the server. It needs no session, so a
    /// retry **may apply it more than once**, also after the call has returned or was cancelled.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    #[doc(alias("priority", "keep alive"))]
    pub async fn propose_urgent(&self, command: impl Into<S::Command>) -> Result<S::Response, ClientError> {
        let (version, command) = encode::<S>(command.into())?;
        let request = Request::Propose { once: None, version, command, is_urgent: true };
        self.response(self.link().send_now(&request, Effect::Idempotent, self.attempts()).await?)
    }

    /// A command cannot be applied after a later one that uses the same `session`. The caller must keep
    /// polling.
    pub(crate) async fn propose_in(
        &self,
        session: &mut Option<Borrowed>,
        command: S::Command,
        is_urgent: bool,
    ) -> Result<S::Response, ClientError> {
        let command = encode::<S>(command)?;
        let attempts = self.attempts();
        let _permit = if is_urgent { None } else { Some(attempts.acquire(&self.link().calls).await?) };
        self.response(self.sessions.propose(session, command, is_urgent, attempts).await?)
    }

    /// Runs a linearizable query.
    ///
    /// # Cancel safety
    ///
    /// The call has no effect.
    ///
    /// # Errors
    ///
    /// [`ClientError`]. Retrying is safe.
    pub async fn query(&self, query: S::Query) -> Result<S::Answer, ClientError> {
        self.query_with(Consistency::Linearizable, query).await
    }

    /// Runs a query at a consistency level. See [`query`](Self::query).
    ///
    /// # Errors
    ///
    /// As for [`query`](Self::query).
    pub async fn query_with(
        &self,
        consistency: Consistency,
        query: S::Query,
    ) -> Result<S::Answer, ClientError> {
        Ok(self.ask(consistency, query).await?.0)
    }

    /// A token that covers this client's commands and answers so far. Another process can
    /// [adopt](Self::adopt_token) it.
    pub fn read_token(&self) -> ReadToken {
        self.link().token()
    }

    /// Makes this client's sequential queries reflect all that `token` covers.
    pub fn adopt_token(&self, token: ReadToken) {
        self.link().advance(token);
    }

    /// The group's administration, over the same connection.
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(self.link()))
    }

    /// Closes the idle sessions, which frees their memory in the cluster. Dropping the last clone does the
    /// same, but does not wait. The client stays usable.
    ///
    /// # Errors
    ///
    /// [`ClientError`]. The sessions then expire after the servers' `session_timeout`.
    pub async fn close(&self) -> Result<(), ClientError> {
        self.sessions.close().await
    }

    /// Also returns the position of the state that gave the answer.
    async fn ask(
        &self,
        consistency: Consistency,
        query: S::Query,
    ) -> Result<(S::Answer, ReadToken), ClientError> {
        let query = typed::encode(&query).map_err(|error| ClientError::Codec(error.0))?;
        let Answer { bytes, token, .. } = self.link().query(consistency, query, self.attempts()).await?;
        let answer =
            typed::decode(&bytes).map_err(|error| ClientError::Codec(format!("the answer: {}", error.0)))?;
        Ok((answer, token))
    }

    fn response(&self, Answer { bytes, response, token, .. }: Answer) -> Result<S::Response, ClientError> {
        self.adopt_token(token);
        match response {
            Some(slot) => Ok(node::response::<S>(slot)),
            None => typed::decode(&bytes).map_err(|error| ClientError::ResponseLost(error.0)),
        }
    }

    fn attempts(&self) -> Attempts {
        let mut attempts = self.link().attempts();
        attempts.deadline = self.deadline.unwrap_or(attempts.deadline);
        attempts
    }

    fn link(&self) -> &Arc<Link> {
        &self.sessions.link
    }
}

/// The shortcuts of `quorate-kv`.
#[doc(hidden)]
impl<S: Service> Client<S> {
    /// Like [`propose`](Self::propose), for the encoding of a command that needs no application version.
    pub async fn propose_encoded(&self, command: Bytes) -> Result<S::Response, ClientError> {
        self.response(self.sessions.propose_in_turn((0, command), self.attempts()).await?)
    }

    /// Like [`propose_urgent`](Self::propose_urgent), but a local client whose node is slow to answer also
    /// asks another member's server. Its own node may then not have applied the command when the call
    /// returns, and sequential queries do not wait for that.
    pub async fn propose_urgent_hedged(&self, command: S::Command) -> Result<S::Response, ClientError> {
        let (version, command) = encode::<S>(command)?;
        let request = Request::Propose { once: None, version, command, is_urgent: true };
        // Boxed, to keep the future of other calls small.
        self.response(Box::pin(self.link().send_hedged(&request, self.attempts())).await?)
    }

    /// When a call that starts now times out.
    pub fn deadline(&self) -> Instant {
        self.attempts().deadline
    }

    /// A clone whose commands and queries time out at `deadline`, to continue a call that began earlier.
    #[must_use]
    pub fn with_deadline(&self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self.clone() }
    }

    /// Whether it was made by [`local`](Self::local).
    pub fn is_local(&self) -> bool {
        matches!(self.link().route, Route::Local(_))
    }

    /// Like [`query_with`](Self::query_with), but it encodes nothing. The client must be
    /// [local](Self::is_local).
    pub async fn query_locally(
        &self,
        consistency: Consistency,
        query: S::Query,
    ) -> Result<S::Answer, ClientError>
    where
        S::Query: Clone,
    {
        let read = move |state: &dyn std::any::Any, context: &QueryContext| {
            node::downcast::<S>(state).query_with_context(query, context)
        };
        self.link().read_locally(consistency, read, self.attempts()).await
    }
}

impl<S: Service + Source> Client<S> {
    /// Follows the [change feed](crate::manual::change_feed) from a log index, inclusive, across changes of
    /// server.
    #[doc(alias("watch", "change feed"))]
    pub fn subscribe(&self, from: Index) -> Subscription<S::Event> {
        Subscription::new(Arc::clone(&self.streams), from, ReadToken::default())
    }

    /// Runs a linearizable query, and subscribes to exactly the events that follow the state that it saw. Use
    /// it to start, and again after a gap.
    ///
    /// # Errors
    ///
    /// As for [`query`](Self::query).
    #[doc(alias("resynchronize", "list and watch"))]
    pub async fn query_and_subscribe(
        &self,
        query: S::Query,
    ) -> Result<(S::Answer, Subscription<S::Event>), ClientError> {
        let (answer, token) = self.ask(Consistency::Linearizable, query).await?;
        Ok((answer, Subscription::new(Arc::clone(&self.streams), token.index.saturating_add(1), token)))
    }
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        Self {
            sessions: Arc::clone(&self.sessions),
            streams: Arc::clone(&self.streams),
            deadline: self.deadline,
            machine: PhantomData,
        }
    }
}

impl<S> fmt::Debug for Client<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("config", &self.sessions.link.config).finish_non_exhaustive()
    }
}

/// The application version that a command needs, and its bytes.
fn encode<S: StateMachine>(command: S::Command) -> Result<(u32, Bytes), ClientError> {
    let bytes = command.encode();
    Ok((S::required_version(&command), bytes.map_err(|error| ClientError::Codec(error.to_string()))?))
}
