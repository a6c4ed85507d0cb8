//! Many watches and leases through three leader kills, on a fresh cluster in each turn.

pub(crate) mod etcd;
mod ours;
mod tally;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::lock::Mutex;
use futures::stream::{self, StreamExt};
use quorate_benches::{measure, median, p99, runtime, selected, setting, versus};
use quorate_core::Rng;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::tally::{Faults, Tally};

/// Three server processes, numbered from 0.
pub(crate) trait Cluster {
    type Client: Client;

    fn start() -> Self;
    /// A client with its own connections. If the store leaves the choice to its clients, it starts at member
    /// `number % 3`.
    fn connect(&self, number: usize) -> Self::Client;
    /// The leader, if all members are running and healthy.
    async fn leader(&self) -> Option<usize>;
    /// Sends SIGKILL, and starts the member on its data after [`DOWNTIME`].
    async fn kill_and_restart(&mut self, member: usize);
    fn pids(&self) -> [u32; 3];
}

/// Each call retries until it succeeds.
pub(crate) trait Client: Clone + Send + Sync + 'static {
    type Lease;

    /// Returns once the watches have started. They report to `tally` until the runtime ends.
    async fn watch(&self, keys: Vec<Vec<u8>>, tally: &Arc<Tally>);
    /// Grants a lease of [`TTL`], keeps it alive, and attaches `key` to it.
    async fn hold(&self, key: &[u8]) -> Self::Lease;
    /// Whether the holder still takes the lease for valid.
    fn is_held(lease: &Self::Lease) -> bool;
    fn put(&self, key: &[u8], value: &[u8]) -> impl Future<Output = ()> + Send;
    /// The versions of the keys that start with `prefix`, from a linearizable read.
    async fn versions(&self, prefix: u8) -> Versions;
}

type Versions = BTreeMap<Vec<u8>, u64>;

#[derive(Clone, Copy)]
struct Settings {
    clients: usize,
    watches_per_client: usize,
    puts_per_second: u32,
}

/// The results of one turn.
#[derive(Debug)]
struct Turn {
    p99_millis: f64,
    steady_p99_millis: f64,
    resident_mib: f64,
    leases_lost: usize,
    faults: Faults,
}

pub(crate) fn run() {
    if !std::env::args().any(|argument| argument.contains("failover")) || !selected("kv/failover") {
        return;
    }
    let (clients, watches_per_client) = (setting("CLIENTS", 500), setting("WATCHES_PER_CLIENT", 100));
    let settings = Settings { clients, watches_per_client, puts_per_second: setting("PUTS_PER_SECOND", 500) };
    let (turns, watches) = (setting("TURNS", 5), clients * watches_per_client);
    assert!(
        turns > 0 && watches > 0 && settings.puts_per_second > 0,
        "CLIENTS, WATCHES_PER_CLIENT, PUTS_PER_SECOND and TURNS must be at least 1"
    );
    check_open_files(clients);
    let (etcd_name, mut ours, mut peer) = (crate::Etcd::name(), Vec::new(), Vec::new());
    // Fresh clusters need no warm-up turn, which `alternate` would add. The end of a runtime ends its
    // clients.
    for seed in 0..turns {
        for is_ours in [seed % 2 == 1, seed % 2 == 0] {
            eprintln!("turn {} of {turns}: {}", seed + 1, if is_ours { "quorate" } else { &etcd_name });
            match is_ours {
                true => ours.push(runtime().block_on(turn::<crate::KvProcesses>(settings, seed))),
                false => peer.push(runtime().block_on(turn::<etcd::Members>(settings, seed))),
            }
        }
    }
    report(&format!("kv/failover/clients={clients}/watches={watches}"), &ours, &peer, &etcd_name);
}

/// Prints the medians of the figures and the sums of the faults. Panics if quorate has a fault.
fn report(name: &str, ours: &[Turn], peer: &[Turn], peer_name: &str) {
    let compare = |what: &str, unit: &str, figure: fn(&Turn) -> f64| {
        let [ours, peer] = [ours, peer].map(|turns| median(turns.iter().map(figure)));
        versus(&format!("{name}/{what}"), ours, peer, peer_name, unit);
    };
    compare("p99", "ms", |turn| turn.p99_millis);
    compare("steady_p99", "ms", |turn| turn.steady_p99_millis);
    compare("servers_resident", "MiB", |turn| turn.resident_mib);
    let count = |what: &str, figure: fn(&Turn) -> f64| {
        let [ours, peer] = [ours, peer].map(|turns| turns.iter().map(figure).sum::<f64>());
        measure(&format!("{name}/{what}/quorate"), ours, "count");
        measure(&format!("{name}/{what}/{peer_name}"), peer, "count");
        ours
    };
    let faults = count("leases_lost", |turn| turn.leases_lost as f64)
        + count("events_missed", |turn| turn.faults.missed as f64)
        + count("events_repeated", |turn| turn.faults.repeated as f64)
        + count("watches_ended", |turn| turn.faults.ended as f64);
    assert!(faults == 0.0, "quorate lost a lease or a watch, or missed or repeated an event");
}

async fn turn<C: Cluster>(settings: Settings, seed: u64) -> Turn {
    let (mut cluster, tally) = (C::start(), Arc::new(Tally::new()));
    let writer = cluster.connect(healthy_leader(&cluster).await);
    let clients = Vec::from_iter((0..settings.clients).map(|number| cluster.connect(number)));
    let watches = stream::iter(&clients).enumerate().for_each_concurrent(SETUPS_MAX, |(number, client)| {
        let keys = (number * settings.watches_per_client..).take(settings.watches_per_client);
        client.watch(keys.map(|number| key(WATCHED, number)).collect(), &tally)
    });
    within_limit("starting the watches", watches).await;
    let hold = async |(number, client): (usize, &C::Client)| client.hold(&key(LEASED, number)).await;
    let leases = stream::iter(&clients).enumerate().map(hold).buffered(SETUPS_MAX);
    let leases: Vec<_> = within_limit("granting the leases", leases.collect()).await;
    eprintln!("  set up in {:.1?}", tally.now());
    sleep(SETTLE).await;

    let start = tally.now();
    let writing = tokio::spawn(write(writer.clone(), tally.clone(), settings, seed));
    let mut killed = Instant::now();
    for _ in 0..KILLS {
        sleep_until(killed + KILL_INTERVAL).await;
        let leader = healthy_leader(&cluster).await;
        eprintln!("  killing member {leader} at {:.1?}", tally.now() - start);
        killed = Instant::now();
        cluster.kill_and_restart(leader).await;
    }
    // A lease whose renewals stopped at the last kill needs this long to show it.
    sleep_until(killed + TTL).await;
    tally.stop_writes();
    within_limit("finishing the puts", writing).await.expect("the writer does not panic");
    healthy_leader(&cluster).await;

    let read = async |prefix| within_limit("the final read", writer.versions(prefix)).await;
    let (written, deadline) = (read(WATCHED).await, Instant::now() + DELIVERY_MAX);
    while !tally.has_reached(&written) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    // Repeated events, and abandoned attempts of puts, may still be on their way.
    sleep(SETTLE).await;
    let (faults, attached) = (tally.faults(&read(WATCHED).await), read(LEASED).await);
    let is_lost = |number: &usize| {
        !attached.contains_key(&key(LEASED, *number)) || !C::Client::is_held(&leases[*number])
    };
    let turn = Turn {
        p99_millis: p99(tally.delivery_millis(Duration::MAX)),
        steady_p99_millis: p99(tally.delivery_millis(start + STEADY)),
        resident_mib: cluster.pids().map(resident_mib).iter().sum(),
        leases_lost: (0..leases.len()).filter(is_lost).count(),
        faults,
    };
    eprintln!("  {turn:.1?}");
    turn
}

/// Puts to random watched keys. A put that waits for a slot or for its key keeps its due time.
async fn write(client: impl Client, tally: Arc<Tally>, settings: Settings, seed: u64) {
    let keys = settings.clients * settings.watches_per_client;
    let in_flight = Vec::from_iter((0..keys).map(|_| Mutex::new(())));
    let (start, mut rng) = (tally.now(), Rng::from_seed(seed));
    let (client, tally, in_flight) = (&client, &*tally, &in_flight);
    let schedule = stream::unfold(0, |count| async move {
        let due = start + Duration::from_secs(count) / settings.puts_per_second;
        Some((tally.value_when_due(due).await?, count + 1))
    });
    let put = |value: Vec<u8>| {
        let number = (rng.next_u64() % keys as u64) as usize;
        async move {
            let _only_put = in_flight[number].lock().await;
            client.put(&key(WATCHED, number), &value).await;
        }
    };
    schedule.for_each_concurrent(PUTS_MAX, put).await;
}

pub(crate) async fn healthy_leader(cluster: &impl Cluster) -> usize {
    let search = async {
        loop {
            match cluster.leader().await {
                Some(leader) => return leader,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    };
    within_limit("waiting for three healthy members", search).await
}

async fn within_limit<T>(step: &str, work: impl Future<Output = T>) -> T {
    let result = timeout(STEP_MAX, work).await;
    result.unwrap_or_else(|_| panic!("{step} took over {STEP_MAX:?}; VERBOSE=1 shows the servers' logs"))
}

fn key(prefix: u8, number: usize) -> Vec<u8> {
    format!("{}/{number:08}", char::from(prefix)).into_bytes()
}

/// Each client may connect to each member.
fn check_open_files(clients: usize) {
    let (needed, limit) = (3 * clients as u64 + 256, proc_number("self/limits", "Max open files"));
    assert!(
        limit >= needed,
        "`ulimit -n` is {limit}, too low for {clients} clients: run `ulimit -n {needed}`, or lower CLIENTS"
    );
}

fn resident_mib(pid: u32) -> f64 {
    proc_number(&format!("{pid}/status"), "VmRSS:") as f64 / 1024.0
}

fn proc_number(file: &str, field: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{file}")).expect("kv/failover needs Linux's /proc");
    let number =
        text.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next()?.parse().ok());
    number.unwrap_or_else(|| panic!("/proc/{file} has no number for {field}"))
}

const WATCHED: u8 = b'w';
const LEASED: u8 = b'l';
const TTL: Duration = Duration::from_secs(10);
const KILLS: usize = 3;
/// The time to the first kill, and the least between two.
const KILL_INTERVAL: Duration = Duration::from_secs(4);
/// The steady phase ends early enough that the first kill delays none of its puts.
const STEADY: Duration = Duration::from_millis(3500);
pub(crate) const DOWNTIME: Duration = Duration::from_secs(1);
const SETTLE: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// An event that has not arrived this long after the last put counts as missed.
const DELIVERY_MAX: Duration = Duration::from_secs(30);
const STEP_MAX: Duration = Duration::from_secs(60);
/// The clients that set up at once.
const SETUPS_MAX: usize = 50;
/// The puts in flight.
const PUTS_MAX: usize = 256;
