//! Echo over loopback TCP: CPU time a request, both ends together, on one connection.
//!
//! Beside tarpc 0.38 (its TCP transport, bincode), tonic 0.14 (protobuf with `bytes` fields) and the least
//! that a framed loop can do (`limit.rs`), in turns in the same run. All of ours and the limit have checksums
//! on; all but the limit carry a deadline of ten seconds. In the rows named `waiting` our handler awaits
//! something, which costs it a task; tarpc's and tonic's always have one. The rows named `tls` compare ours
//! over TLS with ours in the clear, with the default provider and with aws-lc-rs; there the cipher's tag
//! takes the place of the bodies' checksum.
//!
//! `cargo bench -p quorate-benches --bench transport`; `-- 64B` runs the rows whose name contains that.

mod limit;
mod ours;
mod tarpc_peer;
mod tonic_peer;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use quorate_benches::{Micros, medians, runtime, selected, versus};
use quorate_net::tls::TlsProvider;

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

async fn run(call: &Echo, body: &Bytes, in_flight: usize, requests: usize) {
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
}

fn main() {
    let runtime = runtime();
    let plain = runtime.block_on(ours::Pair::start());
    let (at_once, waiting) = (plain.echo(ours::AT_ONCE), plain.echo(ours::WAITING));
    let [tls, aws_lc] = [TlsProvider::default(), TlsProvider::AwsLc]
        .map(|provider| runtime.block_on(ours::Pair::start_tls(provider)).echo(ours::AT_ONCE));
    let (tarpc, tonic, limit) = runtime
        .block_on(async { (tarpc_peer::start().await, tonic_peer::start().await, limit::start().await) });
    let all = &[1, 64, 256][..];
    let comparisons = [
        ("echo", &at_once, &tarpc, "tarpc-0.38.0", all),
        ("echo", &at_once, &tonic, "tonic-0.14.9", all),
        // With one call in flight, the loop pays for its reader and writer tasks waking each other.
        ("echo", &at_once, &limit, "framed-loop", all),
        ("waiting", &waiting, &tarpc, "tarpc-0.38.0", &[64]),
        ("tls", &tls, &at_once, "without-tls", all),
        ("tls-aws-lc", &aws_lc, &at_once, "without-tls", all),
    ];
    for (size, length) in [("64B", 64), ("1KiB", 1024)] {
        let body = Bytes::from(vec![7; length]);
        for (case, ours, peer, peer_name, concurrency) in comparisons {
            for &in_flight in concurrency {
                let name = format!("transport/{case}/{size}/inflight={in_flight}");
                let requests = if in_flight == 1 { 3_000 } else { 25_600 };
                let cpu = |call| {
                    Micros::per_operation(requests, || {
                        runtime.block_on(run(call, &body, in_flight, requests))
                    })
                    .process
                };
                if selected(&name) || selected(peer_name) {
                    let [ours, peer] = medians(TURNS, [&mut || cpu(ours), &mut || cpu(peer)]);
                    versus(&name, ours, peer, peer_name, "us_cpu/op");
                }
            }
        }
    }
}
