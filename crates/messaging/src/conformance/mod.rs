//! A test suite for implementations of [`Broker`].
//!
//! ```
//! use std::sync::Arc;
//! use quorate_messaging::Embedded;
//! use quorate_messaging::conformance::Suite;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), quorate_messaging::Error> {
//! let failures = Suite::prepare(Arc::new(Embedded::memory())).await?.run().await;
//! assert!(failures.is_empty(), "{failures:#?}");
//! # Ok(())
//! # }
//! ```

mod crashes;
mod operations;
mod queues;
mod topics;
mod waiting;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use quorate_core::internal::with_sources;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::broker::Stats;
use crate::error::{Error, Result};
use crate::settings::{GroupConfig, Order, TopicConfig};
use crate::{Broker, Consumer, Group, Payload, Queue, Topic};

/// The checks, with their topics created. A check whose result may depend on the group's order runs twice: with the
/// default order, and with [`Order::Unordered`].
pub struct Suite {
    broker: Arc<dyn Broker>,
}

impl Suite {
    /// Creates a topic for each run of a check, on a broker that has none yet. A cluster may lose a server after
    /// this.
    ///
    /// # Errors
    /// Those of [`Broker::create_topic`].
    pub async fn prepare(broker: Arc<dyn Broker>) -> Result<Self> {
        for (fixture, _) in runs(&broker) {
            broker.create_topic(&fixture.name, &fixture.config).await?;
        }
        Ok(Self { broker })
    }

    /// Runs the checks concurrently, and returns the name and message of each that fails. They wait for about
    /// 25 seconds of Tokio time, which may be paused if the broker does no network I/O.
    pub async fn run(self) -> Vec<String> {
        let turns = &Semaphore::new(ORDERED_RUNS_MAX);
        let results = runs(&self.broker).into_iter().map(|(fixture, run)| {
            let name = fixture.name.clone();
            async move {
                let _turn = if fixture.order == Order::Unordered { None } else { turns.acquire().await.ok() };
                match tokio::spawn(timeout(CHECK_TIMEOUT, run(fixture))).await {
                    Ok(Ok(Ok(()))) => None,
                    Ok(Ok(Err(error))) => Some(format!("{name}: {}", with_sources(&error))),
                    Ok(Err(_)) => Some(format!("{name}: timed out")),
                    Err(panic) => Some(format!("{name}: {panic}")),
                }
            }
        });
        join_all(results).await.into_iter().flatten().collect()
    }
}

struct Check {
    name: &'static str,
    config: TopicConfig,
    run: Run,
    /// Whether it also runs with the default order, which costs some brokers many more consumers.
    runs_twice: bool,
}

impl Check {
    /// For a check that names its own order, or that concerns only publishing or one message's lease.
    fn once(self) -> Self {
        Self { runs_twice: false, ..self }
    }
}

type Run = fn(Fixture) -> BoxFuture<'static, Result<()>>;

/// A check from its function and the settings of its topic.
macro_rules! check {
    ($function:ident, $base:expr $(, $field:ident: $value:expr)*) => {
        Check {
            name: stringify!($function),
            config: TopicConfig { retention: $base, $($field: $value,)* ..TopicConfig::default() },
            run: |fixture| Box::pin($function(fixture)),
            runs_twice: true,
        }
    };
}
use check;

fn runs(broker: &Arc<dyn Broker>) -> Vec<(Fixture, Run)> {
    let checks =
        [queues::checks(), topics::checks(), operations::checks(), waiting::checks(), crashes::checks()];
    let mut runs = Vec::new();
    for Check { name, config, run, runs_twice } in checks.into_iter().flatten() {
        let fixture =
            |name, order| Fixture { broker: Arc::clone(broker), name, config: config.clone(), order };
        runs.push((fixture(name.to_owned(), Order::Unordered), run));
        if runs_twice {
            runs.push((fixture(format!("{name}-ordered"), GroupConfig::default().order), run));
        }
    }
    runs
}

struct Fixture {
    broker: Arc<dyn Broker>,
    name: String,
    config: TopicConfig,
    /// The order of the groups for which the check names none.
    order: Order,
}

impl Fixture {
    /// The default settings, with this run's order.
    fn delivery(&self) -> GroupConfig {
        GroupConfig { order: self.order, ..GroupConfig::default() }
    }

    async fn queue<T: Payload>(&self, mut delivery: GroupConfig) -> Result<Queue<T>> {
        delivery.order = delivery.order.resolve(Some(self.order));
        Queue::open_with(Arc::clone(&self.broker), &self.name, self.config.clone(), delivery).await
    }

    /// Like [`Topic::attach_group`], with this run's order.
    async fn group<T: Payload>(&self, topic: &Topic<T>, name: &str) -> Result<Group<T>> {
        self.broker.ensure_group(topic.name(), name, &self.delivery()).await?;
        Ok(Group::new(topic.clone(), name))
    }

    async fn topic<T: Payload>(&self) -> Result<Topic<T>> {
        Topic::open_with(Arc::clone(&self.broker), &self.name, self.config.clone()).await
    }
}

/// Receives and acknowledges `count` messages.
async fn take(consumer: &mut Consumer<u32>, count: usize) -> Result<Vec<u32>> {
    let mut bodies = Vec::new();
    for _ in 0..count {
        let delivery = consumer.receive().await?;
        bodies.push(delivery.body);
        delivery.ack().await?;
    }
    Ok(bodies)
}

/// Asserts that the consumer's group has nothing to deliver.
async fn assert_idle(consumer: &mut Consumer<u32>) {
    let received = timeout(SECOND / 2, consumer.receive()).await;
    assert!(received.is_err(), "expected no delivery, got {received:?}");
}

/// Waits for the statistics to meet a condition. A cluster updates them after it answers a call.
async fn await_stats<T: Payload>(group: &Group<T>, condition: impl Fn(&Stats) -> bool) -> Result<()> {
    let started = Instant::now();
    loop {
        let stats = group.stats().await?;
        if condition(&stats) {
            return Ok(());
        }
        assert!(started.elapsed() < 20 * SECOND, "unexpected {stats:?}");
        sleep(SECOND / 20).await;
    }
}

fn is_full<T>(result: &Result<T>) -> bool {
    matches!(result, Err(Error::Full { .. }))
}

const SECOND: Duration = Duration::from_secs(1);
/// A server times leases on the wall clock, so they must outlast the stalls of a busy machine.
const LEASE: Duration = Duration::from_secs(6);
/// JetStream creates 17 consumers for an ordered group. Hundreds at once would stall a cluster for longer than a lease.
const ORDERED_RUNS_MAX: usize = 4;
const CHECK_TIMEOUT: Duration = Duration::from_secs(180);
