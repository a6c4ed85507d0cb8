//! The task that announces handovers and, on the Raft leader, keeps the table's clock running.

use std::mem::replace;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::LockTable;
use super::claim::{is_transient, race};
use super::limits::RETRY_PAUSE;
use super::table::Request;
use crate::status::{RoleKind, Status};
use crate::{Node, ProposeError, ReadError};

/// What observers and waiters follow.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// How often a lock has changed hands in this node's table.
    handovers: u64,
    /// Why the node will learn of no more handovers without an operator.
    pub(super) problem: Option<ProposeError>,
}

/// Runs until the node stops.
pub(super) async fn run(node: Node<LockTable>, progress: watch::Sender<Progress>) {
    let _ = race(follow_table(&node, &progress), follow_problems(&node, &progress)).await;
}

/// Reports a misconfiguration, such as this node's removal, while the node has no leader.
async fn follow_problems(node: &Node<LockTable>, published: &watch::Sender<Progress>) {
    while node.wait(|status| status.leader.is_none()).await.is_ok() {
        let problem = match timeout(PROBE_INTERVAL, node.wait(|status| status.leader.is_some())).await {
            Ok(Err(_stopped)) => return,
            // A read writes nothing during an ordinary election, but only a proposal names the problem.
            Err(_) if node.read(|_| ()).await == Err(ReadError::Misconfigured) => {
                node.propose(Request::Tick).await.err().filter(|error| !is_transient(error))
            }
            _ => None,
        };
        published.send_if_modified(|it| replace(&mut it.problem, problem.clone()) != problem);
    }
}

async fn follow_table(node: &Node<LockTable>, published: &watch::Sender<Progress>) {
    let progress = |status: &Status| (status.applied, status.role == RoleKind::Leader);
    let mut ticked_term = 0;
    loop {
        let status = node.status();
        let seen = progress(&status);
        let is_leader = status.role == RoleKind::Leader;
        let (count, until_expiry) = match node.local(|table| (table.handovers(), table.until_expiry())).await
        {
            Ok(state) => state,
            Err(ReadError::Stopped) => return,
            Err(_) => {
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        published.send_if_modified(|it| replace(&mut it.handovers, count) != count);
        let term = node.status().term;
        let changed = node.wait(|status| progress(status) != seen);
        let changed = match until_expiry {
            // A new leader ticks at once, because it may not last until the next tick.
            Some(_) if is_leader && term != ticked_term => timeout(Duration::ZERO, changed).await,
            Some(pause) if is_leader => timeout(pause.min(TICK_INTERVAL_MAX), changed).await,
            _ => Ok(changed.await),
        };
        match changed {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return,
            Err(_) if node.propose(Request::Tick).await.is_ok() => ticked_term = term,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

/// Regular ticks limit the time that is lost when a leader restarts.
const TICK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long a node has no leader before it looks for the reason.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
