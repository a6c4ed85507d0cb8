//! Drops old history, reclaims disk space, and moves the revision forward after a restore.

use std::io;
use std::time::Duration;

use quorate_raft::error::StartError;
use quorate_raft::status::{Availability, RoleKind, Status};
use quorate_raft::{Handle, Node};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::store::compat::LocalSamples;
use crate::store::{SAMPLES_PER_AGE, VERSION_1, VERSION_2};
use crate::types::message::{Command, Reply, StoreCommand, StoreReply};
use crate::{Revision, Store};

#[derive(Debug)]
pub(super) struct Maintenance {
    node: Node<Store>,
    /// Whether the operator has left it to the members to commit the store's version.
    may_commit_version: bool,
}

impl Maintenance {
    pub(super) fn new(node: Node<Store>, may_commit_version: bool) -> Self {
        Self { node, may_commit_version }
    }

    /// Drops the history that is older than `age`, while this member leads.
    ///
    /// Revisions carry no time, so the leader has the store sample them. Each member also keeps samples in
    /// memory, which serve a cluster that has not committed version 2.
    pub(super) async fn expire_history(&self, age: Duration) {
        let started = Instant::now();
        let interval = (age / SAMPLES_PER_AGE).min(SAMPLE_INTERVAL_MAX);
        let mut samples = LocalSamples::default();
        loop {
            // The first pauses are short, so that a member that restarts often still takes samples.
            sleep(interval.min(started.elapsed()).max(SAMPLE_INTERVAL_MIN)).await;
            let Ok(usage) = self.node.local(Store::usage).await else { continue };
            let before = samples.sample(usage.revision, age);
            if self.node.status().role != RoleKind::Leader || usage.oldest_revision >= usage.revision {
                continue;
            }
            let before = before.max(self.sample_revision(age).await.unwrap_or(0));
            if before > usage.oldest_revision {
                if let Err(error) = self.compact(before).await {
                    tracing::warn!(node = %self.node.id(), %error, "the history is not dropped by age yet");
                }
            }
        }
    }

    /// The revision that was current `age` ago, by the store's samples. After a failure, the next sample
    /// makes up for this one.
    async fn sample_revision(&self, age: Duration) -> Option<Revision> {
        if self.node.status().application_version < VERSION_2 {
            return None;
        }
        match self.node.propose(StoreCommand(Command::SampleRevision(age))).await {
            Ok(StoreReply(Reply::Revision(revision))) => Some(revision),
            _ => None,
        }
    }

    /// Commits version 2 when the store is full, because jobs then need it.
    pub(super) async fn admit_jobs_when_full(&self, mut refusals: watch::Receiver<()>) {
        // The log that a start applies again can have refusals from before an upgrade, which must not rule
        // out its rollback.
        if self.node.wait(|status| status.availability == Availability::Ready).await.is_err() {
            return;
        }
        refusals.mark_unchanged();
        while refusals.changed().await.is_ok() {
            if self.node.status().role != RoleKind::Leader {
                continue;
            }
            if let Err(error) = self.commit_version(VERSION_2).await {
                tracing::warn!(node = %self.node.id(), %error, "the store is full, and cannot exempt the records of jobs yet");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Sets the history's limit once in each term that this member leads.
    pub(super) async fn limit_history(&self, bytes: u64) {
        let mut finished_term = 0;
        while !self.node.health().is_err_and(|why| why.is_stopped()) {
            let leads = |status: &Status| status.role == RoleKind::Leader && status.term > finished_term;
            let Ok(status) = self.node.wait(leads).await else { return };
            match self.set_history_bytes_max(bytes).await {
                Ok(()) => finished_term = status.term,
                Err(error) => {
                    tracing::warn!(node = %self.node.id(), %error, "the history's limit is not set yet");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn set_history_bytes_max(&self, bytes: u64) -> io::Result<()> {
        let usage = self.node.read(Store::usage).await.map_err(io::Error::other)?;
        if usage.limits.history_bytes_max != bytes {
            self.commit_version(VERSION_1).await?;
            let command = Command::ChangeLimits { bytes_max: None, history_bytes_max: Some(bytes) };
            self.node.propose(StoreCommand(command)).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Commits an application version. Call it only when a command needs that version, so that other clusters
    /// can still go back to the release before it.
    async fn commit_version(&self, version: u32) -> io::Result<()> {
        if self.may_commit_version && self.node.status().application_version < version {
            self.node.commit_version(version).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    pub(super) async fn reclaim_space(&self) -> io::Result<()> {
        let usage = self.node.read(Store::usage).await.map_err(io::Error::other)?;
        if usage.history_bytes > usage.limits.history_bytes_max {
            self.compact(0).await?;
        }
        // The log goes first, which frees space for the copy.
        self.node.snapshot().await.map_err(io::Error::other)?;
        let Some(mut started) = self.node.local(Store::request_rewrite).await.map_err(io::Error::other)?
        else {
            return Ok(());
        };
        // The next commit starts the rewrite, so propose an empty command. Its error need not matter: a long
        // rewrite outlasts it.
        let proposed = self.node.propose(StoreCommand(Command::Tick)).await;
        match started.try_recv() {
            Ok(result) => result.await.map_err(|_| io::Error::other("the member's store has failed"))?,
            Err(_) => match proposed {
                Err(error) => Err(io::Error::other(error)),
                Ok(_) => Err(io::Error::other("another call is reclaiming space")),
            },
        }
    }

    /// Drops the history that precedes `before` or is over its limit, in steps that let other writes pass.
    async fn compact(&self, before: Revision) -> io::Result<()> {
        self.commit_version(VERSION_1).await?;
        let mut bytes = u64::MAX;
        loop {
            self.node.propose(StoreCommand(Command::Compact(before))).await.map_err(io::Error::other)?;
            let usage = self.node.local(Store::usage).await.map_err(io::Error::other)?;
            // The current revision stays, even if it exceeds the limit.
            let may_shrink =
                usage.history_bytes > usage.limits.history_bytes_max && usage.history_bytes < bytes;
            if !may_shrink && usage.oldest_revision >= before {
                return Ok(());
            }
            bytes = usage.history_bytes;
        }
    }
}

/// Moves the revision past those that a restore has lost.
///
/// It runs before the first call at each start of a restored member that is still alone, so a crash cannot
/// skip it.
pub(super) async fn advance_revision(node: &Node<Store>) -> Result<(), StartError> {
    let Some(recovery) = node.recovery_id().await else { return Ok(()) };
    // Replaying a long log takes time, so only a stall ends the attempts.
    let mut applied = node.status().applied;
    let mut last_progress = Instant::now();
    while let Err(error) = try_advance(node, recovery).await {
        if node.health().is_err_and(|why| why.is_stopped()) {
            return Err(node.shutdown().await.into_start_error());
        } else if node.status().applied > applied {
            applied = node.status().applied;
            last_progress = Instant::now();
        } else if last_progress.elapsed() >= STALL_MAX {
            return Err(StartError::Restore(format!("the revision cannot be moved forward: {error}")));
        }
        sleep(ADVANCE_RETRY_PAUSE).await;
    }
    Ok(())
}

async fn try_advance(node: &Node<Store>, recovery: u64) -> io::Result<()> {
    node.commit_version(VERSION_1).await.map_err(io::Error::other)?;
    // An earlier release may have served without moving the revision. The holders of its leases are alive.
    let keeps_leases = node.had_served_since_recovery().await.map_err(io::Error::other)?;
    node.propose(StoreCommand(Command::Advance { recovery, keeps_leases }))
        .await
        .map(drop)
        .map_err(io::Error::other)
}

const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(100);
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
const ADVANCE_RETRY_PAUSE: Duration = Duration::from_millis(100);
const STALL_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
