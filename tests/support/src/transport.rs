//! A transport that wraps another, and observes or changes a part of its behaviour.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_transport::error::{AddressError, RegisterError};
use quorate_transport::{
    Access, Body, CallError, Handler, Incoming, Message, NodeId, NodeIdentity, ProtocolId, Registration,
    SendError, Status, StatusCode, Transport,
};

/// Which methods of [`Transport`] reach the inner transport. The others keep the trait's defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Forward {
    /// Only the required methods.
    Required,
    /// Also `advertised_address` and `dial`.
    Dialing,
    /// All methods, through [`Transport::wrapped`].
    All,
}

/// A transport that forwards to another, and calls the hooks that a test sets.
pub struct Wrapper {
    inner: Box<dyn Transport>,
    forward: Forward,
    on_send: Option<SendHook>,
    on_peer_address: Option<AddressHook>,
    duplicate_nodes: Option<DuplicatesHook>,
    is_unknown_request: Option<IsUnknownRequest>,
}

/// Whether the server is to reject a request from a node as one that it cannot decode.
pub type IsUnknownRequest = fn(NodeId, &[u8]) -> bool;

type SendHook = Box<dyn Fn(&Message) + Send + Sync>;
type AddressHook = Box<dyn Fn(NodeId, &str) + Send + Sync>;
type DuplicatesHook = Box<dyn Fn() -> Vec<NodeId> + Send + Sync>;

impl Wrapper {
    /// A wrapper with no hooks.
    pub fn new(inner: impl Transport, forward: Forward) -> Self {
        Self {
            inner: Box::new(inner),
            forward,
            on_send: None,
            on_peer_address: None,
            duplicate_nodes: None,
            is_unknown_request: None,
        }
    }

    /// Shows each one-way message to `hook` before it is sent.
    #[must_use]
    pub fn on_send(mut self, hook: impl Fn(&Message) + Send + Sync + 'static) -> Self {
        self.on_send = Some(Box::new(hook));
        self
    }

    /// Accepts each peer address, and gives it to `hook` instead of the inner transport.
    #[must_use]
    pub fn on_peer_address(mut self, hook: impl Fn(NodeId, &str) + Send + Sync + 'static) -> Self {
        self.on_peer_address = Some(Box::new(hook));
        self
    }

    /// Reports the result of `hook` as the node IDs that two processes use.
    #[must_use]
    pub fn with_duplicate_nodes(mut self, hook: impl Fn() -> Vec<NodeId> + Send + Sync + 'static) -> Self {
        self.duplicate_nodes = Some(Box::new(hook));
        self
    }

    /// Gives callers the access that credentials would: node 200 may read, 201 write and 202 administer.
    ///
    /// Other nodes are members. Their requests are rejected if `is_unknown_request` holds, as by an earlier
    /// release. Handlers receive no one-way messages.
    #[must_use]
    pub fn with_client_access(mut self, is_unknown_request: IsUnknownRequest) -> Self {
        self.is_unknown_request = Some(is_unknown_request);
        self
    }
}

#[async_trait]
impl Transport for Wrapper {
    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        if let Some(hook) = &self.on_send {
            hook(&message);
        }
        self.inner.try_send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        self.inner.call(to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        mut handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        if let Some(is_unknown_request) = self.is_unknown_request {
            handler = Arc::new(ClientAccess { inner: handler, is_unknown_request });
        }
        self.inner.register(protocol, handler)
    }

    fn wrapped(&self) -> Option<&dyn Transport> {
        (self.forward == Forward::All).then_some(&*self.inner)
    }

    fn duplicate_nodes(&self) -> Vec<NodeId> {
        match &self.duplicate_nodes {
            Some(hook) => hook(),
            None => self.wrapped().map_or_else(Vec::new, Transport::duplicate_nodes),
        }
    }

    fn advertised_address(&self) -> Option<String> {
        match self.forward {
            Forward::Required => None,
            Forward::Dialing | Forward::All => self.inner.advertised_address(),
        }
    }

    fn set_peer_address(&self, peer: NodeId, address: &str) -> Result<(), AddressError> {
        if let Some(hook) = &self.on_peer_address {
            hook(peer, address);
            return Ok(());
        }
        self.wrapped().ok_or(AddressError::Unsupported)?.set_peer_address(peer, address)
    }

    fn can_dial(&self) -> bool {
        self.forward != Forward::Required
    }

    async fn dial(&self, address: &str) -> Result<NodeId, AddressError> {
        match self.forward {
            Forward::Required => Err(AddressError::Unsupported),
            Forward::Dialing | Forward::All => self.inner.dial(address).await,
        }
    }
}

/// The handler behind [`Wrapper::with_client_access`].
struct ClientAccess {
    inner: Arc<dyn Handler>,
    is_unknown_request: IsUnknownRequest,
}

#[async_trait]
impl Handler for ClientAccess {
    async fn on_call(&self, from: NodeIdentity, mut call: Incoming) -> Result<Body, Status> {
        assert!(self.inner.accepts_clients());
        call.access = match from.node.get() {
            200 => Access::Read,
            201 => Access::Write,
            202 => Access::Administer,
            _ if (self.is_unknown_request)(from.node, &call.body) => {
                return Err(Status::new(StatusCode::Rejected, "invalid request"));
            }
            _ => Access::Member,
        };
        self.inner.on_call(from, call).await
    }
}
