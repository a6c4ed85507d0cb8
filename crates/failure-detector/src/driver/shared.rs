//! The watcher behind a lock, for the handle, the transport's tasks and the driver.
//!
//! Heartbeats bypass the driver's inbox, because time spent in a queue would distort the measured intervals.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::{BootId, Core, NodeId, Time};
use quorate_driver::{Inbox, StopReason};
use quorate_transport::NodeIdentity;
use tokio::sync::{broadcast, watch};

use super::DetectorStatus;
use super::host::SchedulerHost;
use super::telemetry::Metrics;
use crate::clock::Clock;
use crate::detector::nanos;
use crate::event::{Input, Output};
use crate::heartbeat::Heartbeat;
use crate::observed::Throttles;
use crate::{Error, Event, Status, Watcher};

pub(crate) struct Shared {
    state: Mutex<State>,
    inbox: Inbox<SchedulerHost>,
    clock: Clock,
    /// Per-peer rate limits on traffic notifications.
    throttles: Throttles,
    pub(super) metrics: Metrics,
}

pub(super) struct State {
    pub(super) watcher: Watcher,
    /// `None` after the stop.
    subscribers: Option<Subscribers>,
    /// The deadline that the driver is waiting for.
    timer: Time,
}

struct Subscribers {
    status: watch::Sender<DetectorStatus>,
    peers: BTreeMap<NodeId, watch::Sender<Status>>,
    events: broadcast::Sender<Event>,
}

impl Shared {
    pub(super) fn new(
        local: NodeId,
        watcher: Watcher,
        interval: Duration,
        inbox: Inbox<SchedulerHost>,
    ) -> (Arc<Self>, watch::Receiver<DetectorStatus>) {
        let (status, receiver) = watch::channel(DetectorStatus::default());
        let events = broadcast::Sender::new(EVENTS_MAX);
        let subscribers = Some(Subscribers { status, peers: BTreeMap::new(), events });
        let shared = Self {
            state: Mutex::new(State { watcher, subscribers, timer: Time::ZERO }),
            inbox,
            clock: Clock::start(),
            throttles: Throttles::new(nanos(interval) / TRAFFIC_INPUTS_PER_INTERVAL),
            metrics: Metrics::new(local),
        };
        (Arc::new(shared), receiver)
    }

    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn watch(&self, node: NodeId) -> Result<(), Error> {
        let now = self.now();
        let mut state = self.lock();
        if !state.is_running() {
            return Err(Error::Stopped);
        }
        state.watcher.watch(now, node)?;
        let status = state.watcher.status(node);
        state.publish(node, status, &self.metrics);
        drop(state);
        self.throttles.add(node);
        self.wake();
        Ok(())
    }

    pub(super) fn forget(&self, node: NodeId) -> bool {
        self.throttles.remove(node);
        let mut state = self.lock();
        state.publish(node, None, &self.metrics);
        state.watcher.forget(node)
    }

    pub(super) fn report_pause(&self, by: Duration) {
        let mut state = self.lock();
        state.watcher.report_pause(self.clock.now_with_suspend(), by);
        self.clock.advance(nanos(by));
        drop(state);
        self.wake();
    }

    /// Drops all peers and closes subscriptions. An `Observed` can keep the remaining state alive
    /// indefinitely.
    pub(super) fn stop(&self) {
        self.throttles.clear();
        let mut state = self.lock();
        state.watcher.forget_all();
        if let Some(subscribers) = state.subscribers.take() {
            for status in subscribers.status.borrow().peers.values() {
                self.metrics.moved(Some(*status), None);
            }
        }
    }

    /// Checks the deadlines and passes on the heartbeats that are due. Returns the time until the next
    /// deadline.
    pub(super) fn on_timer(&self, send: impl FnMut(NodeId, Heartbeat)) -> Option<Duration> {
        let now = self.clock.now_with_suspend();
        let mut state = self.lock();
        if !state.is_running() {
            return None;
        }
        state.watcher.handle(now, Input::Deadline);
        state.drain_outputs(&self.metrics, send);
        state.timer = state.watcher.deadline().unwrap_or(Time::MAX);
        // Counted from `now`, as the driver counts it from the start of its turn.
        Some(state.timer.since(now))
    }

    pub(super) fn hear(&self, from: NodeIdentity, heartbeat: &[u8]) -> Result<(), Error> {
        let heartbeat = Heartbeat::from_bytes(heartbeat).ok_or(Error::Malformed)?;
        self.input(
            self.clock.now_with_suspend(),
            Input::Heartbeat { from: from.node, boot: from.boot, heartbeat },
        );
        self.metrics.received();
        Ok(())
    }

    /// Reports that an application message arrived at `at`.
    pub(crate) fn received(&self, from: NodeId, boot: Option<BootId>, at: Time) {
        if self.throttles.admits_received(from, at) {
            self.input(self.now(), Input::Traffic { from, boot, at });
        }
    }

    /// Reports that an application message was sent at `at`.
    pub(crate) fn sent(&self, to: NodeId, at: Time) {
        if self.throttles.admits_sent(to, at) {
            self.input(self.now(), Input::Sent { to, at });
        }
    }

    /// Stops the detector if a custom one panics, because the transport may swallow the panic.
    fn input(&self, now: Time, input: Input) {
        let handle = AssertUnwindSafe(|| {
            let mut state = self.lock();
            state.watcher.handle(now, input);
            // Only the timer causes heartbeats.
            state.drain_outputs(&self.metrics, |_, _| {});
            if state.watcher.deadline().is_some_and(|deadline| deadline < state.timer) {
                self.wake();
            }
        });
        if let Err(panic) = catch_unwind(handle) {
            self.inbox.stop(StopReason::from_panic(&*panic));
            self.stop();
            resume_unwind(panic);
        }
    }

    /// Has the driver read the deadline again. A full inbox already holds such a request.
    fn wake(&self) {
        let _ = self.inbox.deliver((), 0);
    }
}

impl State {
    pub(super) fn is_running(&self) -> bool {
        self.subscribers.is_some()
    }

    pub(super) fn follow(&mut self, node: NodeId) -> Option<watch::Receiver<Status>> {
        let status = self.watcher.status(node)?;
        let peers = &mut self.subscribers.as_mut()?.peers;
        Some(peers.entry(node).or_insert_with(|| watch::Sender::new(status)).subscribe())
    }

    /// After the stop, it returns a channel that is already closed.
    pub(super) fn subscribe(&self) -> broadcast::Receiver<Event> {
        match &self.subscribers {
            Some(subscribers) => subscribers.events.subscribe(),
            None => broadcast::channel(1).1,
        }
    }

    /// Records a peer's status in the snapshot. `None` removes the peer.
    fn publish(&mut self, node: NodeId, status: Option<Status>, metrics: &Metrics) {
        let Some(subscribers) = &mut self.subscribers else { return };
        subscribers.status.send_if_modified(|snapshot| {
            let previous = match status {
                Some(status) => snapshot.peers.insert(node, status),
                None => snapshot.peers.remove(&node),
            };
            metrics.moved(previous, status);
            previous != status
        });
        if status.is_none() {
            subscribers.peers.remove(&node);
        }
    }

    fn drain_outputs(&mut self, metrics: &Metrics, mut send: impl FnMut(NodeId, Heartbeat)) {
        while let Some(output) = self.watcher.poll() {
            match output {
                Output::Send { to, heartbeat } => send(to, heartbeat),
                Output::Event(event) => self.emit(event, metrics),
            }
        }
    }

    fn emit(&mut self, event: Event, metrics: &Metrics) {
        let (node, status) = match event {
            Event::Suspected { node, .. } => (node, Status::Suspected),
            Event::Trusted { node, .. } => (node, Status::Trusted),
            Event::Missed { .. } => return,
        };
        self.publish(node, Some(status), metrics);
        metrics.event(&event);
        let Some(subscribers) = &self.subscribers else { return };
        if let Some(follower) = subscribers.peers.get(&node) {
            follower.send_replace(status);
        }
        // Fails only if there are no subscribers.
        let _ = subscribers.events.send(event);
    }
}

const EVENTS_MAX: usize = 1_024;
/// How often a peer's traffic reaches the watcher. It bounds the error in the time of the last sign of life.
const TRAFFIC_INPUTS_PER_INTERVAL: u64 = 16;
