//! The application's types, versions and clocks change while the cluster keeps its data.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on stops where it stands")]

mod clocks;
mod divergence;
mod dropped_fields;
mod encoding;
mod generated_types;
mod idle_sessions;
mod new_commands;
mod oldest_program;
mod poison;
mod trials;
mod versions;

use std::time::Duration;

use quorate_raft::status::{Event, Status};
use quorate_raft::{Node, StateMachine};
use tokio::sync::broadcast::Receiver;

use crate::driver::cluster::soon;

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

async fn until(node: &Node<impl StateMachine>, holds: impl FnMut(&Status) -> bool) -> Status {
    soon(node.wait(holds)).await.expect("the node runs")
}

fn drain(events: &mut Receiver<Event>) -> Vec<Event> {
    std::iter::from_fn(|| events.try_recv().ok()).collect()
}
