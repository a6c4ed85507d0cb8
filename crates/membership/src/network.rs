//! Carries packets over a `Transport`.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_driver::Inbox;
use quorate_transport::{
    Body, Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, SendError, Status, StatusCode,
    Transport,
};
use tokio::sync::oneshot;

use crate::SeedError;
use crate::host::SwimHost;
use crate::swim::{DecodeError, Input, Packet};

/// The protocol ID of membership messages, `0x0030`.
pub const PROTOCOL: ProtocolId = ProtocolId::new(0x0030);

/// Decodes incoming packets and queues them for the core.
pub(crate) struct Receiver {
    inbox: Inbox<SwimHost>,
    /// The callers whose requests are in the inbox, in the same order.
    callers: Mutex<VecDeque<oneshot::Sender<Packet>>>,
    invalid: AtomicU64,
}

impl Receiver {
    pub(crate) fn new(inbox: Inbox<SwimHost>) -> Self {
        Self { inbox, callers: Mutex::default(), invalid: AtomicU64::new(0) }
    }

    pub(crate) fn respond(&self, packet: Packet) {
        if let Some(caller) = self.callers().pop_front() {
            let _ = caller.send(packet);
        }
    }

    /// Fails the requests that the stopped core will not answer.
    pub(crate) fn close(&self) {
        self.callers().clear();
    }

    fn decode(&self, from: NodeId, body: &[u8]) -> Result<Packet, DecodeError> {
        Packet::decode(body).inspect_err(|error| {
            let total = self.invalid.fetch_add(1, Ordering::Relaxed) + 1;
            if total.is_power_of_two() {
                tracing::warn!(%from, %error, total, "refused an invalid membership packet");
            }
        })
    }

    fn callers(&self) -> MutexGuard<'_, VecDeque<oneshot::Sender<Packet>>> {
        self.callers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Handler for Receiver {
    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        if let Ok(packet) = self.decode(from.node, &message.body) {
            let _ = self.inbox.deliver(Input::Message { from: from.node, packet }, message.body.len());
        }
    }

    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let packet = self.decode(from.node, &call.body);
        let packet = packet.map_err(|error| Status::new(StatusCode::Rejected, error.to_string()))?;
        let (caller, response) = oneshot::channel();
        {
            let mut callers = self.callers();
            let queued = self.inbox.deliver(Input::Request { from: from.node, packet }, call.body.len());
            queued.map_err(|error| Status::new(StatusCode::Rejected, error.to_string()))?;
            callers.push_back(caller);
        }
        let packet = response.await.map_err(|_| Status::new(StatusCode::Failed, "membership has stopped"))?;
        Ok(packet.encode().into())
    }
}

/// Sends a packet, which the transport may drop after `timeout`.
pub(crate) fn send(
    transport: &dyn Transport,
    to: NodeId,
    packet: &Packet,
    timeout: Duration,
) -> Result<(), SendError> {
    let body = packet.encode();
    let lane = if body.len() <= CONTROL_BYTES_MAX { Lane::Control } else { Lane::Normal };
    transport.try_send(to, Message::new(PROTOCOL, body).on_lane(lane).within(timeout))
}

/// Makes one request. It first dials `address` if the node is not known.
pub(crate) async fn request(
    transport: &dyn Transport,
    to: Option<NodeId>,
    address: &str,
    packet: Packet,
) -> Result<(NodeId, Packet), SeedError> {
    let to = match to {
        Some(to) => to,
        None => transport.dial(address).await.map_err(|error| SeedError::Dial(Arc::new(error)))?,
    };
    let response =
        transport.call(to, Message::new(PROTOCOL, packet.encode())).await.map_err(SeedError::Call)?;
    Ok((to, Packet::decode(&response).map_err(SeedError::Response)?))
}

/// Larger packets belong to a full sync, and must not delay heartbeats.
const CONTROL_BYTES_MAX: usize = 2048;
