//! Tells a lock's holder that its key was deleted or overwritten.

use std::sync::OnceLock;

use quorate_driver::simulation::in_order;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::claim::Claim;
use super::outages::through_outages;
use crate::{Keys, Kv, LeaseId};

/// Follows a claim's key from the first wait on, so that a lock which nobody asks causes no traffic. A task
/// does that, because a caller may wait many times, each too briefly for a round trip.
#[derive(Debug)]
pub(super) struct KeyWatch {
    /// The runtime that renews the lease.
    runtime: Handle,
    started: OnceLock<Started>,
}

#[derive(Debug)]
struct Started {
    /// The channel closes when the task ends.
    running: watch::Receiver<()>,
    _task: JoinSet<()>,
}

impl KeyWatch {
    pub(super) fn new() -> Self {
        Self { runtime: Handle::current(), started: OnceLock::new() }
    }

    /// Returns once the key is not the claim's any more, or cannot be read again. It is cancel safe.
    pub(super) async fn lost(&self, claim: &Claim) {
        let started = self.started.get_or_init(|| {
            let (sender, running) = watch::channel(());
            let following = follow(claim.kv.clone(), claim.key.clone(), claim.lease);
            let mut task = JoinSet::new();
            task.spawn_on(
                async move {
                    following.await;
                    drop(sender);
                },
                &self.runtime,
            );
            Started { running, _task: task }
        });
        let _ = in_order(started.running.clone().changed()).await;
    }
}

async fn follow(kv: Kv, key: Vec<u8>, lease: LeaseId) {
    let read = || async {
        let mut scan = kv.scan(Keys::one(&key));
        let entries = scan.all().await?;
        Ok((entries, scan))
    };
    while let Ok((entries, scan)) = through_outages(read).await {
        if entries.first().is_none_or(|entry| entry.lease != Some(lease)) {
            return;
        }
        // An error needs no handling, because the key is read again in any case.
        let _ = scan.watch().next().await;
    }
}
