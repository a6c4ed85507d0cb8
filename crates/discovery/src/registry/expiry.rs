//! The leader's task that removes instances whose leases have ended.

use std::time::Duration;

use quorate_raft::Node;
use quorate_raft::status::{RoleKind, Status};
use quorate_raft::storage::Term;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::message::Command;
use super::table::{Machine, Table};

pub(super) async fn run(raft: Node<Machine>, table: watch::Sender<Table>) {
    while let Ok(status) = raft.wait(|status| status.role == RoleKind::Leader).await {
        tokio::select! {
            biased;
            _ = raft.wait(|now| !leads(now, status.term)) => {}
            _ = lead(&raft, &table, status.term) => {}
        }
        // The last status of a stopped node may still be that of a leader.
        tokio::select! {
            biased;
            _ = raft.stopped() => return,
            () = sleep(TICK) => {}
        }
    }
}

/// Expires leases during one term. It returns `None` when it cannot promptly confirm that this node leads.
async fn lead(raft: &Node<Machine>, table: &watch::Sender<Table>, term: Term) -> Option<()> {
    let confirm = async || (raft.read(|_| ()).await.is_ok() && leads(&raft.status(), term)).then_some(());
    let postpone = |deadline: &dyn Fn(Instant, Duration) -> Instant| {
        table.send_if_modified(|table| {
            table.entries_mut().for_each(|entry| entry.deadline = deadline(entry.deadline, entry.lease.ttl));
            false
        })
    };
    let expired = |now: Instant| -> Vec<u64> {
        let table = table.borrow();
        table
            .entries()
            .filter(|entry| entry.deadline < now)
            .map(|entry| entry.revision)
            .take(BATCH_MAX)
            .collect()
    };

    // The previous leader had the renewals, so each lease starts again once this node has applied the log.
    confirm().await?;
    let mut last = Instant::now();
    postpone(&|_, ttl| last + ttl.max(GRACE_MIN));
    loop {
        sleep(TICK).await;
        let now = Instant::now();
        let gap = now - std::mem::replace(&mut last, now);
        if gap > STALL_MIN {
            // This process was paused, and renewals could not reach it.
            postpone(&|deadline, ttl| deadline.max((deadline + gap).min(now + ttl)));
        }
        if !expired(now).is_empty() {
            // A leader that is cut off hears no renewals, and its proposal could be committed later.
            confirm().await?;
            if now.elapsed() > STALL_MIN {
                return None;
            }
            let revisions = expired(now);
            tracing::info!(instances = revisions.len(), "removing instances whose leases have ended");
            if let Err(error) = raft.propose(Command::Expire(revisions)).await {
                tracing::warn!(%error, "cannot remove expired instances; retrying");
            }
        }
    }
}

fn leads(status: &Status, term: Term) -> bool {
    status.role == RoleKind::Leader && status.term == term
}

const TICK: Duration = Duration::from_millis(100);
const STALL_MIN: Duration = Duration::from_millis(500);
/// The least time that a new leader gives each lease. It covers the longest reconnect delay of `quorate-net`.
const GRACE_MIN: Duration = Duration::from_millis(2500);
const BATCH_MAX: usize = 10_000;
