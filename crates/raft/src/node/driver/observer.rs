//! Publishes a node's status and events to subscribers, the log and the `metrics` facade.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::NodeId;
use quorate_driver::handle::Publisher;

use crate::engine::status::Availability;
use crate::engine::{Event, Status};
use crate::node::feed::buffer::Buffer;
use crate::node::logging::{Origin, log};
use crate::types::config::Config;
use crate::types::error::Misconfiguration;
use crate::types::membership::Members;
use crate::types::read_token::ReadToken;
use crate::types::seed::{Reason, WaitReason};

pub(super) struct Observer {
    pub(super) origin: Origin,
    /// The nodes with which this one would form a cluster if their disks were empty.
    initial_members: Vec<NodeId>,
    has_seed: bool,
    pub(super) publisher: Arc<Publisher<Status, Event>>,
    /// The engine's latest status. The published one may have a higher applied index.
    status: Status,
    pub(super) token: Arc<Mutex<ReadToken>>,
    pub(super) published_token: ReadToken,
    /// Whether the node has been ready since it started.
    pub(super) was_ready: Arc<AtomicBool>,
    feed: Arc<Buffer>,
    #[cfg(feature = "metrics")]
    pub(super) metrics: super::metrics::Metrics,
}

impl Observer {
    pub(super) fn new(config: &Config, status: Status, token: ReadToken, feed: Arc<Buffer>) -> Self {
        feed.set_held(holds_feed(&status));
        Self {
            origin: Origin::of(config),
            initial_members: if config.grows { Vec::new() } else { config.initial_members() },
            has_seed: config.seed.is_some(),
            publisher: Arc::new(Publisher::new(status)),
            status,
            token: Arc::new(Mutex::new(token)),
            published_token: token,
            was_ready: Arc::default(),
            feed,
            #[cfg(feature = "metrics")]
            metrics: super::metrics::Metrics::new(config),
        }
    }

    pub(super) fn status(&mut self, status: Status) {
        if self.status == status {
            return;
        }
        if status.availability == Availability::Ready && self.status.availability != Availability::Ready {
            self.was_ready.store(true, Ordering::Relaxed);
        }
        if holds_feed(&status) != holds_feed(&self.status) {
            self.feed.set_held(holds_feed(&status));
        }
        let is_newly_disputed = status.is_disputed && !self.status.is_disputed;
        if status.is_unconfirmed && !self.status.is_unconfirmed {
            log!(
                warn,
                self.origin,
                "no replica confirms this node's state; start the missing voters, or finish the upgrade"
            );
        }
        if status.application_version > self.status.application_version {
            let version = status.application_version;
            log!(info, self.origin, version, "the application version is committed");
        }
        self.status = status;
        publish(&self.publisher, |published| {
            let status = Status { applied: status.applied.max(published.applied), ..status };
            std::mem::replace(published, status) != status
        });
        #[cfg(feature = "metrics")]
        self.metrics.status(&status);
        if is_newly_disputed {
            self.event(Event::Disputed { advice: DISPUTE_ADVICE });
        }
    }

    pub(super) fn token(&mut self, token: ReadToken) {
        if std::mem::replace(&mut self.published_token, token) != token {
            *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
        }
    }

    pub(super) fn event(&mut self, event: Event) {
        if !matches!(event, Event::Committed { .. }) {
            self.log(&event);
            #[cfg(feature = "metrics")]
            self.metrics.event(&event);
            self.publisher.emit(event);
        }
    }

    fn log(&self, event: &Event) {
        let origin = &self.origin;
        match event {
            Event::LeaderChanged { term, leader: Some(leader) } => {
                log!(info, origin, term, %leader, "new leader")
            }
            Event::LeaderChanged { term, leader: None } => log!(info, origin, term, "no leader is known"),
            Event::SnapshotInstalled { last } => log!(info, origin, %last, "installed a snapshot"),
            Event::SnapshotRefused { node: peer, .. } => {
                log!(warn, origin, %peer, "a follower refused the snapshot; raise its snapshot_bytes_max");
            }
            Event::StoreChanged { node: voter, known, now } => {
                log!(warn, origin, %voter, %known, %now, "a voter has a new disk and is a learner until promoted");
            }
            Event::RollbackDetected { acknowledged, last } => log!(
                warn,
                origin,
                acknowledged,
                last,
                "the disk lacks acknowledged entries (restored from a copy?); catching up as a learner"
            ),
            Event::FaultToleranceChanged { voters, unavailable } if unavailable.is_empty() => {
                log!(info, origin, voters, "all voters are available again");
            }
            Event::FaultToleranceChanged { voters, unavailable } => {
                let further_failures_tolerated = ((voters - 1) / 2).saturating_sub(unavailable.len());
                log!(
                    warn,
                    origin,
                    voters,
                    ?unavailable,
                    further_failures_tolerated,
                    "fault tolerance is reduced; restart or replace the unavailable voters"
                );
            }
            Event::MembersChanged(members) => self.log_members(members),
            // `Event::Waiting` says what such a node waits for.
            Event::Misconfigured(problem @ Misconfiguration::NotMember { .. }) if self.has_seed => {
                log!(debug, origin, "{problem}")
            }
            Event::Misconfigured(problem) => log!(error, origin, "{problem}"),
            Event::Diverged { node: replica, index } => log!(error, origin, %replica, index,
                "a replica's state differs from the others'; make `apply` deterministic, then choose the state to keep \
                 with `quorate-admin keep-replica`"
            ),
            Event::Disputed { advice } => log!(error, origin, "{advice}"),
            Event::ReplicaKept { node: kept } => {
                log!(info, origin, %kept, "the replicas have the state that was kept")
            }
            Event::StateBackedUp { index, backup: Some(backup) } => {
                log!(warn, origin, index, backup, "backed up this node's state before its rebuild")
            }
            Event::StateBackedUp { index, backup: None } => {
                log!(
                    warn,
                    origin,
                    index,
                    "this node's state is rebuilt without a backup, because its storage keeps none"
                )
            }
            Event::BackupFailed { index, reason } => log!(error, origin, index, "{reason}"),
            Event::Damaged { cause } => log!(error, origin, %cause, "stored data is corrupt; check the disk"),
            Event::Quarantined { cause } => {
                log!(error, origin, %cause, "quarantined until a peer rebuilds the state")
            }
            Event::LogSetAside => {
                log!(warn, origin, "renamed the corrupt log's files; rejoining as a replaced disk")
            }
            Event::Rebuilt => log!(info, origin, "the state is rebuilt"),
            Event::SnapshotFailed { reason } => {
                log!(error, origin, %reason, "no snapshot was taken, so the log keeps growing")
            }
            Event::FieldsDropped { fields, index, backup, are_unused: true } => log!(
                info,
                origin,
                ?fields,
                index,
                backup,
                "ignored the fields that a newer program has added; its application version is not committed, so they are not in use"
            ),
            Event::FieldsDropped { fields, index, backup, are_unused: false } => log!(
                error,
                origin,
                ?fields,
                index,
                backup,
                "dropped stored fields that this program's types lack; run a program that has them, or declare the removal \
                 with `Schema::removed`"
            ),
            Event::MigrationFailed { version, reason } => {
                log!(error, origin, version, %reason, "the trial of the migration failed; go back to the older program")
            }
            Event::ClockAhead { by } => {
                log!(
                    warn,
                    origin,
                    ?by,
                    "this leader's clock is ahead of a majority's; stamping the majority's time"
                );
            }
            Event::Waiting(
                doubt @ (WaitReason::Listening
                | WaitReason::TooFew { .. }
                | WaitReason::OtherView(_)
                | WaitReason::NotAdded(_)),
            ) => {
                log!(info, origin, "waiting: {doubt}")
            }
            Event::Waiting(doubt) => log!(warn, origin, "waiting: {doubt}"),
            Event::Decided(decision)
                if decision.error.is_some() || decision.reason == Reason::QuorumAtRisk =>
            {
                log!(warn, origin, "decision: {decision}")
            }
            Event::Decided(decision) => log!(info, origin, "decision: {decision}"),
            event => log!(debug, origin, ?event),
        }
    }

    fn log_members(&self, members: &Members) {
        let origin = &self.origin;
        let configured = &self.initial_members;
        let voters: Vec<_> = members.voters().collect();
        log!(
            info,
            origin,
            version = members.version,
            ?voters,
            members = members.nodes.len(),
            "membership committed"
        );
        let differs = voters.iter().any(|voter| !configured.contains(voter))
            || configured.iter().any(|listed| members.get(*listed).is_none());
        if differs && !configured.is_empty() && members.nodes.iter().all(|member| !member.changing) {
            log!(
                warn,
                origin,
                ?configured,
                ?voters,
                "the configured member list differs from the cluster's and is ignored; update it, or make a \
                 membership change"
            );
        }
    }
}

/// Changes the status. `change` returns whether it did.
pub(super) fn publish(publisher: &Publisher<Status, Event>, change: impl FnOnce(&mut Status) -> bool) {
    // Signalling is slow, and no task waits on the `Node`'s own receiver.
    publisher.update_status(|status| change(status) && publisher.status_readers() > 1);
}

/// A state that answers no read gives subscribers no events either.
fn holds_feed(status: &Status) -> bool {
    status.is_disputed || status.availability == Availability::Quarantined
}

const DISPUTE_ADVICE: &str = "the replicas' states differ and no majority has the same one, so calls are refused; \
    the usual cause is an `apply` that reads a clock, draws a random ID or depends on the order of a `HashMap`, or a state \
    that serializes a `HashMap` as a `Vec`; start any missing voter and finish any upgrade; if the dispute stays, deploy a \
    fix one node at a time, then choose the state to keep with `quorate-admin keep-replica`";
