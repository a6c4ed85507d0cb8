//! Typed calls between members, including from a node to itself.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_transport::backend::Registry;
use quorate_transport::error::{Reason, RegisterError, RpcError};
use quorate_transport::{
    CallError, Handler, Message, NodeIdentity, ProtocolId, Registration, Rpc, SendError, Status, StatusCode,
    Transport,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Cluster, Error};

/// # Calls between nodes
impl Cluster {
    /// Answers [calls](Self::call) from all members, including this one, until the node stops. Clients with
    /// the `client_secret` cannot call.
    ///
    /// A node that stops gives its open calls 5 s to finish, and refuses further ones as not done.
    ///
    /// ```
    /// use quorate::transport::{ProtocolId, Rpc};
    ///
    /// const GREET: Rpc<String, String> = Rpc::named(ProtocolId::USER);
    ///
    /// async fn greet_all(cluster: &quorate::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    ///     cluster.serve(GREET, async |_from, name| Ok(format!("hello, {name}")))?;
    ///     for member in cluster.members().await?.nodes {
    ///         println!("{}", cluster.call(GREET, member.id, &"Ada".to_owned()).await?);
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Start`] if the protocol already has a handler, or the node has stopped.
    pub fn serve<Request, Response, Answer>(
        &self,
        rpc: Rpc<Request, Response>,
        handler: impl Fn(NodeIdentity, Request) -> Answer + Send + Sync + 'static,
    ) -> Result<(), Error>
    where
        Request: Serialize + DeserializeOwned + Send + 'static,
        Response: Serialize + 'static,
        Answer: Future<Output = Result<Response, Status>> + Send,
    {
        let failed = |error| Error::start(format!("the handler of {rpc:?}"), error);
        let transport = self.loopback().ok_or(RegisterError::Closed).map_err(failed)?;
        let open_calls = self.handles.lock().open_calls.clone();
        let counted = move |from, request| {
            let accepted = open_calls.admit().map(|open| (open, handler(from, request)));
            async move {
                let (_open, answer) =
                    accepted.ok_or_else(|| Status::new(StatusCode::Rejected, "the node is stopping"))?;
                answer.await
            }
        };
        let registration = rpc.serve(&transport, counted).map_err(failed)?;
        self.handles.lock().call_handlers.push(registration);
        Ok(())
    }

    /// Calls the handler that a member has passed to [`serve`](Self::serve). The member can be this node,
    /// with the same limits and errors. It need not be ready; [`call_owner`](Self::call_owner) selects one that is.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the handler's future. The request may still have taken effect.
    ///
    /// # Errors
    ///
    /// An [`RpcError`]. Check its [`outcome`](RpcError::outcome) before retrying.
    #[doc(alias("RPC", "forward"))]
    pub async fn call<Request: Serialize, Response: DeserializeOwned>(
        &self,
        rpc: Rpc<Request, Response>,
        member: NodeId,
        request: &Request,
    ) -> Result<Response, RpcError> {
        let transport = self.loopback().ok_or(CallError::NotSent(Reason::Closed))?;
        rpc.call(&transport, member, request).await
    }

    fn loopback(&self) -> Option<Loopback> {
        Some(Loopback { peers: self.transport()?, own_handlers: self.own_handlers.clone() })
    }
}

/// The handlers that a node calls on itself, if its transport's own table cannot be used.
pub(super) fn own_handlers() -> Registry {
    Registry::new(OWN_CALLS_MAX)
}

/// Gives each transport the table of handlers that an `Rpc` to the local node needs.
struct Loopback {
    peers: Arc<dyn Transport>,
    own_handlers: Registry,
}

#[async_trait::async_trait]
impl Transport for Loopback {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&*self.peers)
    }

    fn local(&self) -> &NodeIdentity {
        self.peers.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.peers.try_send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        self.peers.call(to, message).await
    }

    /// The transport's own table has the limits that the peers' calls count towards. A wrapper may change the
    /// protocols or bodies on their way to that table.
    fn registry(&self) -> Option<&Registry> {
        match self.peers.registry() {
            Some(registry) if self.peers.wrapped().is_none() => Some(registry),
            _ => Some(&self.own_handlers),
        }
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        let for_peers = self.peers.register(protocol, Arc::clone(&handler))?;
        let for_itself = self.own_handlers.register(protocol, handler)?;
        Ok(Registration::new(move || drop([for_peers, for_itself])))
    }
}

/// Further concurrent calls of one protocol fail as overloaded. It is what an endpoint allows one peer.
const OWN_CALLS_MAX: usize = 512;
