//! Processes that start from one seed, and the protocols that share their transports.
#![allow(clippy::unwrap_used)]

mod autopilot;
mod cluster;
mod formation;
mod sharing;
mod simulation;

use std::time::Duration;

use quorate_raft::client::Queryable;
use quorate_raft::{ApplyContext, SerdeStateMachine};
use quorate_transport::MemoryNetwork;
use quorate_transport::memory::MemoryConfig;
use tokio::time::{Instant, sleep};

const SEED: &str = "memory:db";
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct List(Vec<u64>);

impl SerdeStateMachine for List {
    type Command = u64;
    type Response = usize;

    fn apply(&mut self, value: u64, _: &ApplyContext) -> usize {
        self.0.push(value);
        self.0.len() - 1
    }
}

impl Queryable for List {
    type Query = ();
    type Answer = Option<u64>;

    fn query(&self, (): ()) -> Option<u64> {
        self.0.last().copied()
    }
}

fn network() -> MemoryNetwork {
    let mut config = MemoryConfig::default();
    config.require_addresses = true;
    MemoryNetwork::with_config(1.into(), config)
}

#[track_caller]
fn until(seconds: u32, mut holds: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        let end = Instant::now() + seconds * SECOND;
        while !holds().await {
            assert!(Instant::now() < end, "{caller}: not true within {seconds} s");
            sleep(SECOND / 4).await;
        }
    }
}
