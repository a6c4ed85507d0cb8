//! Three durable members and a remote client, on loopback TCP. The `counts` benchmark runs the same work.
//!
//! Their tasks share one thread, and the client sends its calls in waves, so a wave is one batch or two. The
//! counts include the threads that write and apply.

use std::alloc::System;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::Rng;
use quorate_kv::raft::client::{Client, ClientConfig, Queryable, Servers, Service};
use quorate_kv::raft::state_machine::Schema;
use quorate_kv::raft::status::RoleKind;
use quorate_kv::raft::{ApplyContext, Node, SerdeStateMachine, StateMachine};
use quorate_kv::{Config, Kv, Limits, Log, Member, ServerConfig, Store};
use quorate_net::Endpoint;
use serde::{Deserialize, Serialize};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use tempfile::TempDir;
use tokio::task::JoinSet;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    PutOnDisk,
    PutInMemory,
    Get,
    TypedWrite,
}

#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) keys: u64,
    pub(crate) history_bytes: u64,
    pub(crate) calls: u64,
}

/// What the client and the members together ask of the allocator for one call. A reallocation counts as an
/// allocation.
#[derive(Debug)]
pub(crate) struct Allocated {
    pub(crate) count: f64,
    pub(crate) bytes: f64,
}

#[derive(Clone)]
enum Caller {
    Put(Kv),
    Get(Kv),
    Write(Client<Sum>),
}

/// Makes `calls` calls on `keys` keys, after a warm-up that fills the store and its history. `toggle` runs
/// before and after them.
pub(crate) async fn count(work: Work, size: Size, toggle: impl AsyncFn(bool)) -> Allocated {
    let Size { keys, history_bytes, calls } = size;
    let (directory, mut endpoints) = (TempDir::new().expect("a temporary directory"), Vec::new());
    for id in 1..=3u64 {
        let endpoint = Endpoint::builder(1.into(), id.into()).bind("127.0.0.1:0").await;
        endpoints.push(Arc::new(endpoint.expect("a free port")));
    }
    let addresses = Vec::from_iter(endpoints.iter().map(|it| it.local_addr().to_owned()));
    let (mut members, mut nodes, mut servers) = (Vec::new(), Vec::new(), Vec::new());
    for (id, endpoint) in (1u64..).zip(endpoints) {
        let mut config = Config::new(id).members((1u64..).zip(&addresses));
        // Valgrind slows the members down.
        (config.election_timeout_min, config.election_timeout_max) = (3 * SECOND, 6 * SECOND);
        (config.heartbeat_interval, config.disk_stall_max) = (SECOND / 2, 30 * SECOND);
        // The scrub's work grows with the time, not with the calls.
        config.scrub_interval = None;
        let log = Log::open(directory.path().join(format!("log-{id}"))).expect("a log");
        let store = match work {
            Work::TypedWrite => {
                let node = Node::start(config, log, Sum(0), endpoint).await.expect("the node starts");
                servers.push(node.serve().expect("it serves"));
                nodes.push(node);
                continue;
            }
            Work::PutInMemory => Store::in_memory(),
            _ => Store::open(directory.path().join(format!("store-{id}")), 256 << 20).expect("a store"),
        };
        let member = Member::start_with(config, log, endpoint, store, ServerConfig::default()).await;
        members.push(member.expect("the member starts"));
    }
    let mut caller = if members.is_empty() {
        Caller::Write(connect(&addresses[leader(&nodes).await]))
    } else {
        let leader = leader(&Vec::from_iter(members.iter().map(|member| member.node().clone()))).await;
        let limits = Limits::default().with_history_bytes_max(history_bytes);
        members[leader].set_limits(limits).await.expect("the limit is set");
        Caller::Put(Kv::from(connect(&addresses[leader])))
    };
    // An overwrite counts for more than 512 bytes of history.
    let overwrites =
        if matches!(work, Work::PutOnDisk | Work::PutInMemory) { history_bytes / 512 } else { 0 };
    run(&caller, (0..keys.max(overwrites)).map(|number| number % keys)).await;
    if let (Work::Get, Caller::Put(kv)) = (work, &caller) {
        caller = Caller::Get(kv.clone());
    }
    let mut rng = Rng::from_seed(1);
    toggle(true).await;
    let region = Region::new(ALLOCATOR);
    run(&caller, (0..calls).map(|_| rng.next_u64() % keys)).await;
    let change = region.change();
    toggle(false).await;
    for member in &members {
        member.node().shutdown().await;
    }
    for node in &nodes {
        node.shutdown().await;
    }
    let count = (change.allocations + change.reallocations) as f64 / calls as f64;
    Allocated { count, bytes: change.bytes_allocated as f64 / calls as f64 }
}

/// Under Valgrind, a write of the store's buffer can outlast the default timeout.
fn connect<S: Service>(address: &str) -> Client<S> {
    let (transport, mut config) = (Endpoint::client(1.into()).expect("an endpoint"), ClientConfig::default());
    config.timeout = 120 * SECOND;
    let servers = Servers::from_seed(Arc::new(transport), address).expect("an address");
    Client::with_config(servers, config).expect("a valid timeout")
}

/// The leader's position, once the cluster has its newest format.
async fn leader<S: StateMachine>(nodes: &[Node<S>]) -> usize {
    nodes[0].wait(|status| status.leader.is_some() && status.format_revision > 0).await.expect("it runs");
    nodes.iter().position(|node| node.status().role == RoleKind::Leader).expect("a node leads")
}

/// Each call has a task, as in a server.
async fn run(caller: &Caller, keys: impl Iterator<Item = u64>) {
    let mut keys = keys.peekable();
    while keys.peek().is_some() {
        let mut wave = JoinSet::from_iter(keys.by_ref().take(WAVE).map(|key| call(caller.clone(), key)));
        while let Some(called) = wave.join_next().await {
            called.expect("the call succeeds");
        }
    }
}

async fn call(caller: Caller, key: u64) {
    let mut rng = Rng::from_seed(key);
    let words: [[u8; 8]; 32] =
        std::array::from_fn(|_| (rng.next_u64() & 0x7f7f_7f7f_7f7f_7f7f).to_le_bytes());
    match caller {
        Caller::Put(kv) => drop(kv.put(key.to_be_bytes(), words.as_flattened()).await.expect("it commits")),
        Caller::Get(kv) => drop(kv.get(key.to_be_bytes()).await.expect("it reads").expect("the key exists")),
        Caller::Write(client) => {
            let value = String::from_utf8(words[1..].as_flattened().to_vec()).expect("it is ASCII");
            client.propose(Put { key, value }).await.expect("it commits");
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Put {
    key: u64,
    value: String,
}

/// The state is one number, so that the counts are Raft's and not those of a map.
#[derive(Serialize, Deserialize)]
struct Sum(u64);

impl SerdeStateMachine for Sum {
    type Command = Put;
    type Response = u64;
    const SCHEMA: Schema = Schema::exact();

    fn apply(&mut self, Put { key, value }: Put, _: &ApplyContext) -> u64 {
        self.0 = self.0.wrapping_add(key).wrapping_add(value.len() as u64);
        self.0
    }
}

impl Queryable for Sum {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

const WAVE: usize = 64;
const SECOND: Duration = Duration::from_secs(1);
