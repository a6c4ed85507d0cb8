//! A load balancer that probes `/ready`, and sends requests to the ready processes in turn. It keeps the last
//! of them in service, as balancers that fail open do.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;

use super::http::{Client, until};

#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) address: SocketAddr,
    /// The address of its `/ready`.
    pub(super) probe: SocketAddr,
}

#[derive(Clone)]
pub(super) struct Balancer(Arc<Mutex<State>>);

struct State {
    /// The targets that get requests while they are ready.
    active: [Target; 3],
    new: [Target; 3],
    ready: BTreeSet<SocketAddr>,
    turn: usize,
}

impl Balancer {
    /// Probes all targets until the runtime ends, and sends requests to the `old` ones.
    pub(super) fn start(old: [Target; 3], new: [Target; 3]) -> Self {
        let balancer =
            Self(Arc::new(Mutex::new(State { active: old, new, ready: BTreeSet::new(), turn: 0 })));
        for target in old.into_iter().chain(new) {
            tokio::spawn(balancer.clone().probe(target));
        }
        balancer
    }

    pub(super) fn switch_to_new(&self) {
        let mut state = self.0.lock().unwrap();
        state.active = state.new;
    }

    /// Returns `None` if no process is ready.
    pub(super) fn pick(&self) -> Option<SocketAddr> {
        let mut state = self.0.lock().unwrap();
        state.turn += 1;
        let mut ready = Vec::from_iter(state.active.map(|target| target.address));
        ready.retain(|address| state.ready.contains(address));
        Some(ready[state.turn.checked_rem(ready.len())?])
    }

    pub(super) async fn until_in_service(&self, address: SocketAddr) {
        until("a process is ready", async || self.0.lock().unwrap().ready.contains(&address)).await;
    }

    async fn probe(self, target: Target) {
        let client = Client::new();
        let mut failures = 0;
        loop {
            if client.send(target.probe, "GET", "/ready", "").await.is_ok() {
                failures = 0;
                self.0.lock().unwrap().ready.insert(target.address);
            } else {
                failures += 1;
                // The probes are far more frequent than a real balancer's, so one election can fail them all.
                let mut state = self.0.lock().unwrap();
                if failures >= FAILURES_MAX && state.ready.len() > 1 {
                    state.ready.remove(&target.address);
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
    }
}

/// As in Kubernetes. A change of leader can fail a probe on each process.
const FAILURES_MAX: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
