//! The example cluster with a large state that is being overwritten.
//!
//! Four clients write `STATE_MB` (default 400) in values of 100 kB, and then overwrite all of them three
//! times. That makes each node take several snapshots. Meanwhile another client writes one small value after
//! another. The figures are the worst of one run.

use std::time::Duration;

use futures::future::join_all;
use quorate_benches::{measure, selected, setting};
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep};

use crate::cluster::{Connection, ExampleCluster};

const NAME: &str = "raft/overwrite";

pub(crate) fn run() {
    if selected(NAME) {
        Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(overwrite());
    }
}

async fn overwrite() {
    let values = setting("STATE_MB", 400) * 1_000_000 / VALUE_BYTES;
    let cluster = ExampleCluster::start().await;
    let (mut writers, mut small) = (cluster.clients(4).await, cluster.clients(1).await);
    let first_term = cluster.term().await;
    write_all(&mut writers, values, 0).await;

    let (start, mut longest) = (Instant::now(), Duration::ZERO);
    let large_writes = async {
        for pass in 1..=PASSES {
            write_all(&mut writers, values, pass).await;
        }
    };
    let mut sent = start;
    let small_writes = async {
        loop {
            set(&mut small[0], b"small", b"value").await;
            longest = longest.max(std::mem::replace(&mut sent, Instant::now()).elapsed());
        }
    };
    tokio::select! {
        () = large_writes => {}
        () = small_writes => {}
    }
    let (state_bytes, seconds) = ((values * VALUE_BYTES) as f64, start.elapsed().as_secs_f64());
    measure(&format!("{NAME}/longest_small_write"), longest.max(sent.elapsed()).as_secs_f64() * 1e3, "ms");
    measure(&format!("{NAME}/elections"), (cluster.term().await - first_term) as f64, "terms");
    measure(&format!("{NAME}/peak_memory"), cluster.peak_mib() * 1_048_576.0 / state_bytes, "x_state");
    measure(&format!("{NAME}/rate"), f64::from(PASSES) * state_bytes / 1e6 / seconds, "MB/s");
}

async fn write_all(writers: &mut [Connection], values: usize, fill: u8) {
    let (count, value) = (writers.len(), &vec![fill; VALUE_BYTES]);
    let write = async |(first, writer): (usize, &mut Connection)| {
        for key in (first..values).step_by(count) {
            set(writer, &key.to_be_bytes(), value).await;
        }
    };
    join_all(writers.iter_mut().enumerate().map(write)).await;
}

/// Retries, because an election may fail a write.
async fn set(connection: &mut Connection, key: &[u8], value: &[u8]) {
    let start = Instant::now();
    loop {
        let reply = connection.call(&[b"SET", key, value]).await.expect("the connection stays open");
        if reply == "+OK" {
            return;
        }
        assert!(start.elapsed() < Duration::from_secs(30), "{reply}");
        sleep(Duration::from_millis(1)).await;
    }
}

const VALUE_BYTES: usize = 100_000;
const PASSES: u8 = 3;
