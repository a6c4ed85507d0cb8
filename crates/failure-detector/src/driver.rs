use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{BootId, Core, Liveness, NodeId, Time};
use quorate_transport::{
    Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, Registration, Transport,
};
use tokio::sync::{Notify, broadcast, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::detector::nanos;
use crate::observed::{Gates, Observed};
#[cfg(feature = "trace")]
use crate::trace::Trace;
use crate::{Config, Error, Event, Heartbeat, Input, Output, Quality, Status, Watcher};

/// The transport protocol ID of heartbeats. See [`Heartbeat::to_bytes`] for the format.
pub const HEARTBEAT_PROTOCOL: ProtocolId = ProtocolId::new(0x0010);

/// A heartbeat failure detector that runs on Tokio over any [`Transport`].
///
/// One task and one timer serve all peers. Heartbeats go on the control lane, and only to watched peers, so **both
/// nodes must watch each other** and use the same [`Config::interval`]. Use [`observe`](Self::observe) to let
/// application traffic replace heartbeats.
///
/// # Shutdown
///
/// Dropping the handle stops the heartbeats, so peers will suspect this node. They see a new detector on the same
/// transport as a restart.
///
/// The task also stops if a [`Custom`](crate::Custom) detector panics or the runtime shuts down. A stopped detector
/// suspects no peer, ends its [`Events`] streams and returns `false` from [`is_running`](Self::is_running).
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
    task: JoinHandle<()>,
    _registration: Registration,
}

pub(crate) struct Shared {
    state: Mutex<State>,
    /// Wakes the task when a deadline moves before its wake-up time.
    sooner: Notify,
    clock: Clock,
    /// Per-peer rate limits on traffic notifications.
    pub(crate) gates: Gates,
}

struct State {
    watcher: Watcher,
    statuses: BTreeMap<NodeId, watch::Sender<Status>>,
    /// `None` once the task has ended.
    events: Option<broadcast::Sender<Event>>,
    /// When the task wakes by itself.
    wakes: Time,
}

impl FailureDetector {
    /// Spawns the detector's task, with no watched peers.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for an invalid field, which also logs the values, or [`Error::Transport`] if the heartbeat
    /// handler cannot be registered.
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime. The runtime must have its timer enabled.
    pub fn start(transport: Arc<dyn Transport>, config: Config) -> Result<Self, Error> {
        config
            .validate()
            .inspect_err(|error| tracing::error!("detector not started: {error} (got {config:?})"))?;
        let interval = config.interval;
        // The boot ID outlives the detector, so each detector needs its own range of sequence numbers.
        let run = RUNS.fetch_add(1, Ordering::Relaxed);
        let watcher = Watcher::new(transport.local().node, config, Time::ZERO)?.numbered_in_run(run);
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                watcher,
                statuses: BTreeMap::new(),
                events: Some(broadcast::Sender::new(EVENTS_KEPT)),
                wakes: Time::ZERO,
            }),
            sooner: Notify::new(),
            clock: Clock::start(),
            gates: Gates::new(nanos(interval) / NOTES_PER_INTERVAL),
        });
        let registration = transport
            .register(HEARTBEAT_PROTOCOL, Arc::new(Ear(shared.clone())))
            .map_err(|error| Error::Transport(error.to_string()))?;
        let task = tokio::spawn(beat(Running(shared.clone()), transport, interval));
        Ok(Self { shared, task, _registration: registration })
    }

    /// Starts monitoring `node` and sending it heartbeats. Has no effect if it is already watched.
    ///
    /// # Errors
    ///
    /// [`Error::Oneself`], [`Error::TooManyPeers`] or [`Error::Stopped`].
    pub fn watch(&self, node: NodeId) -> Result<(), Error> {
        let now = self.shared.now();
        let mut state = self.shared.lock();
        if state.events.is_none() {
            return Err(Error::Stopped);
        }
        let watched = state.watcher.watch(now, node);
        drop(state);
        if watched.is_ok() {
            self.shared.gates.open(node);
        }
        self.shared.sooner.notify_one();
        watched
    }

    /// Stops watching `node` and closes its [`follow`](Self::follow) channels. Returns whether it was watched.
    #[doc(alias("unwatch"))]
    pub fn forget(&self, node: NodeId) -> bool {
        self.shared.gates.close(node);
        let mut state = self.shared.lock();
        state.statuses.remove(&node);
        state.watcher.forget(node)
    }

    /// Reports a pause during which the local clocks also stopped, so that peers are not suspected for it.
    ///
    /// This is only needed when a virtual machine was paused or migrated. Process pauses and system suspend are
    /// detected automatically. `by` is capped at one year.
    #[doc(alias("VM pause"))]
    pub fn stood_still(&self, by: Duration) {
        let by = by.min(SLEEP_MAX);
        let mut state = self.shared.lock();
        let now = self.shared.clock.now_awake();
        state.watcher.stood_still(now, by);
        self.shared.clock.miss(nanos(by));
        drop(state);
        self.shared.sooner.notify_one();
    }

    /// Whether the detector's task is still running.
    pub fn is_running(&self) -> bool {
        self.shared.lock().events.is_some()
    }

    /// The peer's status, or `None` if it is not watched.
    pub fn status(&self, node: NodeId) -> Option<Status> {
        self.shared.lock().watcher.status(node)
    }

    /// The watched peers and their statuses, in node ID order.
    pub fn peers(&self) -> Vec<(NodeId, Status)> {
        self.shared.lock().watcher.peers().collect()
    }

    /// Subscribes to a peer's latest status. Returns `None` if it is not watched.
    #[doc(alias("subscribe"))]
    pub fn follow(&self, node: NodeId) -> Option<watch::Receiver<Status>> {
        let mut state = self.shared.lock();
        let status = state.watcher.status(node)?;
        Some(state.statuses.entry(node).or_insert_with(|| watch::Sender::new(status)).subscribe())
    }

    /// Subscribes to future status changes of all peers.
    pub fn events(&self) -> Events {
        let events = self.shared.lock().events.clone();
        // A stopped detector returns a stream that has already ended.
        Events(events.unwrap_or_else(|| broadcast::Sender::new(1)).subscribe())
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

    /// Wraps a transport so that application traffic proves liveness and suppresses heartbeats.
    ///
    /// Each incoming message resets its sender's timeout. Outgoing control-lane messages and successful calls replace
    /// heartbeats to peers that advertise that they count traffic. Other messages do not, because they can queue behind
    /// bulk data. At most 14 of 16 heartbeats are suppressed, so that peers keep sampling the network. Unless the
    /// timeout is fixed, suppression starts after 300 heartbeats.
    ///
    /// Use the wrapper for all protocols on all nodes. A peer that observes only some traffic can wrongly suspect this
    /// node. It then asks for all heartbeats for 64 intervals, doubling that on each recurrence.
    ///
    /// A message costs a map lookup under a read lock and an atomic load. The detector is updated about 16 times per
    /// interval at most, per peer and direction.
    #[doc(alias("heartbeat suppression"))]
    pub fn observe(&self, transport: Arc<dyn Transport>) -> Observed {
        Observed::new(transport, self.shared.clone())
    }

    /// Returns a 14-byte heartbeat to attach to a message that you send to `to` immediately, outside a [`Transport`].
    /// It replaces the next scheduled heartbeat. Returns `None` if none is due soon.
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
        let heartbeat = Heartbeat::from_bytes(heartbeat).ok_or(Error::Malformed)?;
        self.shared.hear(from, heartbeat);
        Ok(())
    }
}

#[cfg(feature = "trace")]
#[cfg_attr(docsrs, doc(cfg(feature = "trace")))]
impl FailureDetector {
    /// Starts recording the peer's last `beats_max` heartbeats for replay, discarding any earlier recording. The limit
    /// is capped at [`Trace::RECORDED_MAX`], and each heartbeat uses 32 bytes. Save the result with [`Trace::to_text`].
    ///
    /// # Errors
    ///
    /// [`Error::NotWatched`] if the peer is not watched.
    pub fn record(&self, node: NodeId, beats_max: usize) -> Result<(), Error> {
        self.shared.lock().watcher.record(node, beats_max)
    }

    /// Returns a copy of the peer's recording, if one is active. Copying blocks heartbeat processing, for a few
    /// milliseconds per million entries.
    pub fn recording(&self, node: NodeId) -> Option<Trace> {
        self.shared.lock().watcher.recording(node)
    }

    /// Stops recording and returns the trace, or `None` if no recording was active.
    pub fn stop_recording(&self, node: NodeId) -> Option<Trace> {
        self.shared.lock().watcher.stop_recording(node)
    }
}

impl Liveness for FailureDetector {
    fn is_suspected(&self, node: NodeId) -> bool {
        self.status(node) == Some(Status::Suspected)
    }
}

impl Drop for FailureDetector {
    fn drop(&mut self) {
        self.task.abort();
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
    /// A subscriber that falls more than 1,024 events behind loses the oldest and receives [`Event::Missed`]. Call
    /// [`FailureDetector::peers`] to resynchronise.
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

impl Shared {
    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops all peers and closes subscriptions. An `Observed` can keep the remaining state alive indefinitely.
    fn stop(&self) {
        self.gates.close_all();
        let mut state = self.lock();
        state.watcher.forget_all();
        state.statuses.clear();
        state.events = None;
        drop(state);
        self.sooner.notify_one();
    }

    fn hear(&self, from: NodeIdentity, heartbeat: Heartbeat) {
        self.take(self.clock.now_awake(), Input::Heartbeat { from: from.node, boot: from.boot, heartbeat });
    }

    /// A message of the peer's arrived at this moment.
    pub(crate) fn overhear(&self, from: NodeId, boot: Option<BootId>, at: Time) {
        if self.gates.hear(from, at) {
            self.take(self.now(), Input::Traffic { from, boot, at });
        }
    }

    /// A message was sent to the peer, at this moment.
    pub(crate) fn sent(&self, to: NodeId, at: Time) {
        if self.gates.send(to, at) {
            self.take(self.now(), Input::Sent { to, at });
        }
    }

    /// Stops the detector if a custom one panics, because the transport may swallow the panic.
    fn take(&self, now: Time, input: Input) {
        let taken = catch_unwind(AssertUnwindSafe(|| self.handle(now, input)));
        taken.unwrap_or_else(|panic| {
            self.stop();
            resume_unwind(panic)
        });
    }

    fn handle(&self, now: Time, input: Input) {
        let mut state = self.lock();
        state.watcher.handle(now, input);
        // Heartbeats are only sent when time passes, so there are events alone.
        self.tell(&mut state, |_, _| {});
        if state.watcher.deadline().is_some_and(|deadline| deadline < state.wakes) {
            self.sooner.notify_one();
        }
    }

    fn tell(&self, state: &mut State, mut send: impl FnMut(NodeId, Heartbeat)) {
        while let Some(output) = state.watcher.poll() {
            match output {
                Output::Send { to, heartbeat } => send(to, heartbeat),
                Output::Event(event) => {
                    let (node, status) = match event {
                        Event::Suspected { node, .. } => (node, Status::Suspected),
                        Event::Trusted { node, .. } => (node, Status::Trusted),
                        Event::Missed { .. } => continue,
                    };
                    if let Some(follower) = state.statuses.get(&node) {
                        follower.send_replace(status);
                    }
                    if let Some(events) = &state.events {
                        // There may be no subscribers.
                        let _ = events.send(event);
                    }
                }
            }
        }
    }
}

/// Stops the detector when the task ends for any reason.
struct Running(Arc<Shared>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// The one task: sends what is due and sleeps until the next deadline.
async fn beat(running: Running, transport: Arc<dyn Transport>, interval: Duration) {
    let shared = &running.0;
    let mut sends = Vec::new();
    loop {
        let wakes = {
            let now = shared.clock.now_awake();
            let mut state = shared.lock();
            if state.events.is_none() {
                return;
            }
            state.watcher.handle(now, Input::Deadline);
            shared.tell(&mut state, |to, heartbeat| sends.push((to, heartbeat)));
            state.wakes = state.watcher.deadline().unwrap_or(Time::MAX);
            state.wakes
        };
        for (to, heartbeat) in sends.drain(..) {
            let message =
                Message::new(HEARTBEAT_PROTOCOL, encode(heartbeat)).on_lane(Lane::Control).within(interval);
            // A heartbeat that can't be sent is a lost one, and the next comes soon.
            let _ = transport.try_send(to, message);
        }
        let wakes = Instant::now() + wakes.since(shared.now()).min(SLEEP_MAX);
        tokio::select! {
            () = tokio::time::sleep_until(wakes) => {}
            () = shared.sooner.notified() => {}
        }
    }
}

struct Ear(Arc<Shared>);

#[async_trait]
impl Handler for Ear {
    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        if let Some(heartbeat) = Heartbeat::from_bytes(&message.body) {
            self.0.hear(from, heartbeat);
        }
    }
}

fn encode(heartbeat: Heartbeat) -> Bytes {
    Bytes::copy_from_slice(&heartbeat.to_bytes())
}

const EVENTS_KEPT: usize = 1_024;
/// How often a peer's messages are told to the watcher. It bounds how far back the last sign of life may lie from what is known.
const NOTES_PER_INTERVAL: u64 = 16;
/// Detectors that were started in this process; wraps, as the numbers do.
static RUNS: AtomicU16 = AtomicU16::new(0);
/// Tokio's timer refuses moments that are centuries away.
const SLEEP_MAX: Duration = Duration::from_secs(365 * 86_400);
