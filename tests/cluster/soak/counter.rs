//! A client that increments one counter. Unlike a repeated SET, a repeated increment always shows.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::{Outcome, Rng};
use quorate_examples::client::{connect, outcome};
use quorate_examples::supervisor::View;
use redis::Cmd;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::read;

/// Dropping it ends the client.
pub(super) struct Counter {
    increments: watch::Receiver<Increments>,
    task: JoinSet<()>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Increments {
    acknowledged: u64,
    /// Those that were sent and not refused, so that they may have been applied.
    possible: u64,
}

impl Counter {
    pub(super) fn start(view: watch::Receiver<View>, mut rng: Rng) -> Self {
        let (count, increments) = watch::channel(Increments::default());
        let work = async move {
            loop {
                sleep(PAUSE).await;
                let nodes = view.borrow().serving();
                let Some((_, address)) = nodes.get(rng.index(nodes.len().max(1))) else { continue };
                let Ok(mut connection) = connect(*address, false).await else { continue };
                count.send_modify(|count| count.possible += 1);
                match Cmd::incr(KEY, 1).exec_async(&mut connection).await.map_err(|error| outcome(&error)) {
                    Ok(()) => count.send_modify(|count| count.acknowledged += 1),
                    Err(Outcome::NotDone) => count.send_modify(|count| count.possible -= 1),
                    Err(_) => {}
                }
            }
        };
        Self { increments, task: JoinSet::from_iter([work]) }
    }

    pub(super) async fn stop(&mut self) {
        self.task.shutdown().await;
    }

    /// Checks through each node that no increment was lost or applied twice.
    pub(super) async fn check(&self, nodes: &[(u64, SocketAddr)]) {
        let Increments { acknowledged, possible } = *self.increments.borrow();
        assert!(acknowledged > 0, "no increment was acknowledged");
        for (node, address) in nodes {
            let value: u64 = read(*address, &Cmd::get(KEY)).await;
            assert!(value >= acknowledged, "node {node} has {value} of {acknowledged} increments");
            assert!(value <= possible, "node {node} has {value} increments, but {possible} were sent");
        }
    }
}

const KEY: &str = "strong:counter";
const PAUSE: Duration = Duration::from_millis(10);
