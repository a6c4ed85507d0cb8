//! A broker with only the required methods, whose link can be cut.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use async_trait::async_trait;
use quorate_messaging::broker::{DeadLetter, Due, Lease, Published, Resolution, Session, Settlement, Stats};
use quorate_messaging::conformance::Suite;
use quorate_messaging::settings::{GroupConfig, TopicConfig};
use quorate_messaging::{Broker, Embedded, Error, Message, Outcome, Queue};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::SECOND;

type Result<T> = std::result::Result<T, Error>;

struct Minimal<T>(T, Arc<Link>);

#[derive(Default)]
pub(crate) struct Link {
    /// Settlements get no answer.
    is_cut: bool,
    /// Joins, fetches and settlements fail.
    pub(crate) is_down: AtomicBool,
}

impl Link {
    pub(crate) fn broker(self: &Arc<Self>) -> Arc<dyn Broker> {
        Arc::new(Minimal(Embedded::memory(), Arc::clone(self)))
    }

    fn check(&self) -> Result<()> {
        let source = Arc::new(std::io::Error::other("the link is down"));
        match self.is_down.load(SeqCst) {
            true => Err(Error::Unavailable { outcome: Outcome::NotDone, source }),
            false => Ok(()),
        }
    }
}

#[async_trait]
impl Broker for Minimal<Embedded> {
    async fn create_topic(&self, topic: &str, config: &TopicConfig) -> Result<()> {
        self.0.create_topic(topic, config).await
    }
    async fn delete_topic(&self, topic: &str) -> Result<()> {
        self.0.delete_topic(topic).await
    }
    async fn create_group(&self, topic: &str, group: &str, config: &GroupConfig) -> Result<()> {
        self.0.create_group(topic, group, config).await
    }
    async fn delete_group(&self, topic: &str, group: &str) -> Result<()> {
        self.0.delete_group(topic, group).await
    }
    async fn publish(&self, topic: &str, message: Message) -> Result<Published> {
        self.0.publish(topic, message).await
    }
    async fn consume(&self, topic: &str, group: &str) -> Result<Arc<dyn Session>> {
        self.1.check()?;
        Ok(Arc::new(Minimal(self.0.consume(topic, group).await?, Arc::clone(&self.1))))
    }
    async fn dead_letters(
        &self,
        topic: &str,
        group: &str,
        after: u64,
        max: usize,
    ) -> Result<Vec<DeadLetter>> {
        self.0.dead_letters(topic, group, after, max).await
    }
    async fn resolve(&self, topic: &str, group: &str, id: u64, resolution: Resolution) -> Result<()> {
        self.0.resolve(topic, group, id, resolution).await
    }
    async fn stats(&self, topic: &str, group: &str) -> Result<Stats> {
        self.0.stats(topic, group).await
    }
    async fn topic_config(&self, topic: &str) -> Result<TopicConfig> {
        self.0.topic_config(topic).await
    }
    async fn group_config(&self, topic: &str, group: &str) -> Result<GroupConfig> {
        self.0.group_config(topic, group).await
    }
    async fn ensure_topic(&self, topic: &str, config: &TopicConfig) -> Result<TopicConfig> {
        self.0.ensure_topic(topic, config).await
    }
    async fn ensure_group(&self, topic: &str, group: &str, config: &GroupConfig) -> Result<GroupConfig> {
        self.0.ensure_group(topic, group, config).await
    }
    async fn publish_delayed(&self, topic: &str, message: Message, due: Due) -> Result<Published> {
        self.0.publish_delayed(topic, message, due).await
    }
    async fn list(&self, topic: &str, group: &str, after: u64, max: usize) -> Result<Vec<Message>> {
        self.0.list(topic, group, after, max).await
    }
    async fn oldest_age(&self, topic: &str, group: &str) -> Result<Option<Duration>> {
        self.0.oldest_age(topic, group).await
    }
    async fn purge(&self, topic: &str, group: &str) -> Result<u64> {
        self.0.purge(topic, group).await
    }
}

#[async_trait]
impl Session for Minimal<Arc<dyn Session>> {
    async fn fetch(&self, max: usize) -> Result<Vec<Lease>> {
        self.1.check()?;
        self.0.fetch(max).await
    }
    async fn settle(&self, lease: &Lease, settlement: Settlement) -> Result<()> {
        self.1.check()?;
        if self.1.is_cut {
            std::future::pending::<()>().await;
        }
        self.0.settle(lease, settlement).await
    }
}

fn minimal(is_cut: bool) -> Arc<dyn Broker> {
    Arc::new(Link { is_cut, ..Link::default() }).broker()
}

async fn one_job(is_cut: bool) -> Queue<u32> {
    let queue = Queue::attach(minimal(is_cut), "jobs").await.unwrap();
    queue.send(1).await.unwrap();
    queue
}

#[tokio::test(start_paused = true)]
async fn required_methods_pass_the_suite() {
    let failures = Suite::prepare(minimal(false)).await.unwrap().run().await;
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test(start_paused = true)]
async fn the_provided_bulk_replay_works() {
    let queue = one_job(false).await;
    queue.consumer().receive().await.unwrap().dead_letter("bad").await.unwrap();
    assert_eq!(queue.group().replay_all().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn cut_off_handler_stops_before_its_lease_ends() {
    let (queue, started) = (one_job(true).await, Instant::now());
    let (effects, mut seen) = mpsc::unbounded_channel();
    let run = queue.worker().run(sleep(29 * SECOND), move |_| {
        let effects = effects.clone();
        async move {
            loop {
                effects.send(started.elapsed())?;
                sleep(SECOND).await;
            }
        }
    });
    timeout(600 * SECOND, run).await.unwrap().unwrap();
    let last = std::iter::from_fn(|| seen.try_recv().ok()).last().unwrap();
    assert!(last < GroupConfig::default().visibility_timeout, "{last:?}");
}

#[tokio::test(start_paused = true)]
async fn cut_off_worker_keeps_its_shutdown_limit() {
    let run = one_job(true).await.worker().shutdown_timeout(SECOND).run(sleep(SECOND), |_| async { Ok(()) });
    timeout(SECOND * 26 / 10, run).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn unanswered_acknowledgement_ends_with_an_unknown_outcome() {
    let delivery = one_job(true).await.consumer().receive().await.unwrap();
    assert_eq!(timeout(61 * SECOND, delivery.ack()).await.unwrap().unwrap_err().outcome(), Outcome::Unknown);
}
