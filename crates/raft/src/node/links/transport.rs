//! Links over a `Transport`. All groups of a process share one protocol registration, and each group has a
//! channel.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_driver::network::Network;
use quorate_transport::error::AddressError;
use quorate_transport::{Body, Incoming, Lane, ProtocolId, SendError, Status, StatusCode, Transport};
use tokio::task::JoinSet;

use super::heartbeats::{self, Heartbeats};
use super::{Inbox, Links, strangers};
use crate::engine::Input;
use crate::types::config::Config;
use crate::types::envelope::{Envelope, Pulse};
use crate::types::error::StartError;
use crate::types::message::Payload;
use crate::types::wire::WireError;

/// The transport protocol ID of Raft messages, in both formats.
pub const RAFT_PROTOCOL: ProtocolId = ProtocolId::new(0x0001);

/// Multiplexes Raft groups over one transport, with one channel for each group.
///
/// The protocol stays registered until all clones and all [`TransportLinks`] are dropped.
/// [`Node::start`](crate::Node::start) uses it too, so its nodes and these groups can share a transport.
///
/// Groups with [`Config::sleep_after`] share their heartbeats: each peer gets one message for all of them.
/// That uses the `heartbeat_interval` and `election_timeout_max` of the first such group.
///
/// `Register` is from the example on [`StateMachine`](crate::StateMachine).
///
/// ```
/// # use quorate_raft::state_machine::RestoreError;
/// # use quorate_raft::state_machine::Bytes;
/// # use quorate_raft::StateMachine;
/// # #[derive(Default)]
/// # struct Register(Bytes);
/// # impl StateMachine for Register {
/// #     type Command = Bytes;
/// #     type Response = Bytes;
/// #     fn apply(&mut self, batch: Vec<Bytes>) -> Vec<Bytes> {
/// #         batch.into_iter().map(|value| std::mem::replace(&mut self.0, value)).collect()
/// #     }
/// #     fn snapshot(&self) -> Bytes { self.0.clone() }
/// #     fn restore(&mut self, data: Bytes) -> Result<(), RestoreError> { self.0 = data; Ok(()) }
/// # }
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use quorate_raft::config::Draws;
/// use quorate_raft::links::TransportGroups;
/// use quorate_raft::storage::Memory;
/// use quorate_raft::{Config, Node, NodeId};
/// use quorate_transport::{ClusterId, MemoryNetwork};
///
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let groups = TransportGroups::new(Arc::new(network.join(NodeId::new(1))))?;
/// let start = async |group: u64| {
///     let config = Config::new(1).group(group).members([(1, "memory:1")]);
///     let storage = Memory::new(u128::from(group));
///     let links = Arc::new(groups.links(group));
///     Node::start_with(config, storage, Register::default(), links, Draws::random()?).await
/// };
/// let (users, orders) = (start(1).await?, start(2).await?);
/// users.propose("Ada").await?;
/// assert_eq!(
///     orders.read(|register| register.0.clone()).await?,
///     "",
///     "each group has its own log"
/// );
/// # Ok(()) }
/// ```
#[doc(alias = "multi-raft")]
#[derive(Clone)]
pub struct TransportGroups(Arc<Groups>);

struct Groups {
    network: Network,
    router: Arc<Router>,
    /// Whether the task that sends the coalesced heartbeats was started.
    coalesces: AtomicBool,
    /// The peers whose address a group has set.
    addressed: RwLock<BTreeMap<NodeId, PeerAddress>>,
    /// The task that follows the transport's events. Dropping the set ends it.
    strangers: OnceLock<JoinSet<()>>,
}

#[derive(Clone)]
struct PeerAddress {
    /// The group that has set it, or `None` if several have.
    set_by: Option<u64>,
    address: String,
}

impl Groups {
    fn follow_strangers(&self) -> JoinSet<()> {
        let router = Arc::clone(&self.router);
        let mut task = JoinSet::new();
        task.spawn(strangers::follow(
            Arc::downgrade(self.network.transport()),
            self.network.transport().events(),
            move |dialled, found| {
                let inboxes = router.inboxes.read().unwrap_or_else(PoisonError::into_inner);
                for inbox in inboxes.values() {
                    inbox.0.notify(Input::Stranger { dialled, found });
                }
            },
        ));
        task
    }

    /// Gossip removes a failed member's address from a transport that cannot suspend it.
    #[cold]
    fn restore_address(&self, node: NodeId) {
        let address = self.addressed.read().unwrap_or_else(PoisonError::into_inner).get(&node).cloned();
        if let Some(PeerAddress { address, .. }) = address {
            // The transport has accepted this address before.
            let _ = self.network.transport().set_peer_address(node, &address);
        }
    }

    fn send_batches(&self, batches: impl IntoIterator<Item = (NodeId, Bytes)>) {
        for (to, batch) in batches {
            // A refused batch counts as message loss.
            let _ = self.network.send(to, self.network.message(batch).on_lane(Lane::Control));
        }
    }
}

async fn send_heartbeats(groups: Weak<Groups>, tick: Duration, timeout: Duration) {
    let timeout = timeout.div_duration_f64(tick) as u32;
    while let Some(groups) = groups.upgrade() {
        let (batches, silent) = groups.router.heartbeats.tick(timeout);
        groups.send_batches(batches);
        for node in silent {
            groups.router.announce(node);
        }
        drop(groups);
        tokio::time::sleep(tick).await;
    }
}

/// Routes messages to their group's inbox. It is separate from `Groups` to avoid a reference cycle with the
/// transport.
#[derive(Default)]
struct Router {
    inboxes: RwLock<BTreeMap<u64, Inbox>>,
    heartbeats: Heartbeats,
    /// What answers the calls of each group that has a seed.
    responders: RwLock<BTreeMap<u64, Responder>>,
}

type Responder = Box<dyn Fn(NodeId, &[u8]) -> Result<Bytes, quorate_core::wire::Error> + Send + Sync>;

/// The groups of each transport in this process, by its memory address. A transport takes one handler for the
/// protocol.
static REGISTERED: Mutex<Vec<(usize, Weak<Groups>)>> = Mutex::new(Vec::new());

impl TransportGroups {
    /// Registers [`RAFT_PROTOCOL`] with the transport, or returns the groups that already use this `Arc` or a
    /// clone of it.
    ///
    /// # Errors
    ///
    /// [`StartError::Transport`] if something else has registered the protocol, or the transport is closed.
    pub fn new(transport: Arc<dyn Transport>) -> Result<Self, StartError> {
        let mut registered = REGISTERED.lock().unwrap_or_else(PoisonError::into_inner);
        let address = Arc::as_ptr(&transport).addr();
        registered.retain(|(_, groups)| groups.strong_count() > 0);
        let mut existing =
            registered.iter().filter(|(of, _)| *of == address).filter_map(|(_, groups)| groups.upgrade());
        if let Some(groups) = existing.find(|groups| !groups.network.is_closed()) {
            return Ok(Self(groups));
        }
        let router = Arc::new(Router::default());
        let receiver = Arc::clone(&router);
        let responder = Arc::clone(&router);
        let network = Network::serve(
            transport,
            RAFT_PROTOCOL,
            move |from, message| receiver.receive(from.node, message),
            move |from, call| responder.respond(from.node, &call).map(std::future::ready),
        );
        let groups = Arc::new(Groups {
            network: network.map_err(|error| StartError::Transport(error.to_string()))?,
            router,
            coalesces: false.into(),
            addressed: RwLock::default(),
            strangers: OnceLock::new(),
        });
        registered.push((address, Arc::downgrade(&groups)));
        Ok(Self(groups))
    }

    /// Returns the links for a group. Pass the value of [`Config::group`](crate::Config::group).
    pub fn links(&self, group: u64) -> TransportLinks {
        TransportLinks { groups: self.clone(), group }
    }

    /// The number of received messages that failed to decode.
    pub fn refused(&self) -> u64 {
        self.0.network.undecodable()
    }
}

/// One group's links over a transport.
///
/// Heartbeats, votes and read confirmations take the control lane, snapshots the bulk lane. Appends and
/// forwarded commands share the normal lane, so that the answer to a forward arrives before the append that
/// holds its commands.
#[derive(Clone, Debug)]
pub struct TransportLinks {
    groups: TransportGroups,
    group: u64,
}

impl TransportLinks {
    pub(crate) fn transport(&self) -> &Arc<dyn Transport> {
        self.groups.0.network.transport()
    }

    /// Answers the calls on this group's channel until the links stop.
    pub(crate) fn answer_calls(
        &self,
        respond: impl Fn(NodeId, &[u8]) -> Result<Bytes, quorate_core::wire::Error> + Send + Sync + 'static,
    ) {
        let mut responders = self.groups.0.router.responders.write().unwrap_or_else(PoisonError::into_inner);
        responders.insert(self.group, Box::new(respond));
    }
}

impl Links for TransportLinks {
    fn start(&self, inbox: Inbox) -> Result<(), StartError> {
        let mut inboxes = self.groups.0.router.inboxes.write().unwrap_or_else(PoisonError::into_inner);
        if inboxes.contains_key(&self.group) {
            return Err(StartError::Transport(format!(
                "group {} is already running on this transport; give each Raft node on it its own `Config::group`",
                self.group
            )));
        }
        for node in self.groups.0.router.heartbeats.down() {
            inbox.liveness(node, false);
        }
        inbox.0.attach(&self.groups.0.network);
        inboxes.insert(self.group, inbox);
        self.groups.0.strangers.get_or_init(|| self.groups.0.follow_strangers());
        Ok(())
    }

    fn configure(&self, config: &Config) {
        if config.sleep_after.is_some() && !self.groups.0.coalesces.swap(true, Ordering::Relaxed) {
            let tick = (config.heartbeat_interval / heartbeats::TICKS).max(Duration::from_millis(1));
            tokio::spawn(send_heartbeats(Arc::downgrade(&self.groups.0), tick, config.election_timeout_max));
        }
    }

    fn sends_from_any_thread(&self) -> bool {
        true
    }

    fn send(&self, to: NodeId, envelope: Envelope) -> Result<(), Box<Envelope>> {
        let lane = match envelope.message() {
            Some(message) => lane(&message.payload),
            // These hold commands, which must not delay heartbeats.
            None if envelope.transcoding().is_some() => Lane::Normal,
            None => Lane::Control,
        };
        let (header, slices) = envelope.encode_parts();
        let groups = &self.groups.0;
        if envelope.pulse() != Pulse::None && groups.coalesces.load(Ordering::Relaxed) {
            if let Some(full_batch) = groups.router.heartbeats.push(to, self.group, &header) {
                groups.send_batches([(to, full_batch)]);
            }
            return Ok(());
        }
        let body = Body::with_slices(header, slices);
        let message = groups.network.message(body).on_channel(self.group).on_lane(lane);
        groups.network.send(to, message).map_err(|error| {
            if let SendError::UnknownPeer(_) = error {
                groups.restore_address(to);
            }
            Box::new(envelope)
        })
    }

    fn set_address(&self, node: NodeId, address: &str) {
        match self.groups.0.network.transport().set_peer_address(node, address) {
            Ok(()) => {
                let mut addressed = self.groups.0.addressed.write().unwrap_or_else(PoisonError::into_inner);
                let known = addressed
                    .entry(node)
                    .or_insert(PeerAddress { set_by: Some(self.group), address: String::new() });
                if known.set_by != Some(self.group) {
                    known.set_by = None;
                }
                address.clone_into(&mut known.address);
            }
            Err(AddressError::Unsupported) => {}
            Err(error) => tracing::warn!(
                group = self.group, peer = %node, %error,
                "the transport rejected a member's address and keeps the one it had"
            ),
        }
    }

    fn check_address(&self, address: &str) -> Result<(), String> {
        match self.groups.0.network.transport().check_peer_address(address) {
            Err(AddressError::Invalid { cause, .. }) => Err(cause.to_string()),
            _ => Ok(()),
        }
    }

    fn knows_peer(&self, node: NodeId) -> bool {
        let Groups { network, addressed, .. } = &*self.groups.0;
        if !network.transport().has_peer_address(node) {
            return false;
        }
        let addressed = addressed.read().unwrap_or_else(PoisonError::into_inner);
        addressed.get(&node).is_none_or(|known| known.set_by != Some(self.group))
    }

    fn transport_links(&self) -> Option<TransportLinks> {
        Some(self.clone())
    }

    fn duplicate_nodes(&self) -> Vec<NodeId> {
        self.groups.0.network.transport().duplicate_nodes()
    }

    fn stop(&self) {
        let groups = &self.groups.0;
        groups.router.inboxes.write().unwrap_or_else(PoisonError::into_inner).remove(&self.group);
        groups.router.responders.write().unwrap_or_else(PoisonError::into_inner).remove(&self.group);
        groups.send_batches(groups.router.heartbeats.stopped(self.group));
    }

    fn message_bytes_max(&self) -> usize {
        self.groups.0.network.transport().body_max()
    }
}

impl Router {
    fn receive(&self, from: NodeId, message: Incoming) -> Result<(), WireError> {
        match message.body.first() {
            Some(&heartbeats::TAG) => self.route_batch(from, message.body),
            _ => self.route(from, message.channel, message.body),
        }
    }

    fn respond(&self, from: NodeId, call: &Incoming) -> Result<Result<Body, Status>, WireError> {
        let responders = self.responders.read().unwrap_or_else(PoisonError::into_inner);
        Ok(match responders.get(&call.channel) {
            Some(respond) => Ok(respond(from, &call.body)?.into()),
            None => Err(Status::new(
                StatusCode::Unsupported,
                format!("it runs no Raft group {} with a seed", call.channel),
            )),
        })
    }

    fn inbox(&self, group: u64) -> Option<Inbox> {
        self.inboxes.read().unwrap_or_else(PoisonError::into_inner).get(&group).cloned()
    }

    /// Tells all groups whether a peer is up. The exclusive lock keeps two changes in order.
    fn announce(&self, node: NodeId) {
        let mut inboxes = self.inboxes.write().unwrap_or_else(PoisonError::into_inner);
        let is_up = !self.heartbeats.down().contains(&node);
        for inbox in inboxes.values_mut() {
            inbox.liveness(node, is_up);
        }
    }

    fn route(&self, from: NodeId, group: u64, body: Bytes) -> Result<(), WireError> {
        if let Some(inbox) = self.inbox(group) {
            // A full inbox counts as message loss.
            let _ = inbox.deliver(from, Envelope::decode(body)?);
        }
        Ok(())
    }

    fn route_batch(&self, from: NodeId, batch: Bytes) -> Result<(), WireError> {
        if self.heartbeats.heard(from) {
            self.announce(from);
        }
        for (group, body) in heartbeats::decode(batch)? {
            if !body.is_empty() {
                self.route(from, group, body)?;
            } else if let Some(inbox) = self.inbox(group) {
                // The peer has stopped this group, which must wake to notice.
                inbox.liveness(from, true);
            }
        }
        Ok(())
    }
}

fn lane(payload: &Payload) -> Lane {
    match payload {
        Payload::PreVote { .. }
        | Payload::PreVoteReply { .. }
        | Payload::Vote { .. }
        | Payload::VoteReply { .. }
        | Payload::Heartbeat { .. }
        | Payload::HeartbeatReply { .. }
        | Payload::ReadIndex { .. }
        | Payload::ReadIndexReply { .. } => Lane::Control,
        Payload::Append { .. }
        | Payload::Commit { .. }
        | Payload::AppendAccepted { .. }
        | Payload::AppendRejected { .. }
        | Payload::Forward { .. }
        | Payload::Forwarded { .. } => Lane::Normal,
        Payload::Snapshot { .. } | Payload::SnapshotReply { .. } => Lane::Bulk,
    }
}

impl fmt::Debug for TransportGroups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TransportGroups({})", self.0.network.transport().local())
    }
}
