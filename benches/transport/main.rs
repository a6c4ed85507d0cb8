//! Echo over loopback TCP: CPU time a request, both ends together, on one connection.
//!
//! Beside tarpc 0.38 (its TCP transport, bincode), tonic 0.14 (protobuf with `bytes` fields) and the least that a
//! framed loop can do (`limit.rs`), in turns in the same run. All of ours and the limit have checksums on; all but the
//! limit carry a deadline of ten seconds. In the rows named `waiting` our handler awaits something, which costs it a
//! task; tarpc's and tonic's always have one. The rows named `tls` compare ours over TLS with ours in the clear,
//! with the default provider and with aws-lc-rs; there the cipher's tag takes the place of the bodies' checksum.
//!
//! `cargo bench -p quorate-benches --bench transport`; `-- 64B` runs the rows whose name contains that.

mod limit;
mod ours;
mod tarpc_peer;
mod tonic_peer;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use cpu_time::ProcessTime;
use quorate_benches::{Better, Row, median};
use quorate_net::TlsProvider;

/// Many short ones: a shared machine changes its pace within seconds.
const TURNS: usize = 15;

/// Sends one request and waits for its answer.
type Echo = Arc<dyn Fn(Bytes) -> Pin<Box<dyn Future<Output = Bytes> + Send>> + Send + Sync>;

fn echo<F>(call: impl Fn(Bytes) -> F + Send + Sync + 'static) -> Echo
where
    F: Future<Output = Bytes> + Send + 'static,
{
    Arc::new(move |body| Box::pin(call(body)))
}

/// Keeps a client for the rest of the run, so that calls borrow it and no clone of it is measured.
fn kept<T>(client: T) -> &'static T {
    Box::leak(Box::new(client))
}

/// CPU microseconds a request of both ends.
async fn measured(call: &Echo, body: &Bytes, in_flight: usize, requests: usize) -> f64 {
    let began = ProcessTime::now();
    let tasks: Vec<_> = (0..in_flight)
        .map(|_| {
            // A body of its own, as real callers have: all would else count references in one place.
            let (call, body) = (call.clone(), Bytes::copy_from_slice(body));
            tokio::spawn(async move {
                for _ in 0..requests / in_flight {
                    assert_eq!(call(body.clone()).await.len(), body.len());
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("no call fails");
    }
    began.elapsed().as_secs_f64() * 1e6 / requests as f64
}

/// One comparison: ours and a peer.
struct Pair<'a> {
    what: &'a str,
    ours: &'a Echo,
    peer: &'a Echo,
    peer_name: &'static str,
    in_flight: usize,
    goal: f64,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    let only = std::env::args().skip(1).find(|argument| !argument.starts_with("--")).unwrap_or_default();
    let plain = ours::Pair::start().await;
    let (at_once, waiting) = (plain.echo(ours::AT_ONCE), plain.echo(ours::WAITING));
    let tls = ours::Pair::start_tls(TlsProvider::default()).await.echo(ours::AT_ONCE);
    let aws_lc = ours::Pair::start_tls(TlsProvider::AwsLc).await.echo(ours::AT_ONCE);
    let (tarpc, tonic, limit) = (tarpc_peer::start().await, tonic_peer::start().await, limit::start().await);
    for (size, length) in [("64B", 64), ("1KiB", 1024)] {
        let body = Bytes::from(vec![7; length]);
        let pair = |what, ours, peer, peer_name, in_flight, goal| Pair {
            what,
            ours,
            peer,
            peer_name,
            in_flight,
            goal,
        };
        let mut pairs = Vec::new();
        for (in_flight, least) in [(1, 1.1), (64, 4.0), (256, 4.0)] {
            pairs.push(pair("echo", &at_once, &tarpc, "tarpc-0.38.0", in_flight, least));
        }
        for (in_flight, least) in [(1, 1.1), (64, 10.0), (256, 10.0)] {
            pairs.push(pair("echo", &at_once, &tonic, "tonic-0.14.9", in_flight, least));
        }
        // With one call in flight the loop pays for its two tasks, a reader and a writer, which wake each other.
        for in_flight in [1, 64, 256] {
            pairs.push(pair("echo", &at_once, &limit, "framed-loop", in_flight, 0.7));
        }
        pairs.push(pair("waiting", &waiting, &tarpc, "tarpc-0.38.0", 64, 1.5));
        for (in_flight, least) in [(1, 0.74), (64, 0.74), (256, 0.74)] {
            pairs.push(pair("tls", &tls, &at_once, "without-tls", in_flight, least));
            pairs.push(pair("tls-aws-lc", &aws_lc, &at_once, "without-tls", in_flight, least));
        }
        for pair in pairs {
            run(&pair, size, &body, &only).await;
        }
    }
}

async fn run(pair: &Pair<'_>, size: &str, body: &Bytes, only: &str) {
    let Pair { what, ours, peer, peer_name, in_flight, goal } = *pair;
    let name = format!("transport/{what}/{size}/inflight={in_flight}");
    if !name.contains(only) && !peer_name.contains(only) {
        return;
    }
    let requests = if in_flight == 1 { 3_000 } else { 25_600 };
    let (mut own, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..TURNS {
        own.push(measured(ours, body, in_flight, requests).await);
        theirs.push(measured(peer, body, in_flight, requests).await);
    }
    let (ours, peer) = (median(own), median(theirs));
    let row = Row { name, ours, peer, peer_name, unit: "us_cpu/op", better: Better::Lower, goal };
    println!("{row}");
}
