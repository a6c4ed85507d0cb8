//! One rate limit across several nodes, on Tokio's paused clock.
#![allow(clippy::unwrap_used, reason = "a test helper panics as its test would")]

mod accuracy;
mod deployment;
mod failures;
mod full_table;
mod key_quotas;
#[cfg(feature = "http")]
mod layer;
mod oracle;
mod planned_changes;
mod release_0_1_5;
mod setup;
mod simulation;
mod small_quotas;

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Rng;
use quorate_resilience::distributed::{Config, DistributedLimiter, Limiters};
use quorate_transport::error::RegisterError;
use quorate_transport::faulty::{Faults, Faulty};
use quorate_transport::{
    CallError, ClusterId, Handler, MemoryNetwork, Message, NodeId, NodeIdentity, ProtocolId, Registration,
    SendError, Transport,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

const KEY: &str = "alice";
const NODES: [u64; 5] = [1, 2, 3, 4, 5];
const ONE_WAY_DELAY: Duration = Duration::from_millis(2);

/// Five nodes with one limiter each.
struct Fleet {
    network: MemoryNetwork,
    links: Vec<Arc<Faulty>>,
    limiters: Vec<DistributedLimiter>,
    /// Requests and responses.
    messages: Arc<AtomicU32>,
}

/// What a period of load has achieved.
#[derive(Default)]
struct Tally {
    checks: u32,
    /// When each check was admitted, in order.
    admitted: Vec<Instant>,
    messages: u32,
    longest_check: Duration,
}

impl Fleet {
    fn new(config: impl Into<Config>) -> Self {
        let config = config.into();
        let network = MemoryNetwork::new(ClusterId::new(1));
        let mut fleet = Self { network, links: Vec::new(), limiters: Vec::new(), messages: Arc::default() };
        for node in NODES {
            let link = Arc::new(Faulty::new(Arc::new(fleet.network.join(node.into())), node));
            link.set(delay(ONE_WAY_DELAY));
            let transport = Counting { inner: link.clone(), messages: Arc::clone(&fleet.messages) };
            let limiters = Limiters::start(Arc::new(transport), NODES).unwrap();
            fleet.limiters.push(limiters.limiter("api", config.clone()).unwrap());
            fleet.links.push(link);
        }
        fleet
    }

    async fn ready(&self) {
        for limiter in &self.limiters {
            limiter.limiters().ready().await;
        }
    }

    /// The index of the node that owns `KEY`.
    fn owner(&self) -> usize {
        self.limiters[0].owner(KEY).get() as usize - 1
    }

    /// The index of a node that does not own `KEY`.
    fn other(&self) -> usize {
        (self.owner() + 1) % NODES.len()
    }

    /// Offers checks of `KEY` at a steady rate, each on a random node by these weights. No check waits for
    /// another.
    async fn offer(&self, per_second: u32, weights: [u64; 5], time: Duration) -> Tally {
        let tally = Arc::new(Mutex::new(Tally::default()));
        let messages_before = self.messages.load(Ordering::Relaxed);
        let nodes = Vec::from_iter((0..5).flat_map(|node| (0..weights[node]).map(move |_| node)));
        let mut rng = Rng::from_seed(7);
        let mut ticks = interval(Duration::from_secs(1) / per_second);
        let mut checks = JoinSet::new();
        for _ in 0..u128::from(per_second) * time.as_millis() / 1_000 {
            ticks.tick().await;
            let limiter = self.limiters[nodes[rng.next_u64() as usize % nodes.len()]].clone();
            let tally = Arc::clone(&tally);
            checks.spawn(async move {
                let start = Instant::now();
                let result = limiter.check(KEY).await;
                let mut tally = tally.lock().unwrap();
                tally.checks += 1;
                tally.admitted.extend(result.ok().map(|()| Instant::now()));
                tally.longest_check = tally.longest_check.max(start.elapsed());
            });
        }
        checks.join_all().await;
        let mut tally = std::mem::take(&mut *tally.lock().unwrap());
        tally.messages = self.messages.load(Ordering::Relaxed) - messages_before;
        tally
    }

    /// Asserts the documented bound for each interval, where `owners` nodes grant the whole quota.
    fn assert_bound(&self, tally: &Tally, owners: f64) {
        let quota = self.limiters[0].quota();
        let rate = f64::from(quota.permits()) / quota.per().as_secs_f64();
        let held = 1.5 * f64::from(self.limiters[0].batch_max()) * NODES.len() as f64;
        let excess = tally.worst_excess(owners * rate);
        assert!(excess <= owners * f64::from(quota.burst()) + held, "{excess} above the rate");
    }
}

impl Tally {
    /// The most by which any interval's admitted checks exceed `rate` times its length.
    fn worst_excess(&self, rate: f64) -> f64 {
        let mut level = 0.0_f64;
        let mut worst = 0.0_f64;
        for pair in self.admitted.windows(2) {
            level = (level + 1.0 - rate * (pair[1] - pair[0]).as_secs_f64()).max(0.0);
            worst = worst.max(level);
        }
        worst + 1.0
    }
}

fn delay(delay: Duration) -> Faults {
    let mut faults = Faults::default();
    faults.delay = delay;
    faults
}

/// Counts each call as two messages.
struct Counting {
    inner: Arc<dyn Transport>,
    messages: Arc<AtomicU32>,
}

#[async_trait::async_trait]
impl Transport for Counting {
    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.messages.fetch_add(1, Ordering::Relaxed);
        self.inner.try_send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        self.messages.fetch_add(2, Ordering::Relaxed);
        self.inner.call(to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.inner.register(protocol, handler)
    }
}
