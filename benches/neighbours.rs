//! What bad peers cost the others: the 99th percentile of calls to an honest peer, alone and while three bad
//! ones are called too, over real sockets. One of them reads slowly, one shook hands and has been silent
//! since, and one accepts and never answers. Meanwhile a fourth calls this node, and never reads an answer.
//!
//! `cargo bench -p quorate-benches --bench neighbours`. Every call to a bad peer must end by its deadline, or
//! the run fails, and so it does if all of that takes more memory than it may. It takes about 25 seconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use quorate_benches::{measure, medians, resident_kib, runtime, versus};
use quorate_core::{ClusterId, NodeId};
use quorate_net::{Endpoint, EndpointConfig};
use quorate_transport::{Body, Handler, Incoming, Message, NodeIdentity, ProtocolId, Status, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const PROTOCOL: ProtocolId = ProtocolId::USER;
const CLUSTER: ClusterId = ClusterId::new(1);
const CALLER: NodeId = NodeId::new(1);
const HONEST: NodeId = NodeId::new(2);
const SLOW: NodeId = NodeId::new(3);
const SILENT: NodeId = NodeId::new(4);
const MUTE: NodeId = NodeId::new(5);
const GREEDY: NodeId = NodeId::new(6);
/// Kinds of frames.
const HELLO: u8 = 1;
const REQUEST: u8 = 3;
const TURNS: usize = 5;
/// A call each one to two milliseconds: two seconds a measurement, and ten calls above the percentile.
const CALLS: usize = 1000;
/// How many callers each bad peer has, how long their bodies are, and how long they wait.
const BAD_CALLERS: usize = 8;
const BAD_BODY: usize = 64 << 10;
const BAD_DEADLINE: Duration = Duration::from_millis(200);
/// How late the timers of a busy machine may be.
const LATE_MAX: Duration = Duration::from_secs(1);
const PACE: Duration = Duration::from_millis(1);
/// In KiB: a full queue for each bad peer, of requests from the last of them, and what the measuring itself
/// takes.
const GROWN_MAX: f64 = (64 << 10) as f64;

struct Answers;

#[async_trait]
impl Handler for Answers {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        Ok(call.body.into())
    }
}

fn main() {
    let runtime = runtime();
    let (_honest, caller) = runtime.block_on(start());
    runtime.block_on(p99(&caller));
    let (before, mut ended) = (resident_kib(), 0);
    // The two cases cannot alternate: the slow peer drains its backlog for seconds, and the others are
    // redialled.
    let [alone] = medians(TURNS, [&mut || runtime.block_on(p99(&caller))]);
    let mut turn = async || {
        let bad = Bad::call(&caller);
        let greedy = tokio::spawn(ask_in_vain(caller.local_addr().to_owned()));
        let latency = p99(&caller).await;
        greedy.abort();
        ended += bad.stop().await;
        latency
    };
    let [disturbed] = medians(TURNS, [&mut || runtime.block_on(turn())]);
    let grown = resident_kib() - before;
    versus("neighbours/p99", disturbed, alone, "alone", "us");
    measure("neighbours/bad-calls/ended_in_time", ended as f64, "calls");
    measure("neighbours/bad-calls/memory_growth", grown, "KiB");
    assert!(grown < GROWN_MAX, "memory grew by {grown} KiB, above the limit of {GROWN_MAX} KiB");
}

/// Returns the honest peer and the caller.
async fn start() -> (Endpoint, Arc<Endpoint>) {
    let honest = Endpoint::builder(CLUSTER, HONEST).bind("127.0.0.1:0").await.expect("loopback is free");
    honest.register(PROTOCOL, Arc::new(Answers)).expect("it is the only handler").forever();
    let caller = Endpoint::builder(CLUSTER, CALLER).config(EndpointConfig::default());
    let caller = caller
        .peer(HONEST, honest.local_addr())
        .peer(SLOW, bad(SLOW, Manner::Slow).await)
        .peer(SILENT, bad(SILENT, Manner::Silent).await)
        .peer(MUTE, bad(MUTE, Manner::Mute).await);
    let caller = Arc::new(caller.bind("127.0.0.1:0").await.expect("loopback is free"));
    caller.register(PROTOCOL, Arc::new(Answers)).expect("it is the only handler").forever();
    (honest, caller)
}

/// The 99th percentile of calls to the honest peer, in microseconds, one at a time.
async fn p99(caller: &Endpoint) -> f64 {
    let mut times = Vec::with_capacity(CALLS);
    for _ in 0..CALLS {
        let call = Message::new(PROTOCOL, "are you there?").within(Duration::from_secs(10));
        let sent = Instant::now();
        caller.call(HONEST, call).await.expect("the honest peer answers");
        times.push(sent.elapsed().as_secs_f64() * 1e6);
        sleep(PACE).await;
    }
    quorate_benches::p99(times)
}

/// Those who call the bad peers.
struct Bad {
    callers: JoinSet<()>,
    stopped: Arc<AtomicBool>,
    ended: Arc<AtomicUsize>,
}

impl Bad {
    fn call(caller: &Arc<Endpoint>) -> Self {
        let (mut callers, stopped, ended) = (JoinSet::new(), Arc::default(), Arc::default());
        for node in [SLOW, SILENT, MUTE] {
            for _ in 0..BAD_CALLERS {
                let (caller, stopped, ended) =
                    (caller.clone(), Arc::<AtomicBool>::clone(&stopped), Arc::<AtomicUsize>::clone(&ended));
                callers.spawn(async move {
                    while !stopped.load(Ordering::Relaxed) {
                        let call = Message::new(PROTOCOL, vec![0; BAD_BODY]).within(BAD_DEADLINE);
                        let began = Instant::now();
                        caller.call(node, call).await.expect_err("a bad peer doesn't answer");
                        assert!(began.elapsed() < BAD_DEADLINE + LATE_MAX, "{:?}", began.elapsed());
                        ended.fetch_add(1, Ordering::Relaxed);
                        // A peer that is known to be away refuses at once.
                        sleep(PACE).await;
                    }
                });
            }
        }
        Self { callers, stopped, ended }
    }

    /// How many of their calls ended.
    async fn stop(mut self) -> usize {
        self.stopped.store(true, Ordering::Relaxed);
        while let Some(caller) = self.callers.join_next().await {
            caller.expect("every call ends by its deadline");
        }
        self.ended.load(Ordering::Relaxed)
    }
}

#[derive(Clone, Copy)]
enum Manner {
    /// Shakes hands, and reads a little now and then.
    Slow,
    /// Shakes hands, and then nothing: its machine has gone without a word.
    Silent,
    /// Takes the connection and never says anything.
    Mute,
}

/// The address of a bad peer.
async fn bad(node: NodeId, manner: Manner) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move {
        // What it has accepted stays open.
        let mut kept = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            match manner {
                Manner::Mute => kept.push(stream),
                Manner::Silent => {
                    greet(&mut stream, node).await;
                    kept.push(stream);
                }
                Manner::Slow => drop(tokio::spawn(async move {
                    greet(&mut stream, node).await;
                    let mut little = [0; 4 << 10];
                    while let Ok(1..) = stream.read(&mut little).await {
                        sleep(Duration::from_millis(5)).await;
                    }
                })),
            }
        }
    });
    address
}

/// Calls without end, with long and with short bodies, and reads nothing.
async fn ask_in_vain(address: String) {
    loop {
        let mut stream = TcpStream::connect(&address).await.expect("the endpoint listens");
        let mut calls = hello(GREEDY, 0);
        let mut number = 0;
        // Until the endpoint hangs up.
        while stream.write_all(&calls).await.is_ok() {
            calls = [frame(REQUEST, number, &[0; BAD_BODY]), frame(REQUEST, number + 1, b"x")].concat();
            number += 2;
            sleep(PACE).await;
        }
    }
}

/// A handshake by hand: hears the other's hello, and says one.
async fn greet(stream: &mut TcpStream, node: NodeId) {
    let mut theirs = [0; 32 + 64];
    if stream.read_exact(&mut theirs).await.is_ok() {
        // If the caller has gone, it will come again.
        let _ = stream.write_all(&hello(node, theirs[32 + 12])).await;
    }
}

/// What a node says first on a connection of a class.
fn hello(node: NodeId, class: u8) -> Vec<u8> {
    let mut body = b"quorate\0".to_vec();
    body.extend([1, 0, 1, 0, class, 0, 0, 0]);
    for number in [1, node.get(), node.get(), CALLER.get()] {
        body.extend(number.to_le_bytes());
    }
    body.extend((4u32 << 20).to_le_bytes());
    body.extend([0; 12]);
    frame(HELLO, 0, &body)
}

fn frame(kind: u8, request: u32, body: &[u8]) -> Vec<u8> {
    let mut frame = (body.len() as u32).to_le_bytes().to_vec();
    frame.extend(crc32c::crc32c(body).to_le_bytes());
    frame.extend([kind, u8::from(kind == REQUEST)]);
    frame.extend(PROTOCOL.get().to_le_bytes());
    frame.extend(request.to_le_bytes());
    frame.extend([0; 12]);
    frame.extend(crc32c::crc32c(&frame).to_le_bytes());
    frame.extend(body);
    frame
}
