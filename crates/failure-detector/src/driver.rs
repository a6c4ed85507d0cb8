//! Runs a [`Watcher`] on Tokio, over a transport.

mod host;
mod shared;
mod telemetry;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Liveness, NodeId, Time};
use quorate_driver::handle::{self, Stop, Unhealthy, Watch};
use quorate_driver::network::Network;
use quorate_driver::{Builder, Driver, Handle};
use quorate_transport::{NodeIdentity, ProtocolId, Transport};
use tokio::sync::{broadcast, watch};

use self::host::{Link, Scheduler, SchedulerHost};
pub(crate) use self::shared::Shared;
use crate::heartbeat::Heartbeat;
use crate::observed::Observed;
use crate::trace::Trace;
use crate::{Config, Error, Event, Quality, Status, Watcher};

/// The transport protocol ID of heartbeats. See [`Heartbeat::to_bytes`] for the format.
pub const HEARTBEAT_PROTOCOL: ProtocolId = ProtocolId::new(0x0010);

/// A heartbeat failure detector that runs on Tokio over any [`Transport`].
///
/// One task and one timer serve all peers. Heartbeats go on the control lane, and only to watched peers, so
/// **both nodes must watch each other** and use the same [`Config::interval`]. Use [`observe`](Self::observe)
/// to let application traffic replace heartbeats.
///
/// # Shutdown
///
/// Dropping the handle stops the heartbeats, so peers will suspect this node. They see a new detector on the
/// same transport as a restart.
///
/// It also stops on [`Handle::shutdown`], if a [`Custom`](crate::detector::Custom) detector panics, or if the runtime
/// shuts down. A stopped detector suspects no peer, ends its [`Events`] streams and returns `false` from
/// [`is_running`](Self::is_running).
///
/// # Example
///
/// ```
/// use std::{sync::Arc, time::Duration};
/// use quorate_core::{ClusterId, NodeId};
/// use quorate_failure_detector::{Config, Event, FailureDetector};
/// use quorate_transport::MemoryNetwork;
///
/// # tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?.block_on(async {
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let config = Config::for_detection_within(Duration::from_secs(2));
/// let one = FailureDetector::start(Arc::new(network.join(NodeId::new(1))), config.clone())?;
/// let two = FailureDetector::start(Arc::new(network.join(NodeId::new(2))), config)?;
/// let mut events = one.events();
/// one.watch(NodeId::new(2))?;
/// two.watch(NodeId::new(1))?;
/// assert!(matches!(events.next().await, Some(Event::Trusted { .. })));
///
/// drop(two); // its heartbeats stop
/// assert!(matches!(events.next().await, Some(Event::Suspected { .. })));
/// # Ok::<(), Box<dyn std::error::Error>>(()) })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("health check"))]
pub struct FailureDetector {
    shared: Arc<Shared>,
    driver: Driver<SchedulerHost>,
    link: Link,
    status: watch::Receiver<DetectorStatus>,
}

/// The watched peers of a [`FailureDetector`], from [`Handle::status`].
#[derive(Clone, Default, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct DetectorStatus {
    /// The status of each watched peer.
    pub peers: BTreeMap<NodeId, Status>,
}

impl FailureDetector {
    /// Spawns the detector's task, with no watched peers.
    ///
    /// ```
    /// use std::{sync::Arc, time::Duration};
    /// use quorate_failure_detector::{Config, Error, FailureDetector};
    /// use quorate_transport::Transport;
    ///
    /// async fn start(transport: Arc<dyn Transport>) -> Result<FailureDetector, Error> {
    ///     let config = Config::for_detection_within(Duration::from_secs(2));
    ///     FailureDetector::start(transport, config)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for an invalid field, or [`Error::Transport`] if the heartbeat handler cannot be
    /// registered.
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime. The runtime must have its timer enabled.
    pub fn start(transport: Arc<dyn Transport>, config: Config) -> Result<Self, Error> {
        config.validate()?;
        let local = transport.local().node;
        let interval = config.interval;
        // The boot ID outlives the detector, so each detector needs its own range of sequence numbers.
        let run = RUNS.fetch_add(1, Ordering::Relaxed);
        let watcher = Watcher::new(local, config, Time::ZERO)?.numbered_in_run(run);
        let builder = Builder::new().name(local).messages_max(1);
        let (shared, status) = Shared::new(local, watcher, interval, builder.inbox().clone());
        let receiver = shared.clone();
        let network = Network::receive(transport, HEARTBEAT_PROTOCOL, move |from, message| {
            receiver.hear(from, &message.body)
        });
        let network = network.map_err(|error| Error::Transport(error.to_string()))?;
        network.attach(builder.inbox());
        let link = Link::new(network, interval);
        let host = SchedulerHost { shared: shared.clone(), link: link.clone() };
        let driver = builder.start(Scheduler::new(shared.clone()), host, ());
        Ok(Self { shared, driver, link, status })
    }

    /// Starts monitoring `node` and sending it heartbeats. Has no effect if it is already watched.
    ///
    /// ```
    /// use quorate_failure_detector::{Error, FailureDetector, NodeId};
    ///
    /// /// On node 1. Nodes 2 and 3 must watch node 1 too, or they send it no heartbeats.
    /// fn watch_peers(detector: &FailureDetector) -> Result<(), Error> {
    ///     detector.watch(NodeId::new(2))?;
    ///     detector.watch(NodeId::new(3))
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Oneself`], [`Error::TooManyPeers`] or [`Error::Stopped`].
    pub fn watch(&self, node: NodeId) -> Result<(), Error> {
        self.shared.watch(node)
    }

    /// Subscribes to future status changes of all peers.
    ///
    /// ```
    /// use quorate_failure_detector::{Event, FailureDetector};
    ///
    /// async fn report(detector: &FailureDetector) {
    ///     let mut events = detector.events();
    ///     while let Some(event) = events.next().await {
    ///         match event {
    ///             Event::Suspected { node, .. } => println!("{node} may be down"),
    ///             Event::Trusted { node, .. } => println!("{node} is up"),
    ///             _ => {}
    ///         }
    ///     }
    /// }
    /// ```
    pub fn events(&self) -> Events {
        Events(self.shared.lock().subscribe())
    }

    /// The peer's status, or `None` if it is not watched.
    ///
    /// ```
    /// use quorate_failure_detector::{FailureDetector, NodeId, Status};
    ///
    /// fn first_trusted(detector: &FailureDetector, peers: &[NodeId]) -> Option<NodeId> {
    ///     peers.iter().copied().find(|peer| detector.status(*peer) == Some(Status::Trusted))
    /// }
    /// ```
    pub fn status(&self, node: NodeId) -> Option<Status> {
        self.shared.lock().watcher.status(node)
    }

    /// The watched peers and their statuses, in node ID order.
    pub fn peers(&self) -> Vec<(NodeId, Status)> {
        self.shared.lock().watcher.peers().collect()
    }

    /// Stops watching `node` and closes its [`follow`](Self::follow) channels. Returns whether it was
    /// watched.
    #[doc(alias("unwatch"))]
    pub fn forget(&self, node: NodeId) -> bool {
        self.shared.forget(node)
    }

    /// Wraps a transport so that application traffic proves liveness and suppresses heartbeats.
    ///
    /// Each incoming message resets its sender's timeout. Outgoing control-lane messages and successful calls
    /// replace heartbeats to peers that advertise that they count traffic. Other messages do not, because
    /// they can queue behind bulk data. At most 14 of 16 heartbeats are suppressed, so that peers keep
    /// sampling the network. Unless the timeout is fixed, suppression starts after 300 heartbeats.
    ///
    /// Use the wrapper for all protocols on all nodes. A peer that observes only some traffic can wrongly
    /// suspect this node. It then asks for all heartbeats for 64 intervals, doubling that on each recurrence.
    ///
    /// A message costs a map lookup under a read lock and an atomic load. The detector is updated about 16
    /// times per interval at most, per peer and direction.
    #[doc(alias("heartbeat suppression"))]
    pub fn observe(&self, transport: Arc<dyn Transport>) -> Observed {
        Observed::new(transport, self.shared.clone())
    }

    /// Reports a pause during which the local clocks also stopped, so that peers are not suspected for it.
    ///
    /// This is only needed when a virtual machine was paused or migrated. Process pauses and system suspend
    /// are detected automatically. `by` is capped at one year.
    #[doc(alias("VM pause"))]
    pub fn report_pause(&self, by: Duration) {
        self.shared.report_pause(by.min(PAUSE_MAX));
    }

    /// Whether the detector's task is still running.
    pub fn is_running(&self) -> bool {
        self.shared.lock().is_running()
    }

    /// Subscribes to a peer's latest status. Returns `None` if it is not watched.
    #[doc(alias("subscribe"))]
    pub fn follow(&self, node: NodeId) -> Option<watch::Receiver<Status>> {
        self.shared.lock().follow(node)
    }

    /// The peer's observed detection time and false positives, or `None` if it is not watched.
    pub fn quality(&self, node: NodeId) -> Option<Quality> {
        self.shared.lock().watcher.quality(node)
    }

    /// The peer's current suspicion level in the detector's unit, or `None` if it is not watched.
    pub fn suspicion(&self, node: NodeId) -> Option<f64> {
        let now = self.shared.now();
        self.shared.lock().watcher.monitor(node).map(|monitor| monitor.suspicion(now))
    }

    /// Returns a 14-byte heartbeat to attach to a message that you send to `to` immediately, outside a
    /// [`Transport`]. It replaces the next scheduled heartbeat. Returns `None` if none is due soon.
    pub fn piggyback(&self, to: NodeId) -> Option<Bytes> {
        let now = self.shared.now();
        self.shared.lock().watcher.piggyback(now, to).map(encode)
    }

    /// Records a heartbeat that the peer created with [`piggyback`](Self::piggyback).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the bytes are not a heartbeat.
    pub fn hear(&self, from: NodeIdentity, heartbeat: &[u8]) -> Result<(), Error> {
        self.shared.hear(from, heartbeat)
    }
}

impl FailureDetector {
    /// Starts recording the peer's last `beats_max` heartbeats for replay, discarding any earlier recording.
    /// The limit is capped at [`Trace::RECORDED_MAX`], and each heartbeat uses 32 bytes. Save the result with
    /// [`Trace::to_text`].
    ///
    /// # Errors
    ///
    /// [`Error::NotWatched`] if the peer is not watched.
    pub fn record(&self, node: NodeId, beats_max: usize) -> Result<(), Error> {
        self.shared.lock().watcher.record(node, beats_max)
    }

    /// Returns a copy of the peer's recording, if one is active. Copying blocks heartbeat processing, for a
    /// few milliseconds per million entries.
    pub fn recording(&self, node: NodeId) -> Option<Trace> {
        self.shared.lock().watcher.recording(node)
    }

    /// Stops recording and returns the trace, or `None` if no recording was active.
    pub fn stop_recording(&self, node: NodeId) -> Option<Trace> {
        self.shared.lock().watcher.stop_recording(node)
    }
}

/// The detector is healthy while it runs on an open transport. Suspected peers do not affect its health. If
/// the transport shuts down, this trait reports a stop, while the detector keeps running and comes to suspect
/// its peers.
///
/// The inherent `status` and `watch` take a peer, so write `Handle::status(&detector)` for those below.
impl Handle for FailureDetector {
    type Status = DetectorStatus;
    type Event = Event;

    fn status(&self) -> DetectorStatus {
        self.status.borrow().clone()
    }

    fn watch(&self) -> Watch<DetectorStatus> {
        self.driver.watch(self.status.clone())
    }

    fn events(&self) -> handle::Events<Event> {
        let events = self.shared.lock().subscribe();
        self.driver.events(events.into())
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.driver.health()
    }

    async fn shutdown(&self) -> Stop {
        self.driver.handle_shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.driver.handle_stopped().await
    }
}

impl Liveness for FailureDetector {
    fn is_suspected(&self, node: NodeId) -> bool {
        self.status(node) == Some(Status::Suspected)
    }
}

/// Does not wait for the driver, so that a new detector can start on the same transport at once.
impl Drop for FailureDetector {
    fn drop(&mut self) {
        self.link.close();
        self.shared.stop();
    }
}

impl fmt::Debug for FailureDetector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.peers()).finish()
    }
}

/// A stream of peer status changes, from [`FailureDetector::events`].
#[derive(Debug)]
pub struct Events(broadcast::Receiver<Event>);

impl Events {
    /// Waits for the next event. Returns `None` after the detector has stopped.
    ///
    /// A subscriber that falls more than 1,024 events behind loses the oldest and receives [`Event::Missed`].
    /// Call [`FailureDetector::peers`] to resynchronise.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no event.
    pub async fn next(&mut self) -> Option<Event> {
        match self.0.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Lagged(count)) => Some(Event::Missed { count }),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}

fn encode(heartbeat: Heartbeat) -> Bytes {
    Bytes::copy_from_slice(&heartbeat.to_bytes())
}

/// The number of detectors started in this process. It wraps, as the run in a sequence number does.
static RUNS: AtomicU16 = AtomicU16::new(0);
const PAUSE_MAX: Duration = Duration::from_secs(365 * 86_400);
