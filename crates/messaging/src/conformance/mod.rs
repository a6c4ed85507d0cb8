//! A test suite for implementations of [`Broker`].
//!
//! ```
//! use std::sync::Arc;
//! use quorate_messaging::Embedded;
//! use quorate_messaging::conformance::Suite;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), quorate_messaging::Error> {
//! let failures = Suite::prepare_revision(Arc::new(Embedded::memory()), 4).await?.run().await;
//! assert!(failures.is_empty(), "{failures:#?}");
//! # Ok(())
//! # }
//! ```

mod queues;
mod revision2;
mod revision3;
mod revision4;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, Result};
use crate::settings::within;
use crate::{Broker, Consumer, Group, GroupConfig, Payload, Queue, Stats, Topic, TopicConfig};

/// The checks, with their topics created.
pub struct Suite {
    broker: Arc<dyn Broker>,
    revision: u32,
}

impl Suite {
    /// Prepares [revision](Self::prepare_revision) 1, which needs only the required methods of [`Broker`].
    ///
    /// # Errors
    /// Those of [`Broker::create_topic`].
    pub async fn prepare(broker: Arc<dyn Broker>) -> Result<Self> {
        Self::prepare_revision(broker, 1).await
    }

    /// Creates one topic for each check, on a broker that has none yet. A cluster may lose a server after
    /// this.
    ///
    /// A revision gains no checks in later releases. Revision 2 adds those of the optional methods, of
    /// restarts, and of messages that stay unacknowledged for long. Revision 3 adds that a delayed message
    /// does not fill a topic. Revision 4 adds that messages which wait an hour for a retry do not count
    /// towards `pending_max`.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless `revision` is 1 to 4, or those of [`Broker::create_topic`].
    pub async fn prepare_revision(broker: Arc<dyn Broker>, revision: u32) -> Result<Self> {
        within("revision", revision, 1..=4)?;
        for check in checks(revision) {
            broker.create_topic(check.name, &check.config).await?;
        }
        Ok(Self { broker, revision })
    }

    /// Runs the checks concurrently, and returns the name and message of each that fails. They wait for about
    /// 15 seconds of Tokio time, which may be paused if the broker does no network I/O.
    pub async fn run(self) -> Vec<String> {
        let results = checks(self.revision).map(|Check { name, config, run }| {
            let task = tokio::spawn(timeout(
                CHECK_TIMEOUT,
                run(Fixture { broker: Arc::clone(&self.broker), name, config }),
            ));
            async move {
                match task.await {
                    Ok(Ok(Ok(()))) => None,
                    Ok(Ok(Err(error))) => Some(format!("{name}: {error}")),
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
    run: fn(Fixture) -> BoxFuture<'static, Result<()>>,
}

/// A check from its function and the settings of its topic.
macro_rules! check {
    ($function:ident, $base:expr $(, $field:ident: $value:expr)*) => {
        Check {
            name: stringify!($function),
            config: TopicConfig { retention: $base, $($field: $value,)* ..TopicConfig::default() },
            run: |fixture| Box::pin($function(fixture)),
        }
    };
}
use check;

fn checks(revision: u32) -> impl Iterator<Item = Check> {
    let added = [revision2::checks(), revision3::checks(), revision4::checks()]
        .into_iter()
        .take(revision as usize - 1)
        .flatten();
    queues::checks().into_iter().chain(topics::checks()).chain(added)
}

struct Fixture {
    broker: Arc<dyn Broker>,
    name: &'static str,
    config: TopicConfig,
}

impl Fixture {
    async fn queue<T: Payload>(&self, delivery: GroupConfig) -> Result<Queue<T>> {
        Queue::open_with(Arc::clone(&self.broker), self.name, self.config.clone(), delivery).await
    }

    async fn topic<T: Payload>(&self) -> Result<Topic<T>> {
        Topic::open_with(Arc::clone(&self.broker), self.name, self.config.clone()).await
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
const CHECK_TIMEOUT: Duration = Duration::from_secs(180);
