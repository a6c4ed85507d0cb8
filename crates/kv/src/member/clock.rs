//! Moves the replicated clock, on which leases expire.
//!
//! The clock moves only with commands, so the leader proposes an empty one, a tick, when a lease is due. A
//! new leader that has restarted or lagged does not know how much time has passed since the last command. A
//! few earlier ticks bound that loss.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use quorate_raft::Node;
use quorate_raft::status::RoleKind;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::Store;
use crate::store::Expiry;
use crate::types::message::{Command, StoreCommand};

/// Runs until the node has stopped.
pub(super) async fn run(node: Node<Store>, mut next_expiry: watch::Receiver<Option<Expiry>>) {
    let started = Instant::now();
    let mut ticked_term = 0;
    // Both waits succeed on the last state of a stopped node, so the loop also checks that the channel is
    // open.
    while next_expiry.wait_for(Option::is_some).await.is_ok() && next_expiry.has_changed().is_ok() {
        let Ok(status) = node.wait(|status| status.role == RoleKind::Leader).await else { return };
        let Some(expiry) = *next_expiry.borrow_and_update() else { continue };
        // A new leader ticks at once, because it may not last until the next tick.
        let is_new = status.term != ticked_term;
        let pause = if is_new { Duration::ZERO } else { pause(expiry.remaining, started.elapsed()) };
        // After another node's term, a long pause would be out of date.
        let elected_again = node.wait(|now| now.term != status.term);
        let is_due = timeout(pause, select(pin!(next_expiry.changed()), pin!(elected_again))).await.is_err();
        if is_due {
            ticked_term = status.term;
            if node.propose(StoreCommand(Command::Tick)).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// The time until the next tick, if a lease ends in `remaining` and this member has run for `uptime`.
///
/// A change of leader then loses at most a 64th of the time that was left. Even a cluster that restarts every
/// hour makes progress, because the pauses start short.
fn pause(remaining: Duration, uptime: Duration) -> Duration {
    let usual = (remaining / 64).min(uptime).max(PAUSE_MIN);
    usual.min(remaining)
}

const PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
