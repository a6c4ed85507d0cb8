//! An in-process network for tests and single-process clusters.

mod link;
mod network;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::NodeId;

use self::network::{Member, Shared};
pub use self::network::{MemoryConfig, MemoryNetwork};
use crate::error::{AddressError, Reason, RegisterError};
use crate::letter::Letter;
use crate::registry::Registry;
use crate::{
    CallError, Handler, Message, NodeIdentity, PeerEvents, ProtocolId, Registration, SendError, Transport,
};

/// One node's [`Transport`] on a [`MemoryNetwork`]. Dropping it simulates a crash.
#[derive(Debug)]
pub struct MemoryTransport {
    member: Arc<Member>,
    network: Arc<Shared>,
}

impl MemoryTransport {
    fn new(member: Arc<Member>, network: Arc<Shared>) -> Self {
        Self { member, network }
    }

    fn send(&self, to: NodeId, letter: Letter) -> Result<(), SendError> {
        let max = self.network.config.body_max;
        if letter.message().body.len() > max {
            return Err(SendError::TooLarge { message: letter.into_message(), max });
        }
        match self.network.link(&self.member, to) {
            Ok(link) => link.push(letter),
            Err(Reason::UnknownPeer) => Err(SendError::UnknownPeer(letter.into_message())),
            Err(Reason::Closed) => Err(SendError::Closed(letter.into_message())),
            Err(_) => Err(SendError::Disconnected(letter.into_message())),
        }
    }
}

#[async_trait]
impl Transport for MemoryTransport {
    fn local(&self) -> &NodeIdentity {
        &self.member.identity
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.send(to, Letter::one_way(message))
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let (letter, reply) = Letter::request(message)?;
        self.send(to, letter)?;
        reply.wait().await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.member.registry.register(protocol, handler)
    }

    fn registry(&self) -> Option<&Registry> {
        Some(&self.member.registry)
    }

    fn events(&self) -> PeerEvents {
        self.member.events.listen()
    }

    fn body_max(&self) -> usize {
        self.network.config.body_max
    }

    fn advertised_address(&self) -> Option<String> {
        Some(self.member.address.clone())
    }

    fn set_peer_address(&self, peer: NodeId, address: &str) -> Result<(), AddressError> {
        check_address(address)?;
        self.network.set_address(&self.member, peer, Some(address))
    }

    fn check_peer_address(&self, address: &str) -> Result<(), AddressError> {
        // Otherwise peers are reached by ID, whatever their address.
        if self.network.config.require_addresses { check_address(address) } else { Ok(()) }
    }

    fn has_peer_address(&self, peer: NodeId) -> bool {
        self.network.has_address(&self.member, peer)
    }

    fn remove_peer_address(&self, peer: NodeId) {
        // A crashed node has no addresses left to remove.
        let _ = self.network.set_address(&self.member, peer, None);
    }

    /// This network makes no connection attempts of its own, so there is nothing to stop.
    fn suspend_peer(&self, _peer: NodeId) -> bool {
        true
    }

    async fn resolve_seed(&self, seed: &str) -> Result<Vec<String>, AddressError> {
        check_address(seed)?;
        Ok(self.network.resolve(seed))
    }

    async fn dial(&self, address: &str) -> Result<NodeId, AddressError> {
        let mut failure = None;
        for address in self.resolve_seed(address).await? {
            match self.network.find(&self.member, &address) {
                Ok(peer) => {
                    return self.network.set_address(&self.member, peer, Some(&address)).map(|()| peer);
                }
                Err(_) if matches!(failure, Some(AddressError::Refused { .. })) => {}
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.unwrap_or_else(|| AddressError::unreachable(address, "the name has no addresses")))
    }
}

impl Drop for MemoryTransport {
    fn drop(&mut self) {
        self.network.leave(&self.member);
    }
}

fn check_address(address: &str) -> Result<(), AddressError> {
    if address.starts_with(SCHEME) {
        return Ok(());
    }
    Err(AddressError::invalid(address, format!("an in-memory address has the form {SCHEME}NAME")))
}

const SCHEME: &str = "memory:";
