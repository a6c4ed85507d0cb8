//! A transport wrapper that records metrics.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use async_trait::async_trait;
use bytes::Bytes;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use quorate_core::NodeId;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::error::RegisterError;
use crate::{
    Body, CallError, Handler, Incoming, Lane, Message, NodeIdentity, PeerEvent, PeerEvents, ProtocolId,
    Registration, SendError, Status, Transport,
};

/// Records metrics for any [`Transport`] through the `metrics` crate.
///
/// ```
/// use std::sync::Arc;
/// use quorate_transport::telemetry::Metered;
/// use quorate_transport::{ClusterId, MemoryNetwork, NodeId, Transport};
///
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let transport: Arc<dyn Transport> =
///     Arc::new(Metered::new(Arc::new(network.join(NodeId::new(1)))));
/// # drop(transport);
/// # Ok::<_, Box<dyn std::error::Error>>(()) })?; Ok::<_, Box<dyn std::error::Error>>(())
/// ```
///
/// | Metric | Type | Labels | Meaning |
/// |---|---|---|---|
/// | `quorate_transport_messages_sent_total` | counter | `peer`, `lane` | One-way messages queued |
/// | `quorate_transport_bytes_sent_total` | counter | `peer`, `lane` | Body bytes of queued messages and requests |
/// | `quorate_transport_messages_refused_total` | counter | `peer`, `reason` | One-way messages not sent |
/// | `quorate_transport_messages_received_total` | counter | `peer`, `lane` | One-way messages received |
/// | `quorate_transport_bytes_received_total` | counter | `peer`, `lane` | Body bytes of messages and requests |
/// | `quorate_transport_calls_in_flight` | gauge | `peer` | Outgoing calls in flight |
/// | `quorate_transport_call_seconds` | histogram | `peer`, `result` | Call latency |
/// | `quorate_transport_calls_answering` | gauge | `peer` | Incoming calls being handled |
/// | `quorate_transport_peer_up` | gauge | `peer` | 1 if connected, otherwise 0 |
/// | `quorate_transport_peer_changes_total` | counter | `peer`, `to` | Transitions to `up`, `down` or `refused` |
///
/// - `reason` is `full`, `unknown_peer`, `too_large`, `disconnected` or `closed`.
/// - `result` is `ok`, `not_sent`, `indeterminate`, `deadline`, `failed`, `rejected`, `overloaded`,
///   `unsupported`, `too_large` or `cancelled`.
/// - `peer` is the node ID. It is `unknown` for one-way messages to unknown peers, and for nodes beyond the
///   first 4,096.
///
/// Install the recorder first: most series are bound when a peer is first seen. Each peer has about twenty
/// series. A message costs one read lock and two counter updates.
#[doc(alias = "metrics", alias = "prometheus")]
pub struct Metered {
    inner: Arc<dyn Transport>,
    meters: Arc<Meters>,
    watch: AbortHandle,
}

impl Metered {
    /// Wraps `inner` and spawns a task that tracks peer events.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn new(inner: Arc<dyn Transport>) -> Self {
        let meters = Arc::new(Meters::default());
        let watch = tokio::spawn(watch(inner.events(), meters.clone())).abort_handle();
        Self { inner, meters, watch }
    }
}

#[async_trait]
impl Transport for Metered {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&*self.inner)
    }

    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        let lane = message.lane;
        let len = message.body.len();
        let sent = self.inner.try_send(to, message);
        match &sent {
            Ok(()) => self.meters.of(to).sent(lane, len),
            Err(SendError::UnknownPeer(_)) => self.meters.unknown().refused("unknown_peer"),
            Err(error) => self.meters.of(to).refused(refusal(error)),
        }
        sent
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let lane = message.lane;
        let len = message.body.len();
        let mut timer = CallTimer::start(self.meters.of(to));
        let ended = self.inner.call(to, message).await;
        timer.result = result(&ended);
        if !matches!(ended, Err(CallError::NotSent(_) | CallError::TooLarge { .. })) {
            timer.meter.bytes_sent[lane.index()].increment(len as u64);
        }
        ended
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        let meters = self.meters.clone();
        self.inner.register(protocol, Arc::new(MeteredHandler { handler, meters }))
    }
}

impl Drop for Metered {
    fn drop(&mut self) {
        self.watch.abort();
    }
}

impl fmt::Debug for Metered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metered").field("local", self.inner.local()).finish_non_exhaustive()
    }
}

struct MeteredHandler {
    handler: Arc<dyn Handler>,
    meters: Arc<Meters>,
}

#[async_trait]
impl Handler for MeteredHandler {
    fn accepts_clients(&self) -> bool {
        self.handler.accepts_clients()
    }

    fn needs_task(&self) -> bool {
        self.handler.needs_task()
    }

    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        let meter = self.meters.of(from.node);
        meter.received[message.lane.index()].increment(1);
        meter.bytes_received[message.lane.index()].increment(message.body.len() as u64);
        self.handler.on_message(from, message);
    }

    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let meter = self.meters.of(from.node);
        meter.bytes_received[call.lane.index()].increment(call.body.len() as u64);
        let _answering = GaugeGuard::new(meter.answering.clone());
        self.handler.on_call(from, call).await
    }
}

/// Tracks peer connectivity.
async fn watch(mut events: PeerEvents, meters: Arc<Meters>) {
    while let Some(event) = events.next().await {
        let (node, up, to) = match event {
            PeerEvent::Up { peer } => (peer.node, 1.0, "up"),
            PeerEvent::Down { peer, .. } => (peer.node, 0.0, "down"),
            PeerEvent::Refused { node, .. } => (node, 0.0, "refused"),
            PeerEvent::Missed { .. } => {
                meters.all_down();
                continue;
            }
        };
        let meter = meters.of(node);
        meter.up.set(up);
        counter!("quorate_transport_peer_changes_total", "peer" => meter.peer.clone(), "to" => to)
            .increment(1);
    }
}

/// Each peer's meters, created on first use.
#[derive(Default)]
struct Meters {
    peers: RwLock<BTreeMap<NodeId, Arc<Meter>>>,
    unknown: Mutex<Option<Arc<Meter>>>,
}

impl Meters {
    fn of(&self, node: NodeId) -> Arc<Meter> {
        let known = self.peers.read().unwrap_or_else(PoisonError::into_inner).get(&node).cloned();
        known.unwrap_or_else(|| {
            let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
            if peers.len() >= PEERS_MAX {
                drop(peers);
                return self.unknown();
            }
            peers.entry(node).or_insert_with(|| Arc::new(Meter::new(node.to_string()))).clone()
        })
    }

    /// Marks all peers as down until their next `Up` event.
    fn all_down(&self) {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        for meter in peers.values() {
            meter.up.set(0.0);
        }
    }

    fn unknown(&self) -> Arc<Meter> {
        let mut unknown = self.unknown.lock().unwrap_or_else(PoisonError::into_inner);
        unknown.get_or_insert_with(|| Arc::new(Meter::new("unknown".to_owned()))).clone()
    }
}

struct Meter {
    peer: String,
    sent: [Counter; 3],
    bytes_sent: [Counter; 3],
    received: [Counter; 3],
    bytes_received: [Counter; 3],
    in_flight: Gauge,
    answering: Gauge,
    up: Gauge,
}

impl Meter {
    fn new(peer: String) -> Self {
        let each = |name: &'static str| {
            Lane::ALL.map(|lane| counter!(name, "peer" => peer.clone(), "lane" => lane_name(lane)))
        };
        Self {
            sent: each("quorate_transport_messages_sent_total"),
            bytes_sent: each("quorate_transport_bytes_sent_total"),
            received: each("quorate_transport_messages_received_total"),
            bytes_received: each("quorate_transport_bytes_received_total"),
            in_flight: gauge!("quorate_transport_calls_in_flight", "peer" => peer.clone()),
            answering: gauge!("quorate_transport_calls_answering", "peer" => peer.clone()),
            up: gauge!("quorate_transport_peer_up", "peer" => peer.clone()),
            peer,
        }
    }

    fn sent(&self, lane: Lane, len: usize) {
        self.sent[lane.index()].increment(1);
        self.bytes_sent[lane.index()].increment(len as u64);
    }

    fn refused(&self, reason: &'static str) {
        let name = "quorate_transport_messages_refused_total";
        counter!(name, "peer" => self.peer.clone(), "reason" => reason).increment(1);
    }

    fn seconds(&self, result: &'static str) -> Histogram {
        histogram!("quorate_transport_call_seconds", "peer" => self.peer.clone(), "result" => result)
    }
}

/// Counts a call as in flight until it ends or is dropped.
struct GaugeGuard(Gauge);

impl GaugeGuard {
    fn new(gauge: Gauge) -> Self {
        gauge.increment(1.0);
        Self(gauge)
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

/// Measures a call's duration, however it ends.
struct CallTimer {
    meter: Arc<Meter>,
    began: Instant,
    result: &'static str,
    _in_flight: GaugeGuard,
}

impl CallTimer {
    fn start(meter: Arc<Meter>) -> Self {
        let in_flight = GaugeGuard::new(meter.in_flight.clone());
        Self { meter, began: Instant::now(), result: "cancelled", _in_flight: in_flight }
    }
}

impl Drop for CallTimer {
    fn drop(&mut self) {
        self.meter.seconds(self.result).record(self.began.elapsed().as_secs_f64());
    }
}

const fn lane_name(lane: Lane) -> &'static str {
    match lane {
        Lane::Control => "control",
        Lane::Normal => "normal",
        Lane::Bulk => "bulk",
    }
}

const fn refusal(error: &SendError) -> &'static str {
    match error {
        SendError::Full(_) => "full",
        SendError::UnknownPeer(_) => "unknown_peer",
        SendError::TooLarge { .. } => "too_large",
        SendError::Disconnected(_) => "disconnected",
        SendError::Closed(_) => "closed",
    }
}

fn result(ended: &Result<Bytes, CallError>) -> &'static str {
    use crate::StatusCode;
    match ended {
        Ok(_) => "ok",
        Err(CallError::NotSent(_)) => "not_sent",
        Err(CallError::Indeterminate(_)) => "indeterminate",
        Err(CallError::DeadlineExceeded { .. }) => "deadline",
        Err(CallError::TooLarge { .. }) => "too_large",
        Err(CallError::Remote(status)) => match status.code() {
            StatusCode::Failed => "failed",
            StatusCode::Rejected => "rejected",
            StatusCode::Overloaded => "overloaded",
            StatusCode::Unsupported => "unsupported",
        },
    }
}

/// Bounds label cardinality. Further peers share the label `unknown`.
const PEERS_MAX: usize = 4096;
