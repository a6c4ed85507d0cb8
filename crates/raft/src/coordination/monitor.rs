//! The task that announces handovers and, on the Raft leader, keeps the table's clock running.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::table::Request;
use super::{LockTable, RETRY_PAUSE};
use crate::{Node, ReadError, RoleKind, Status};

/// Runs until the node stops.
pub(super) async fn run(node: Node<LockTable>, handovers: watch::Sender<u64>) {
    let progress = |status: &Status| (status.applied, status.role == RoleKind::Leader);
    loop {
        let seen @ (_, is_leader) = progress(&node.status());
        let (count, until_expiry) = match node.local(|table| (table.handovers(), table.until_expiry())).await
        {
            Ok(state) => state,
            Err(ReadError::Stopped) => return,
            Err(_) => {
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        handovers.send_if_modified(|published| std::mem::replace(published, count) != count);
        let changed = node.wait(|status| progress(status) != seen);
        let changed = match until_expiry.filter(|_| is_leader) {
            Some(pause) => timeout(pause.min(TICK_INTERVAL_MAX), changed).await,
            None => Ok(changed.await),
        };
        match changed {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return,
            Err(_) if node.propose(Request::Tick).await.is_ok() => {}
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

/// The clock advances only between two commands of one term. Regular ticks limit what a change of leader loses.
const TICK_INTERVAL_MAX: Duration = Duration::from_secs(1);
