//! The workloads, for any store.

use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use quorate_benches::{p99, setting};
use quorate_core::Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

pub(crate) trait Client: Clone + Send + Sync + 'static {
    fn put(&mut self, key: &[u8], value: &[u8]) -> impl Future<Output = ()> + Send;
    /// Returns the length of the value. The read is linearizable, except in the leaderless store.
    fn get(&mut self, key: &[u8]) -> impl Future<Output = usize> + Send;
}

pub(crate) trait Watcher: Client {
    /// Starts `count` watches of a key. Each value is yielded once for each watch, by one of the streams.
    fn watch(
        &mut self,
        key: &[u8],
        count: usize,
    ) -> impl Future<Output = Vec<BoxStream<'static, Vec<u8>>>> + Send;
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Put,
    Get,
}

pub(crate) fn turn() -> Duration {
    Duration::from_millis(setting("MILLIS_PER_TURN", 10_000))
}

/// Random bytes, which no store can compress.
pub(crate) fn value(seed: u64) -> [u8; VALUE_BYTES] {
    let (mut value, mut rng) = ([0; VALUE_BYTES], Rng::from_seed(seed));
    value.chunks_exact_mut(8).for_each(|word| word.copy_from_slice(&rng.next_u64().to_le_bytes()));
    value
}

pub(crate) async fn fill(clients: &[impl Client]) {
    let tasks = clients.iter().cloned().zip(0..).map(|(mut client, first)| async move {
        for key in (first..KEYS).step_by(CLIENTS) {
            client.put(&key.to_be_bytes(), &value(key)).await;
        }
    });
    JoinSet::from_iter(tasks).join_all().await;
}

/// Operations per second on random keys. Each client has one in flight.
pub(crate) async fn throughput(clients: &[impl Client], operation: Operation) -> f64 {
    measure_load(clients, operation, turn()).await.per_second
}

/// What the calls of one turn took.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) per_second: f64,
    pub(crate) median_millis: f64,
    pub(crate) p99_millis: f64,
    pub(crate) longest_millis: f64,
}

/// Calls random keys for `time`. Each client has one call in flight.
pub(crate) async fn measure_load(clients: &[impl Client], operation: Operation, time: Duration) -> Load {
    let start = Instant::now();
    let tasks = clients.iter().cloned().zip(0..).map(|(mut client, seed)| async move {
        let mut rng = Rng::from_seed(seed);
        let mut millis = Vec::new();
        let mut sent = Instant::now();
        while sent < start + time {
            let key = (rng.next_u64() % KEYS).to_be_bytes();
            match operation {
                Operation::Put => client.put(&key, &value(rng.next_u64())).await,
                Operation::Get => assert_eq!(client.get(&key).await, VALUE_BYTES),
            }
            let answered = Instant::now();
            millis.push((answered - sent).as_secs_f64() * 1e3);
            sent = answered;
        }
        millis
    });
    let mut millis = JoinSet::from_iter(tasks).join_all().await.concat();
    let per_second = millis.len() as f64 / start.elapsed().as_secs_f64();
    millis.sort_by(f64::total_cmp);
    Load {
        per_second,
        median_millis: millis[millis.len() / 2],
        p99_millis: millis[millis.len() * 99 / 100],
        longest_millis: millis[millis.len() - 1],
    }
}

/// The 99th percentile of the milliseconds until a watcher has a value. Puts are due at a fixed rate, and the
/// time counts from then.
pub(crate) async fn delivery(connections: &[impl Watcher]) -> f64 {
    let (each, puts) = (WATCHERS / connections.len(), turn().div_duration_f64(PUT_INTERVAL) as u32);
    let mut streams = Vec::new();
    for connection in connections {
        streams.extend(connection.clone().watch(WATCHED, each).await);
    }
    let (start, values) = (Instant::now() + PUT_INTERVAL, WATCHERS / streams.len() * puts as usize);
    let watchers = JoinSet::from_iter(streams.into_iter().map(|stream| {
        let millis = move |value: Vec<u8>| {
            let number = u32::from_be_bytes(*value.first_chunk().expect("it starts with its number"));
            (start + number * PUT_INTERVAL).elapsed().as_secs_f64() * 1e3
        };
        stream.take(values).map(millis).collect::<Vec<_>>()
    }));
    let mut writer = connections[0].clone();
    for number in 0..puts {
        sleep_until(start + number * PUT_INTERVAL).await;
        writer.put(WATCHED, &[&number.to_be_bytes(), &value(number.into())[4..]].concat()).await;
    }
    let millis = watchers.join_all().await.concat();
    assert_eq!(millis.len(), WATCHERS * puts as usize);
    p99(millis)
}

pub(crate) const CLIENTS: usize = 64;
pub(crate) const KEYS: u64 = 50_000;
const VALUE_BYTES: usize = 256;
const WATCHERS: usize = 1000;
const WATCHED: &[u8] = b"watched";
/// Slow enough that neither store falls behind on two cores.
const PUT_INTERVAL: Duration = Duration::from_millis(100);
