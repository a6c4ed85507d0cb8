//! One member on redb, in this process, as it grows from 1 to 10 million keys with 256-byte values.

use std::cell::RefCell;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use futures::future::join_all;
use quorate_benches::{measure, median, peak_mib, runtime, selected};
use quorate_core::Rng;
use quorate_kv::{Keys, Kv, Limits, Op, Txn};
use tokio::time::Instant;

use crate::load::{CLIENTS, value};
use crate::ours::{self, CACHE_BYTES, Storage};

pub(crate) fn run() {
    if !std::env::args().any(|argument| argument.contains("scale")) || !selected("kv/scale") {
        return;
    }
    runtime().block_on(async {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let member = ours::start(1, &["127.0.0.1:0"], directory.path(), Storage::Redb)
            .await
            .expect("the member starts");
        member.set_limits(Limits::default().with_bytes_max(u64::MAX)).await.expect("the limit is set");
        for (from, keys) in [(0, 1_000_000), (1_000_000, 10_000_000)] {
            let name = |what| format!("kv/scale/keys={keys}/{what}");
            let start = Instant::now();
            fill(&member, from, keys).await;
            measure(&name("load"), start.elapsed().as_secs_f64() * 1e6 / (keys - from) as f64, "us/op");
            let file = std::fs::metadata(directory.path().join("store.redb")).expect("the file exists");
            measure(&name("file"), file.len() as f64 / 1e9, "GB");
            measure(&name("file_on_disk"), file.blocks() as f64 * 512.0 / 1e9, "GB");
            let get = async |key: [u8; 8]| assert!(member.get(key).await.expect("it reads").is_some());
            let scan = async |key: [u8; 8]| {
                let page = member.scan(Keys::starting_at(key)).page_size(100).next_page().await;
                assert!(page.expect("it reads").is_some());
            };
            let put =
                async |key: [u8; 8]| assert!(member.put(key, value(!u64::from_be_bytes(key))).await.is_ok());
            measure(&name("get"), micros(keys, get).await, "us/op");
            measure(&name("scan_100"), micros(keys, scan).await, "us/op");
            measure(&name("put"), micros(keys, put).await, "us/op");
            let beyond = peak_mib(std::process::id()) - (CACHE_BYTES >> 20) as f64;
            measure(&name("peak_beyond_cache"), beyond, "MiB");
        }
    });
}

/// Writes the keys in ascending order, in transactions of 100.
async fn fill(kv: &Kv, from: u64, to: u64) {
    // Writers with keys of their own would drift apart.
    let firsts = RefCell::new((from..to).step_by(100));
    let write = async |_| {
        for first in std::iter::from_fn(|| firsts.borrow_mut().next()) {
            let txn = (first..first + 100)
                .fold(Txn::new(), |txn, key| txn.then(Op::put(key.to_be_bytes(), value(key))));
            kv.txn(txn).await.expect("the write commits");
        }
    };
    join_all((0..8).map(write)).await;
}

/// Elapsed time divided by operations on random keys, with 64 in flight: the median of five turns of 2 s.
async fn micros(keys: u64, operation: impl AsyncFn([u8; 8])) -> f64 {
    let mut turns = Vec::new();
    for turn in 0..5 {
        let start = Instant::now();
        let client = async |number: usize| {
            let (mut count, mut rng) = (0.0, Rng::from_seed((turn * CLIENTS + number) as u64));
            while start.elapsed() < Duration::from_secs(2) {
                operation((rng.next_u64() % keys).to_be_bytes()).await;
                count += 1.0;
            }
            count
        };
        let count: f64 = join_all((0..CLIENTS).map(client)).await.into_iter().sum();
        turns.push(start.elapsed().as_secs_f64() * 1e6 / count);
    }
    median(turns)
}
