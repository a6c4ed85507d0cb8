//! The failover demonstration: kills the leader under load and verifies the acknowledged writes.

pub(crate) mod client;
mod cycles;
mod input;
mod ledger;
mod load;
mod report;
mod soak;
mod verify;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use redis::RedisError;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use crate::console::Console;
use crate::supervisor::{Cluster, ClusterError};

pub use cycles::cycles;
pub use input::{InputError, Item, read};
pub use report::Report;
pub use soak::{Copies, Findings, soak};

use self::load::{Load, Loaded};
use self::verify::{CatchUpError, Verdict, catch_up, verify};

/// Loads the items through a Redis client library while the leader is killed, then reads every acknowledged
/// key through every node.
///
/// # Errors
///
/// Returns [`TourError`] if the cluster does not start or respond. Lost and duplicated writes appear in the
/// report instead.
pub async fn tour(
    cluster: &Cluster,
    items: Vec<Item>,
    lasting: Duration,
    run: String,
    console: &Console,
) -> Result<Report, TourError> {
    let items: Arc<[Item]> = items.into();
    let uses_raft = cluster.whole().await?.leader.is_some();
    console.line(format_args!("loading {} items through {} connections", items.len(), load::CLIENTS));
    let load = Load::start(items.clone(), run.clone(), cluster.watch());
    let mut victim = None;
    let mut progress = console.progress("load");
    let mut stalled = (0, Instant::now());
    loop {
        let by_time = load.elapsed().as_secs_f64() / lasting.as_secs_f64();
        let covered = load.covered();
        let share = by_time.min(covered as f64 / items.len() as f64);
        progress.set(share, format_args!("{} writes acknowledged", load.acknowledged()));
        if victim.is_none() && share >= KILL_AT {
            let view = cluster
                .wait("the cluster can lose a node", |view| view.leader.is_some() || view.is_whole())
                .await?;
            let (node, what) = match view.leader {
                Some((leader, term)) => (leader, format!("which leads term {term}")),
                None => (1, "a leaderless replica".to_owned()),
            };
            console.line(format_args!("killing node {node}, {what}, with SIGKILL"));
            load.mark_kill();
            cluster.kill(vec![node]).await?;
            victim = Some(node);
        }
        if share >= 1.0 && load.has_resumed() {
            break;
        }
        // Progress means newly covered items and, once all are covered, further acknowledgements.
        let reached = covered + if covered < items.len() as u64 { 0 } else { load.acknowledged() };
        if stalled.0 != reached {
            stalled = (reached, Instant::now());
        } else if stalled.1.elapsed() > STALL_MAX {
            return Err(TourError::Stalled);
        }
        sleep(STEP).await;
    }
    if let Some(victim) = victim.filter(|_| uses_raft) {
        cluster.start_again(victim).await?;
        console.line(format_args!("replacing the disk of node {victim} with an empty one, under load"));
        cluster.replace_disk(victim).await?;
        console.line(format_args!("node {victim} has caught up and votes again"));
    }
    let loaded = load.finish().await;
    drop(progress);
    if let Some(victim) = victim {
        cluster.start_again(victim).await?;
    }
    let nodes = caught_up(cluster).await?;
    console.line("every node has caught up");
    let verdict = verdict(cluster, &loaded, &items, &run, &nodes, console).await?;
    Ok(Report::new(&loaded, verdict, items.len() as u64))
}

/// Returns the nodes once each has caught up. A leaderless node serves only when it has.
async fn caught_up(cluster: &Cluster) -> Result<Vec<(u64, SocketAddr)>, TourError> {
    let view = cluster.whole().await?;
    let nodes = view.serving();
    if view.leader.is_some() {
        catch_up(&nodes).await?;
    }
    Ok(nodes)
}

/// Verifies all acknowledged writes. A leaderless node catches up with a delay, and at level ONE it may be
/// the one that answers, so missing writes are checked again.
async fn verdict(
    cluster: &Cluster,
    loaded: &Loaded,
    items: &[Item],
    run: &str,
    nodes: &[(u64, SocketAddr)],
    console: &Console,
) -> Result<Verdict, TourError> {
    let patience = if cluster.view().leader.is_none() { REPAIR_MAX } else { Duration::ZERO };
    let deadline = Instant::now() + patience;
    loop {
        let verdict = verify(loaded, items, run, nodes, console.progress("verify")).await?;
        if verdict.lost == 0 || Instant::now() >= deadline {
            return Ok(verdict);
        }
        sleep(REPAIR_PAUSE).await;
    }
}

/// An error that stopped a tour.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TourError {
    /// The input could not be read.
    #[error(transparent)]
    Input(#[from] InputError),
    /// The cluster failed or timed out.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// A node has not caught up.
    #[error(transparent)]
    CatchUp(#[from] CatchUpError),
    /// A node doesn't answer the reads of the verification.
    #[error("a node does not answer: {0}")]
    Silent(#[from] RedisError),
    /// The file of a replica can't be read.
    #[error("the records of a node can't be read: {0}")]
    Records(#[from] std::io::Error),
    /// No write was acknowledged in time, or none for an item that is not yet loaded.
    #[error("the load stalled: writes or new keys went unacknowledged for {} s", STALL_MAX.as_secs())]
    Stalled,
    /// A read during the cycles was behind an acknowledged write.
    #[error(
        "cycle {cycle}: client {client} has {acknowledged} acknowledged increments, and node {node} shows {seen}"
    )]
    Behind {
        /// The cycle's number.
        cycle: u32,
        /// The client that owns the counter.
        client: usize,
        /// What was acknowledged before the read.
        acknowledged: u64,
        /// Which node was asked.
        node: u64,
        /// The value that it returned.
        seen: u64,
    },
}

/// At which share of the load the leader is killed.
const KILL_AT: f64 = 1.0 / 3.0;
const STEP: Duration = Duration::from_millis(20);
/// The time limit for leaderless nodes to catch up.
const REPAIR_MAX: Duration = Duration::from_secs(20);
const REPAIR_PAUSE: Duration = Duration::from_millis(500);
/// How long a load may go without an acknowledged write: much longer than any failover.
const STALL_MAX: Duration = Duration::from_secs(30);
