//! [`Transport`] for a shared transport.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId};

use crate::backend::Registry;
use crate::error::{AddressError, RegisterError};
use crate::{
    CallError, Handler, Message, NodeIdentity, PeerEvents, ProtocolId, Registration, SendError, Transport,
};

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

// The async methods are written out. `async_trait` would box each future a second time, on each call through
// an `Arc<dyn Transport>`.
#[warn(clippy::missing_trait_methods)]
impl<T: Transport + ?Sized> Transport for Arc<T> {
    fn local(&self) -> &NodeIdentity {
        T::local(self)
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        T::try_send(self, to, message)
    }

    fn call<'this, 'future>(
        &'this self,
        to: NodeId,
        message: Message,
    ) -> BoxFuture<'future, Result<Bytes, CallError>>
    where
        'this: 'future,
        Self: 'future,
    {
        T::call(self, to, message)
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        T::register(self, protocol, handler)
    }

    fn registry(&self) -> Option<&Registry> {
        T::registry(self)
    }

    fn events(&self) -> PeerEvents {
        T::events(self)
    }

    fn duplicate_nodes(&self) -> Vec<NodeId> {
        T::duplicate_nodes(self)
    }

    fn last_error(&self, peer: NodeId) -> Option<String> {
        T::last_error(self, peer)
    }

    fn body_max(&self) -> usize {
        T::body_max(self)
    }

    fn adopted_cluster(&self) -> Option<ClusterId> {
        T::adopted_cluster(self)
    }

    fn advertised_address(&self) -> Option<String> {
        T::advertised_address(self)
    }

    fn set_peer_address(&self, peer: NodeId, address: &str) -> Result<(), AddressError> {
        T::set_peer_address(self, peer, address)
    }

    fn check_peer_address(&self, address: &str) -> Result<(), AddressError> {
        T::check_peer_address(self, address)
    }

    fn has_peer_address(&self, peer: NodeId) -> bool {
        T::has_peer_address(self, peer)
    }

    fn remove_peer_address(&self, peer: NodeId) {
        T::remove_peer_address(self, peer);
    }

    fn suspend_peer(&self, peer: NodeId) -> bool {
        T::suspend_peer(self, peer)
    }

    fn resolve_seed<'this, 'text, 'future>(
        &'this self,
        seed: &'text str,
    ) -> BoxFuture<'future, Result<Vec<String>, AddressError>>
    where
        'this: 'future,
        'text: 'future,
        Self: 'future,
    {
        T::resolve_seed(self, seed)
    }

    fn dial<'this, 'text, 'future>(
        &'this self,
        address: &'text str,
    ) -> BoxFuture<'future, Result<NodeId, AddressError>>
    where
        'this: 'future,
        'text: 'future,
        Self: 'future,
    {
        T::dial(self, address)
    }

    fn can_dial(&self) -> bool {
        T::can_dial(self)
    }

    fn wrapped(&self) -> Option<&dyn Transport> {
        T::wrapped(self)
    }
}
