//! Typed calls on top of [`Transport::call`].

mod encoding;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{NodeId, Outcome, Schema};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use self::encoding::Encoding;
use crate::backend::{Letter, Registry};
use crate::codec::CodecError;
use crate::error::RegisterError;
use crate::{
    Body, CallError, Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, Registration, Status,
    StatusCode, Transport,
};

/// A typed request/response protocol: serde values in place of bytes, and an async closure as the server.
///
/// ```
/// # #[cfg(not(feature = "memory"))]
/// # fn main() {}
/// # #[cfg(feature = "memory")]
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_transport::{ClusterId, MemoryNetwork, NodeId, ProtocolId, Rpc};
///
/// const GREET: Rpc<String, String> = Rpc::named(ProtocolId::USER);
///
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let (client, server) = (network.join(NodeId::new(1)), network.join(NodeId::new(2)));
/// let _registration =
///     GREET.serve(&server, async |_from, name| Ok(format!("hello, {name}")))?;
/// assert_eq!(GREET.call(&client, NodeId::new(2), &"Ada".to_owned()).await?, "hello, Ada");
/// # Ok(()) }
/// ```
///
/// For several operations, make the request an enum. For typed application errors, make the response a
/// `Result`.
///
/// The names of fields and variants are sent, so that the types can [change between releases](Self::named).
/// A value can have 128 levels of nesting, and up to 16 MiB and the transport's
/// [`body_max`](Transport::body_max).
#[doc(alias = "typed", alias = "service")]
pub struct Rpc<Request, Response> {
    protocol: ProtocolId,
    lane: Lane,
    timeout: Duration,
    encoding: Encoding,
    schema: Schema,
    types: PhantomData<fn(Request) -> Response>,
}

impl<Request, Response> Rpc<Request, Response> {
    /// Declares a protocol that sends the names of fields and variants. Its calls use the normal lane and
    /// time out after 10 s.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_transport::{ProtocolId, Rpc};
    ///
    /// // The client and the server share this declaration.
    /// const ADD: Rpc<(u32, u32), u64> =
    ///     Rpc::named(ProtocolId::USER).within(Duration::from_secs(1));
    /// ```
    ///
    /// The two sides may run different releases, whose types differ as
    /// [`SelfDescribing`](crate::codec::SelfDescribing) allows:
    ///
    /// - A server rejects a request with a variant that its type lacks, or with a value in a field that its
    ///   type lacks. The call is then not done. `None` is no value, so make a new field an `Option`.
    /// - A caller ignores the fields of a response that its type lacks. A response that it cannot read is
    ///   [`RpcError::Response`].
    #[doc(alias("new", "self-describing", "schema evolution"))]
    pub const fn named(protocol: ProtocolId) -> Self {
        Self {
            protocol,
            lane: Lane::Normal,
            timeout: Duration::from_secs(10),
            encoding: Encoding::SelfDescribing,
            schema: Schema::exact(),
            types: PhantomData,
        }
    }

    /// For `quorate`: a protocol whose types never change, in bincode.
    #[doc(hidden)]
    pub const fn frozen(protocol: ProtocolId) -> Self {
        Self { encoding: Encoding::Bincode, ..Self::named(protocol) }
    }

    /// Sends a request and waits for the response.
    ///
    /// `to` can be the caller's own node. That call has the same encoding, timeout and size limits, and counts
    /// towards the protocol's limit on concurrent calls. It uses no connection, so the wrappers that count or
    /// delay outgoing calls do not see it. Your own transport needs [`Transport::registry`] for it.
    ///
    /// ```
    /// use quorate_transport::error::RpcError;
    /// use quorate_transport::{NodeId, ProtocolId, Rpc, Transport};
    ///
    /// const GREET: Rpc<String, String> = Rpc::named(ProtocolId::USER);
    ///
    /// async fn greet(transport: &dyn Transport) -> Result<String, RpcError> {
    ///     GREET.call(transport, NodeId::new(2), &"Ada".to_owned()).await
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// As for [`Transport::call`].
    ///
    /// # Errors
    ///
    /// An [`RpcError`]. Check its [`outcome`](RpcError::outcome) before retrying.
    pub async fn call(
        self,
        transport: &dyn Transport,
        to: NodeId,
        request: &Request,
    ) -> Result<Response, RpcError>
    where
        Request: Serialize,
        Response: DeserializeOwned,
    {
        let body = self.encoding.encode(request).map_err(RpcError::Request)?;
        let message = Message::new(self.protocol, body).on_lane(self.lane).within(self.timeout);
        let response = match transport.registry() {
            Some(registry) if to == transport.local().node => {
                call_own_node(transport, registry, message).await?
            }
            _ => transport.call(to, message).await?,
        };
        self.encoding.decode(&response).map_err(RpcError::Response)
    }

    /// Answers requests with `handler` until the returned guard is dropped. The notes on [`Handler::on_call`]
    /// apply.
    ///
    /// A request that does not decode gets [`StatusCode::Rejected`] without reaching the handler. To share
    /// state, clone it into each future:
    /// `move |_, request| { let state = state.clone(); async move { .. } }`.
    ///
    /// ```
    /// use quorate_transport::error::RegisterError;
    /// use quorate_transport::{ProtocolId, Registration, Rpc, Transport};
    ///
    /// const GREET: Rpc<String, String> = Rpc::named(ProtocolId::USER);
    ///
    /// /// Keep the registration: dropping it removes the handler.
    /// fn serve(transport: &dyn Transport) -> Result<Registration, RegisterError> {
    ///     GREET.serve(transport, async |_from, name| Ok(format!("hello, {name}")))
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`Transport::register`].
    pub fn serve<F, Answer>(
        self,
        transport: &dyn Transport,
        handler: F,
    ) -> Result<Registration, RegisterError>
    where
        Request: Serialize + DeserializeOwned + Send + 'static,
        Response: Serialize + 'static,
        F: Fn(NodeIdentity, Request) -> Answer + Send + Sync + 'static,
        Answer: Future<Output = Result<Response, Status>> + Send,
    {
        let server = Server { handler, encoding: self.encoding, schema: self.schema, types: self.types };
        transport.register(self.protocol, Arc::new(server))
    }

    /// Sets what the server does with the fields of a request that its type lacks. The default is
    /// [`Schema::exact`]. Declare a field as [removed](Schema::removed) while older callers still set it.
    #[must_use]
    pub const fn schema(self, schema: Schema) -> Self {
        Self { schema, ..self }
    }

    /// Sets the timeout of each call. `Duration::MAX` means no limit.
    #[doc(alias = "timeout")]
    #[must_use]
    pub const fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// For `quorate`, whose routed call shares the timeout among its attempts.
    #[doc(hidden)]
    pub const fn timeout(self) -> Duration {
        self.timeout
    }

    /// Sets the lane of the calls.
    #[must_use]
    pub const fn on_lane(self, lane: Lane) -> Self {
        Self { lane, ..self }
    }
}

async fn call_own_node(
    transport: &dyn Transport,
    registry: &Registry,
    message: Message,
) -> Result<Bytes, CallError> {
    // A request that a peer would refuse must not work only while this node owns its key.
    let max = transport.body_max();
    if message.body.len() > max {
        return Err(CallError::TooLarge { len: message.body.len(), max });
    }
    let (letter, reply) = Letter::request(message)?;
    if let Some(handling) = letter.open(*transport.local(), registry, max) {
        // As on a peer, the handler goes on while the caller is not polled. It ends when `reply` is dropped.
        tokio::spawn(async move { handling.await.send() });
    }
    reply.wait().await
}

impl<Request, Response> Clone for Rpc<Request, Response> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Request, Response> Copy for Rpc<Request, Response> {}

impl<Request, Response> fmt::Debug for Rpc<Request, Response> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Rpc({}, {:?} lane, within {:?})", self.protocol, self.lane, self.timeout)
    }
}

/// An error from [`Rpc::call`].
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum RpcError {
    /// The request could not be encoded.
    #[error("request not sent: {0}")]
    Request(CodecError),
    /// The call failed, or the server returned a [`Status`].
    #[error(transparent)]
    Call(#[from] CallError),
    /// The server handled the request, but its response could not be decoded.
    #[error("the request was handled, but its response is unreadable: {0}")]
    Response(CodecError),
}

impl RpcError {
    /// Returns whether the request may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Request(_) => Outcome::NotDone,
            Self::Call(error) => error.outcome(),
            Self::Response(_) => Outcome::Unknown,
        }
    }
}

quorate_core::impl_has_outcome!(RpcError);

struct Server<F, Request, Response> {
    handler: F,
    encoding: Encoding,
    schema: Schema,
    types: PhantomData<fn(Request) -> Response>,
}

#[async_trait]
impl<F, Answer, Request, Response> Handler for Server<F, Request, Response>
where
    Request: Serialize + DeserializeOwned + Send + 'static,
    Response: Serialize + 'static,
    F: Fn(NodeIdentity, Request) -> Answer + Send + Sync + 'static,
    Answer: Future<Output = Result<Response, Status>> + Send,
{
    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let request = self
            .encoding
            .decode_request(&call.body, self.schema)
            .map_err(|error| Status::new(StatusCode::Rejected, format!("invalid request: {error}")))?;
        let response = (self.handler)(from, request).await?;
        let body = self
            .encoding
            .encode(&response)
            .map_err(|error| Status::new(StatusCode::Failed, format!("response not sent: {error}")))?;
        Ok(body.into())
    }
}
