//! The README's node beside etcd, as each store grows to a gigabyte: random keys, and random values of 1 KiB.

mod plot;
mod stores;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{Either, select};
use quorate_benches::{Better, Row, median, resident_mib, selected, setting};
use quorate_core::Rng;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::stores::LargeStore;
use crate::Etcd;
use crate::failover::etcd::Members;
use crate::failover::{self, healthy_leader};
use crate::load::{CLIENTS, Client};
use crate::node::Nodes;

pub(crate) fn run(runtime: &Runtime) {
    if !std::env::args().any(|argument| argument.contains("large")) || !selected("kv/large") {
        return;
    }
    let keys = setting("KEYS", 1_000_000_u64).next_multiple_of(STEPS);
    let peer_name = &Etcd::name();
    let mut our_turns = Vec::new();
    let mut peer_turns = Vec::new();
    for _ in 0..setting("TURNS", 5).max(1) {
        our_turns.push(runtime.block_on(turn::<Nodes>(keys)));
        peer_turns.push(runtime.block_on(turn::<Members>(keys)));
    }
    for Figure { name, unit, better, of } in FIGURES {
        let ours = median(our_turns.iter().map(of));
        let peer = median(peer_turns.iter().map(of));
        println!(
            "{}",
            Row { name: &format!("kv/large/keys={keys}/{name}"), ours, peer, peer_name, unit, better }
        );
    }
    if let Some(path) = std::env::var_os("PLOT") {
        let curves = [curve("quorate-kv", &our_turns, keys), curve(peer_name, &peer_turns, keys)];
        plot::write(path.as_ref(), &curves).expect("the plot can be written");
    }
}

#[derive(Debug)]
struct Turn {
    fill: Phase,
    /// The puts per second in each of the fill's [`STEPS`].
    fill_rates: Vec<f64>,
    overwrite: Phase,
    get: Phase,
    disk_mib: f64,
    resident_mib: f64,
    restart_seconds: f64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Phase {
    calls: u64,
    seconds: f64,
    longest_millis: f64,
    /// What the median node has written.
    written_kib: f64,
}

impl Phase {
    fn per_second(&self) -> f64 {
        self.calls as f64 / self.seconds
    }

    fn kib_per_call(&self) -> f64 {
        self.written_kib / self.calls as f64
    }

    fn extend(&mut self, later: Self) {
        self.calls += later.calls;
        self.seconds += later.seconds;
        self.longest_millis = self.longest_millis.max(later.longest_millis);
        self.written_kib += later.written_kib;
    }
}

struct Figure {
    name: &'static str,
    unit: &'static str,
    better: Better,
    of: fn(&Turn) -> f64,
}

const fn higher(name: &'static str, unit: &'static str, of: fn(&Turn) -> f64) -> Figure {
    Figure { name, unit, better: Better::Higher, of }
}

const fn lower(name: &'static str, unit: &'static str, of: fn(&Turn) -> f64) -> Figure {
    Figure { name, unit, better: Better::Lower, of }
}

const FIGURES: [Figure; 10] = [
    higher("fill/puts", "ops/s", |turn| turn.fill.per_second()),
    lower("fill/longest_put", "ms", |turn| turn.fill.longest_millis),
    lower("fill/written", "KiB/op", |turn| turn.fill.kib_per_call()),
    higher("overwrite/puts", "ops/s", |turn| turn.overwrite.per_second()),
    lower("overwrite/longest_put", "ms", |turn| turn.overwrite.longest_millis),
    lower("overwrite/written", "KiB/op", |turn| turn.overwrite.kib_per_call()),
    higher("gets", "ops/s", |turn| turn.get.per_second()),
    lower("disk", "MiB", |turn| turn.disk_mib),
    lower("member_memory", "MiB", |turn| turn.resident_mib),
    lower("restart_to_first_put", "s", |turn| turn.restart_seconds),
];

async fn turn<S: LargeStore>(keys: u64) -> Turn {
    let mut store = S::start();
    let leader = healthy_leader(&store).await;
    let client = store.load_client(leader);

    let mut fill = Phase::default();
    let mut fill_rates = Vec::new();
    for step in 0..STEPS {
        let phase = measure(&store, &client, Work::Fill { first: step * keys / STEPS }, keys / STEPS).await;
        fill_rates.push(phase.per_second());
        fill.extend(phase);
    }
    // Half as many overwrites as keys take both stores past the point at which they must reclaim space.
    let overwrites = Box::pin(measure(&store, &client, Work::Overwrite { keys }, keys / 2));
    let overwrite = match select(overwrites, Box::pin(keep_compacting(&store, leader))).await {
        Either::Left((phase, _)) => phase,
        Either::Right(((), _)) => unreachable!("the compactions go on"),
    };
    let get = measure(&store, &client, Work::Get { keys }, GETS).await;
    let disk_mib = median([0, 1, 2].map(|node| store.disk_mib(node)));
    let resident_mib = median(store.pids().map(resident_mib));

    let killed = Instant::now();
    store.kill_and_restart_all();
    failover::Client::put(&store.connect(0), b"key", b"after").await;
    let restart_seconds = killed.elapsed().as_secs_f64();
    let turn = Turn { fill, fill_rates, overwrite, get, disk_mib, resident_mib, restart_seconds };
    eprintln!("{turn:.1?}");
    turn
}

async fn keep_compacting(store: &impl LargeStore, leader: usize) {
    loop {
        sleep(COMPACTION_INTERVAL).await;
        store.compact(leader).await;
    }
}

#[derive(Clone, Copy)]
enum Work {
    /// Puts new keys, from this number on.
    Fill {
        first: u64,
    },
    Overwrite {
        keys: u64,
    },
    Get {
        keys: u64,
    },
}

/// Makes `calls` calls. Each client has one in flight.
async fn measure(store: &impl LargeStore, client: &impl Client, work: Work, calls: u64) -> Phase {
    let written_before = store.pids().map(written_kib);
    let next = Arc::new(AtomicU64::new(0));
    let start = Instant::now();
    let mut tasks = JoinSet::new();
    for _ in 0..CLIENTS {
        tasks.spawn(call_until_done(client.clone(), work, Arc::clone(&next), calls));
    }
    let longest = tasks.join_all().await.into_iter().max().unwrap_or_default();
    let seconds = start.elapsed().as_secs_f64();
    let written_after = store.pids().map(written_kib);
    let written_kib = median([0, 1, 2].map(|node| written_after[node] - written_before[node]));
    Phase { calls, seconds, longest_millis: longest.as_secs_f64() * 1e3, written_kib }
}

/// Returns the time of the longest call.
async fn call_until_done(mut client: impl Client, work: Work, next: Arc<AtomicU64>, calls: u64) -> Duration {
    let mut longest = Duration::ZERO;
    loop {
        let call = next.fetch_add(1, Ordering::Relaxed);
        if call >= calls {
            return longest;
        }
        let mut rng = Rng::from_seed(call);
        let sent = Instant::now();
        match work {
            Work::Fill { first } => client.put(&key(first + call), &value(&mut rng)).await,
            Work::Overwrite { keys } => client.put(&key(rng.range(0..keys)), &value(&mut rng)).await,
            Work::Get { keys } => {
                assert_eq!(client.get(&key(keys - 1 - rng.range(0..keys))).await, VALUE_BYTES)
            }
        }
        longest = longest.max(sent.elapsed());
    }
}

/// An odd factor permutes the numbers, so the keys are distinct and arrive in no order.
fn key(number: u64) -> [u8; 8] {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()
}

fn value(rng: &mut Rng) -> [u8; VALUE_BYTES] {
    let mut value = [0; VALUE_BYTES];
    for word in value.chunks_exact_mut(8) {
        word.copy_from_slice(&rng.next_u64().to_le_bytes());
    }
    value
}

/// The process's `write_bytes`, or zero without Linux's I/O statistics.
fn written_kib(pid: u32) -> f64 {
    let statistics = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let bytes = statistics.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<f64>().ok());
    bytes.unwrap_or(0.0) / 1024.0
}

fn curve(name: &str, turns: &[Turn], keys: u64) -> plot::Curve {
    let point = |step: u64| plot::Point {
        keys: ((step + 1) * keys / STEPS) as f64,
        per_second: median(turns.iter().map(|turn| turn.fill_rates[step as usize])),
    };
    plot::Curve { name: name.to_owned(), points: (0..STEPS).map(point).collect() }
}

const VALUE_BYTES: usize = 1024;
/// The fill is measured in this many parts, for the plot.
const STEPS: u64 = 10;
const GETS: u64 = 200_000;
const COMPACTION_INTERVAL: Duration = Duration::from_secs(5);
