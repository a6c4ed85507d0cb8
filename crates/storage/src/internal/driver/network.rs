//! Connects a driver to the transport.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_core::{Core, NodeId};
use quorate_driver::{Host, Inbox};
use quorate_transport::{
    Body, Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, Registration, SendError, Transport,
};

pub use super::{check_node, fit};
use crate::error::{StartError, WireError};
use crate::internal::LOG_TARGET;
use crate::io::Urgency;

/// One protocol on a transport. Messages are delivered until it is dropped.
pub struct Network {
    transport: Arc<dyn Transport>,
    protocol: ProtocolId,
    _registration: Registration,
    oversized: u64,
}

impl Network {
    /// Delivers the protocol's messages to `inbox`. They are decoded on the transport's task.
    pub fn register<H: Host>(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        inbox: &Inbox<H>,
        decode: impl Fn(NodeId, Bytes) -> Result<<H::Core as Core>::Input, WireError> + Send + Sync + 'static,
    ) -> Result<Self, StartError> {
        let receiver = Arc::new(Receiver { inbox: inbox.clone(), decode, refused: AtomicU64::new(0) });
        let registration = transport
            .register(protocol, receiver)
            .map_err(|error| StartError::Transport(error.to_string()))?;
        Ok(Self { transport, protocol, _registration: registration, oversized: 0 })
    }

    /// Sends a message or drops it. The core resends what still matters.
    pub fn send(&mut self, to: NodeId, head: Bytes, slices: Vec<Bytes>, urgency: Urgency) {
        let lane = if urgency == Urgency::Bulk { Lane::Bulk } else { Lane::Normal };
        let message = Message::new(self.protocol, Body::with_slices(head, slices)).on_lane(lane);
        if let Err(SendError::TooLarge { message, max }) = self.transport.try_send(to, message) {
            self.oversized += 1;
            if self.oversized.is_power_of_two() {
                let bytes = message.body.len();
                tracing::error!(
                    target: LOG_TARGET,
                    peer = %to, bytes, max,
                    "dropped an oversized message; raise the transport's `body_max`"
                );
            }
        }
    }
}

struct Receiver<H: Host, D> {
    inbox: Inbox<H>,
    decode: D,
    /// How many messages could not be decoded.
    refused: AtomicU64,
}

impl<H: Host, D> Handler for Receiver<H, D>
where
    D: Fn(NodeId, Bytes) -> Result<<H::Core as Core>::Input, WireError> + Send + Sync + 'static,
{
    fn on_message(&self, from: NodeIdentity, incoming: Incoming) {
        let bytes = incoming.body.len() + MESSAGE_OVERHEAD_BYTES;
        match (self.decode)(from.node, incoming.body) {
            // A full inbox loses the message, as the network may.
            Ok(message) => _ = self.inbox.deliver(message, bytes),
            Err(error) => {
                let refused = self.refused.fetch_add(1, Ordering::Relaxed) + 1;
                // Only at powers of two, so that a peer cannot flood the log.
                if refused.is_power_of_two() {
                    tracing::warn!(
                        target: LOG_TARGET,
                        peer = %from.node, %error, refused,
                        "dropped a message that cannot be decoded; check the peer's version and protocol ID"
                    );
                }
            }
        }
    }
}

/// What a queued message counts for beyond its body.
const MESSAGE_OVERHEAD_BYTES: usize = 128;
