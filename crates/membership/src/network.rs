//! Carries packets over a `Transport`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_driver::Inbox;
use quorate_driver::network::Network;
use quorate_transport::error::RegisterError;
use quorate_transport::{
    Incoming, Lane, Message, NodeIdentity, ProtocolId, SendError, Status, StatusCode, Transport,
};
use tokio::sync::oneshot;

use crate::SeedError;
use crate::host::SwimHost;
use crate::swim::{DecodeError, Input, Packet};

/// The protocol ID of membership messages, `0x0030`.
pub const PROTOCOL: ProtocolId = ProtocolId::new(0x0030);

/// The membership protocol on a transport.
pub(crate) struct Packets {
    network: Network,
    callers: Callers,
}

/// The callers whose requests are in the inbox, in the same order.
#[derive(Clone, Default)]
struct Callers(Arc<Mutex<VecDeque<oneshot::Sender<Packet>>>>);

impl Packets {
    pub(crate) fn register(
        transport: Arc<dyn Transport>,
        inbox: &Inbox<SwimHost>,
    ) -> Result<Self, RegisterError> {
        let callers = Callers::default();
        let messages = inbox.clone();
        let requests = inbox.clone();
        let on_message = move |from: NodeIdentity, message: Incoming| {
            let packet = Packet::decode(&message.body)?;
            let _ = messages.deliver(Input::Message { from: from.node, packet }, message.body.len());
            Ok::<_, DecodeError>(())
        };
        let waiting = callers.clone();
        let on_call = move |from: NodeIdentity, call: Incoming| {
            let request = Input::Request { from: from.node, packet: Packet::decode(&call.body)? };
            let (caller, response) = oneshot::channel();
            let mut waiting = waiting.lock();
            let queued = requests.deliver(request, call.body.len()).map(|()| waiting.push_back(caller));
            Ok(async move {
                queued.map_err(|error| Status::new(StatusCode::Rejected, error.to_string()))?;
                let stopped = |_| Status::new(StatusCode::Failed, "membership has stopped");
                Ok(response.await.map_err(stopped)?.encode().into())
            })
        };
        let network = Network::serve(transport, PROTOCOL, on_message, on_call)?;
        network.attach(inbox);
        Ok(Self { network, callers })
    }

    pub(crate) fn transport(&self) -> &Arc<dyn Transport> {
        self.network.transport()
    }

    /// Sends a packet, which the transport may drop after `timeout`.
    pub(crate) fn send(&self, to: NodeId, packet: &Packet, timeout: Duration) -> Result<(), SendError> {
        let body = packet.encode();
        let lane = if body.len() <= CONTROL_BYTES_MAX { Lane::Control } else { Lane::Normal };
        self.network.send(to, self.network.message(body).on_lane(lane).within(timeout))
    }

    /// Answers the oldest request.
    pub(crate) fn respond(&self, packet: Packet) {
        if let Some(caller) = self.callers.lock().pop_front() {
            let _ = caller.send(packet);
        }
    }
}

/// Fails the requests that the stopped core will not answer.
impl Drop for Packets {
    fn drop(&mut self) {
        self.callers.lock().clear();
    }
}

impl Callers {
    fn lock(&self) -> MutexGuard<'_, VecDeque<oneshot::Sender<Packet>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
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
