//! What the three replication modes share to run on `quorate-driver`. It makes no decision about data.

pub mod alarms;
pub mod cluster_name;
pub mod health;
#[cfg(feature = "driver")]
pub mod host;
pub mod stop_checks;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Core, NodeId, Outcome};
use quorate_driver::network::Network;
use quorate_driver::{Builder, Host, Inbox};
use quorate_transport::{Body, Incoming, Lane, NodeIdentity, ProtocolId, Transport};
use tokio::task::spawn_blocking;

use self::stop_checks::StopChecks;
use crate::error::{InvalidConfig, StartError, WireError};
use crate::io::Urgency;
use crate::{StateName, Storage, StorageError, Write};

/// The event loop's stop reason.
pub type Stop = quorate_driver::StopReason<Arc<StorageError>>;

/// A storage job that durably writes one of the driver's own metadata entries.
pub struct SyncedWrite(Write, Box<dyn FnOnce() + Send>);

impl SyncedWrite {
    fn new(name: StateName, value: Bytes, done: impl FnOnce() + Send + 'static) -> Self {
        Self(Write::State { name, value }, Box::new(done))
    }

    pub fn run(self, storage: &mut dyn Storage) -> Result<(), StorageError> {
        storage.write(&[self.0])?;
        storage.sync().map(|()| self.1())
    }
}

/// A driver's builder with this crate's limits.
pub fn builder<H: Host>(node: NodeId, requests_max: usize) -> Builder<H> {
    Builder::new()
        .name(node)
        .requests_max(requests_max)
        .messages_max(MESSAGES_MAX)
        .tick_interval(TICK_INTERVAL)
}

/// Reads a node's stored state, on the blocking pool if the storage blocks.
pub async fn recover<R: Send + 'static>(
    blocks: bool,
    read: impl FnOnce() -> Result<R, StorageError> + Send + 'static,
) -> Result<R, StorageError> {
    if !blocks {
        return read();
    }
    spawn_blocking(read).await.unwrap_or_else(|error| {
        let doing = "recovering its state";
        let reason = error.to_string();
        Err(StorageError::Failed { doing, reason, outcome: Outcome::NotDone })
    })
}

/// Delivers the protocol's messages to `inbox`, and its calls to the stop checks. They are decoded on the
/// transport's task.
pub fn connect<H: Host>(
    transport: Arc<dyn Transport>,
    protocol: ProtocolId,
    inbox: &Inbox<H>,
    decode: impl Fn(NodeId, Bytes) -> Result<<H::Core as Core>::Input, WireError> + Send + Sync + 'static,
) -> Result<(Network, StopChecks), StartError> {
    let receiver = inbox.clone();
    let woken = inbox.clone();
    let stop_checks = StopChecks::new(Arc::clone(&transport), protocol, move || woken.complete(H::timer()));
    let mailbox = stop_checks.mailbox().clone();
    let deliver = move |from: NodeIdentity, message: Incoming| {
        let bytes = message.body.len() + MESSAGE_OVERHEAD_BYTES;
        decode(from.node, message.body).map(|input| _ = receiver.deliver(input, bytes))
    };
    let network =
        Network::serve(transport, protocol, deliver, move |from, call| mailbox.on_call(from.node, call.body))
            .map_err(|error| StartError::Transport(error.to_string()))?;
    network.attach(inbox);
    Ok((network, stop_checks))
}

/// Sends a message or drops it. The core resends what still matters. Returns whether the transport knows the
/// peer.
pub fn send(network: &Network, to: NodeId, head: Bytes, slices: Vec<Bytes>, urgency: Urgency) -> bool {
    let lane = if urgency == Urgency::Bulk { Lane::Bulk } else { Lane::Normal };
    let sent = network.send(to, network.message(Body::with_slices(head, slices)).on_lane(lane));
    !matches!(sent, Err(quorate_transport::SendError::UnknownPeer(_)))
}

/// Rejects a transport that belongs to another node.
pub fn check_node(transport: &dyn Transport, node: NodeId) -> Result<(), InvalidConfig> {
    let local = transport.local().node;
    if local == node {
        return Ok(());
    }
    Err(InvalidConfig::new("node", node.get(), format_args!("the transport's node ID, {local}")))
}

/// Rejects named byte limits that allow a message too long for the transport, which would block replication.
pub fn fit(transport: &dyn Transport, limits: &[(&'static str, usize)]) -> Result<(), InvalidConfig> {
    let room = transport.body_max().saturating_sub(HEAD_BYTES_MAX);
    match limits.iter().find(|(_, bytes)| *bytes > room) {
        Some((field, bytes)) => {
            let allowed = format!(
                "at least 64 KiB below the transport's `body_max`, which is {}",
                transport.body_max()
            );
            Err(InvalidConfig::new(*field, bytes, allowed))
        }
        None => Ok(()),
    }
}

/// Space reserved in a message for everything but its records or entries.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// What a queued message counts for beyond its body.
const MESSAGE_OVERHEAD_BYTES: usize = 128;
/// How many peer messages may wait for a turn.
const MESSAGES_MAX: usize = 65_536;
/// How often the wall clock and the failure detector are read, and the status is published.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
