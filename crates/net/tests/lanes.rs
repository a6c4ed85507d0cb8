//! Heartbeats never wait behind a snapshot: round trips over a link of 400 Mbit/s with 5 ms of latency each
//! way, while 64 MiB cross it. The clock is paused, so the figures are the same on every machine.

mod link;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{ClusterId, NodeId};
use quorate_net::{Endpoint, EndpointConfig};
use quorate_transport::{
    Body, Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, SendError, Status, Transport,
};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use self::link::Link;

const HEARTBEATS: ProtocolId = ProtocolId::USER;
const SNAPSHOTS: ProtocolId = ProtocolId::new(ProtocolId::USER.get() + 1);
const SENDER: NodeId = NodeId::new(1);
const RECEIVER: NodeId = NodeId::new(2);
const BYTES_PER_SECOND: usize = 50_000_000;
const LATENCY: Duration = Duration::from_millis(5);
const SNAPSHOT: usize = 64 << 20;
const CHUNK: usize = 256 << 10;
const EVERY: Duration = Duration::from_millis(5);

struct Answers;

#[async_trait]
impl Handler for Answers {
    async fn on_call(&self, _: NodeIdentity, _: Incoming) -> Result<Body, Status> {
        Ok(Body::default())
    }
}

/// Counts the bytes that arrive.
struct Counts(Arc<Semaphore>);

#[async_trait]
impl Handler for Counts {
    fn on_message(&self, _: NodeIdentity, message: Incoming) {
        self.0.add_permits(message.body.len());
    }
}

struct Ends {
    sender: Arc<Endpoint>,
    _receiver: Endpoint,
    arrived: Arc<Semaphore>,
}

async fn connected() -> Ends {
    let link = Link::new(BYTES_PER_SECOND, LATENCY);
    let builder = |node| Endpoint::builder(ClusterId::new(1), node);
    let mut config = EndpointConfig::default();
    config.queue_bytes = 2 * SNAPSHOT;
    let receiver = builder(RECEIVER).config(config.clone());
    let receiver = receiver.start(link.clone(), link.listen("receiver")).expect("the configuration is right");
    let arrived = Arc::new(Semaphore::new(0));
    receiver.register(HEARTBEATS, Arc::new(Answers)).expect("it is the only handler").forever();
    receiver
        .register(SNAPSHOTS, Arc::new(Counts(arrived.clone())))
        .expect("it is the only handler")
        .forever();
    let sender = builder(SENDER).config(config).peer(RECEIVER, "receiver");
    let sender = sender.start(link.clone(), link.listen("sender")).expect("the configuration is right");
    sender.call(RECEIVER, heartbeat(Lane::Control)).await.expect("the receiver answers");
    Ends { sender: Arc::new(sender), _receiver: receiver, arrived }
}

fn heartbeat(lane: Lane) -> Message {
    Message::new(HEARTBEATS, Bytes::from_static(&[7; 40])).on_lane(lane).within(Duration::from_secs(30))
}

/// The sorted round-trip times of heartbeats, sent every few milliseconds until `over`.
async fn round_trips(ends: &Ends, lane: Lane, mut over: impl FnMut() -> bool) -> Vec<Duration> {
    let (mut due, mut beats) = (Instant::now(), Vec::new());
    while !over() {
        let (sender, sent) = (ends.sender.clone(), Instant::now());
        beats.push(tokio::spawn(async move {
            sender.call(RECEIVER, heartbeat(lane)).await.expect("the receiver answers");
            sent.elapsed()
        }));
        due += EVERY;
        sleep_until(due).await;
    }
    let mut times = Vec::new();
    for beat in beats {
        times.push(beat.await.expect("no call panics"));
    }
    times.sort();
    times
}

/// Round trips of heartbeats on one lane while a snapshot goes by another.
async fn during_a_snapshot(of_heartbeats: Lane, of_snapshot: Lane) -> Vec<Duration> {
    let ends = connected().await;
    let chunk = Bytes::from(vec![1; CHUNK]);
    for _ in 0..SNAPSHOT / CHUNK {
        let mut message = Message::new(SNAPSHOTS, chunk.clone()).on_lane(of_snapshot);
        while let Err(error) = ends.sender.try_send(RECEIVER, message) {
            // The bulk connection is still being established.
            assert!(matches!(error, SendError::Full(_) | SendError::Disconnected(_)), "{error}");
            message = error.into_message();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    let arrived = ends.arrived.clone();
    let times = round_trips(&ends, of_heartbeats, || arrived.available_permits() >= SNAPSHOT).await;
    assert!(
        times.len() > 200,
        "the snapshot took a second and a quarter or more: {} heartbeats",
        times.len()
    );
    times
}

fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    sorted[(sorted.len() * percent / 100).min(sorted.len() - 1)]
}

#[tokio::test(start_paused = true)]
async fn heartbeats_overtake_a_snapshot() {
    let ends = connected().await;
    let mut left = 400;
    let idle = round_trips(&ends, Lane::Control, || {
        left -= 1;
        left < 0
    })
    .await;
    drop(ends);
    let busy = during_a_snapshot(Lane::Control, Lane::Bulk).await;
    let one_queue = during_a_snapshot(Lane::Normal, Lane::Normal).await;
    let [idle_p99, busy_p99, fifo_p99] = [&idle, &busy, &one_queue].map(|times| percentile(times, 99));
    println!(
        "heartbeat p99: idle {idle_p99:?}, beside 64 MiB of bulk {busy_p99:?}, in one queue with it {fifo_p99:?}"
    );
    assert!(busy_p99 <= 3 * idle_p99, "p99 {busy_p99:?} beside bulk, {idle_p99:?} when idle");
    assert!(fifo_p99 > 20 * idle_p99, "one queue shows what the lanes are for: {fifo_p99:?}");
}
