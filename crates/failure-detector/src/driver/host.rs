//! Runs the watcher's timer on the shared driver, and sends its heartbeats.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::{Core, NodeId, Time};
use quorate_driver::network::Network;
use quorate_driver::{Context, Host};
use quorate_transport::Lane;

use super::{Shared, encode};
use crate::heartbeat::Heartbeat;

/// The shared watcher as the driver sees it. Its one input means that time has passed or that a deadline has
/// moved.
///
/// It converts deadlines between the watcher's clock, which counts system suspend, and the driver's.
pub(super) struct Scheduler {
    shared: Arc<Shared>,
    sends: VecDeque<(NodeId, Heartbeat)>,
    deadline: Option<Time>,
}

impl Scheduler {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, sends: VecDeque::new(), deadline: Some(Time::ZERO) }
    }
}

impl Core for Scheduler {
    type Input = ();
    type Output = (NodeId, Heartbeat);

    fn handle(&mut self, now: Time, (): ()) {
        let wait = self.shared.on_timer(|to, heartbeat| self.sends.push_back((to, heartbeat)));
        self.deadline = wait.map(|wait| now + wait);
    }

    fn poll(&mut self) -> Option<Self::Output> {
        self.sends.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn fingerprint(&self) -> u64 {
        self.shared.lock().watcher.fingerprint()
    }
}

pub(super) struct SchedulerHost {
    pub(super) shared: Arc<Shared>,
    pub(super) link: Link,
}

impl Host for SchedulerHost {
    type Core = Scheduler;
    type Request = Infallible;
    type Job = Infallible;
    type Error = Infallible;

    fn timer() {}

    fn request(&mut self, request: Infallible, _: &mut Context<'_, Self>) {
        match request {}
    }

    fn output(&mut self, (to, heartbeat): (NodeId, Heartbeat), _: &mut Context<'_, Self>) {
        if self.link.send(to, heartbeat) {
            self.shared.metrics.sent();
        }
    }
}

/// Stops the detector however the driver ends.
impl Drop for SchedulerHost {
    fn drop(&mut self) {
        self.link.close();
        self.shared.stop();
    }
}

/// The heartbeat protocol on the transport, which the handle or the host may close.
///
/// It has its own lock, because a transport may deliver to a peer's watcher during a send.
#[derive(Clone)]
pub(super) struct Link(Arc<LinkState>);

struct LinkState {
    network: Mutex<Option<Network>>,
    interval: Duration,
}

impl Link {
    pub(super) fn new(network: Network, interval: Duration) -> Self {
        Self(Arc::new(LinkState { network: Mutex::new(Some(network)), interval }))
    }

    pub(super) fn close(&self) {
        let network = self.lock().take();
        drop(network);
    }

    /// Returns whether the heartbeat was queued. One that was not counts as lost.
    fn send(&self, to: NodeId, heartbeat: Heartbeat) -> bool {
        let Some(network) = &*self.lock() else { return false };
        let message = network.message(encode(heartbeat)).on_lane(Lane::Control).within(self.0.interval);
        network.send(to, message).is_ok()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Network>> {
        self.0.network.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
