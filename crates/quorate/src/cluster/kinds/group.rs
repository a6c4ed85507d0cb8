//! The life cycle of a service that is one Raft group. The key-value store, state machines and the registry
//! share it.
//!
//! Raft's autopilot replaces lost members, and keeps `size` voters.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_core::NodeId;
use quorate_driver::handle::{Replicated, Stop, Unhealthy, UnsafeToStop};
use quorate_operator::report::{ErrorKind, ReplicaReport};
use quorate_raft::error::StartError;
use quorate_raft::members::{Change, Member, MemberRole, Members};
use quorate_raft::recovery::offline::backup_service;
use quorate_raft::recovery::{Backup, RecoveryError};
use quorate_raft::{Log, Node, StateMachine};
use tokio::time::timeout;

use crate::cluster::config::group_of;
use crate::cluster::error::BoxError;
use crate::cluster::kind::{Kind, Layout};
use crate::cluster::node::{Resources, blocking};
use crate::cluster::registry::Slot;
use crate::cluster::restore::StagedBackup;
use crate::cluster::service::{History, Service};
use crate::cluster::status::last_errors;
use crate::cluster::{Cluster, Disagreement, Error};

/// What a group needs for its start.
pub(super) struct AdmittedGroup<'a> {
    pub(super) slot: Slot<'a>,
    pub(super) resources: Arc<Resources>,
    pub(super) config: quorate_raft::Config,
}

impl AdmittedGroup<'_> {
    pub(super) fn log(&self) -> Log {
        self.resources.directory.log.group(self.config.group)
    }
}

/// The handle that runs a group and answers its clients.
pub(super) trait GroupServer: Replicated + 'static {
    /// As [`Service::drain`].
    fn drain_clients(&self) -> impl Future<Output = ()> + Send;

    /// Adds what only the state machine knows to the group's report.
    fn complete_report(&self, _report: &mut ReplicaReport) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Shrinks the state machine's own files, after the log has been compacted.
    fn shrink_files(&self) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Ok(()) }
    }
}

impl Cluster {
    /// Admits a service that is one Raft group, and restores its backup if the directory has one. It is
    /// boxed, so that it is compiled only in this crate.
    pub(super) fn admit_group<'a>(
        &'a self,
        name: &'a str,
        kind: Kind,
    ) -> BoxFuture<'a, Result<AdmittedGroup<'a>, Error>> {
        async move {
            let group = group_of(name)?;
            let resources = self.resources().await?;
            let is_stored = resources.directory.groups_with_data().contains(&group);
            let admitted =
                self.admit(&resources, name, Layout { kind, group: Some(group) }, is_stored).await?;
            let slot = admitted.slot;
            if let Some(backup) = admitted.backup {
                let log = resources.directory.log.group(group);
                let node = self.node_id();
                let service = name.to_owned();
                let restored = blocking(move || restore(backup, &service, log, node)).await?;
                restored.map_err(|error| slot.failed(error))?;
            }
            let mut config =
                self.config.raft(self.node_id(), group).of_service(name).ban_bootstrap(admitted.ban);
            if let Some(seed) = &mut config.seed {
                seed.may_bootstrap &= admitted.may_bootstrap;
            }
            Ok(AdmittedGroup { slot, resources, config })
        }
        .boxed()
    }

    /// Tells the peers why a service has not started, before the program can exit with that error.
    pub(super) async fn fail_service(&self, slot: &Slot<'_>, kind: ErrorKind, error: BoxError) -> Error {
        if let Some(transport) = self.transport() {
            last_errors::tell_peers(&*transport, &self.config.seed, slot.name(), kind).await;
        }
        slot.failed(error)
    }

    pub(super) fn fail_group<'a>(&'a self, slot: Slot<'a>, error: StartError) -> BoxFuture<'a, Error> {
        async move { self.fail_service(&slot, last_errors::kind_of_start(&error), error.into()).await }
            .boxed()
    }

    /// Records a started group. It has a `declared_version` if its state machine is the application's own.
    pub(super) async fn add_group<S: StateMachine>(
        &self,
        slot: Slot<'_>,
        node: &Node<S>,
        server: impl GroupServer,
        declared_version: Option<u32>,
    ) -> Result<(), Error> {
        node.name_service(slot.name());
        let service = slot.name().to_owned();
        let group = Group {
            service: service.clone(),
            node: node.clone(),
            server,
            size: self.config.size,
            declared_version,
        };
        slot.fill(Arc::new(group)).await?;
        self.handles.add_raft(node);
        #[cfg(feature = "resilience-distributed")]
        self.offer_to_rate_limits(&service, Arc::new(node.clone()));
        Ok(())
    }
}

/// Makes this node the only voter of a group that has the backup's state.
fn restore(backup: StagedBackup, service: &str, log: Log, node: NodeId) -> Result<(), BoxError> {
    if let Some(other) = backup_service(backup.path())?.filter(|other| other != service) {
        return Err(format!("{} is a backup of the service `{other}`", backup.path().display()).into());
    }
    match Backup::restore_file(backup.path(), log, node) {
        // The earlier process had restored all of it.
        Err(RecoveryError::NotEmpty) if backup.is_resumed => {}
        result => drop(result?),
    }
    Ok(backup.finish()?)
}

struct Group<S: StateMachine, H> {
    service: String,
    node: Node<S>,
    server: H,
    size: usize,
    declared_version: Option<u32>,
}

impl<S: StateMachine, H> Group<S, H> {
    /// The leader's member list, unless there is no leader.
    async fn leaders_members(&self) -> Option<Members> {
        timeout(MEMBERS_TIMEOUT, self.node.members()).await.ok()?.ok()
    }
}

#[async_trait]
impl<S: StateMachine, H: GroupServer> Service for Group<S, H> {
    fn has_data(&self) -> bool {
        self.node.status().durable > 0
    }

    fn has_formed(&self) -> bool {
        // Nothing is durable while the first snapshot arrives.
        self.has_data() || self.node.status().leader.is_some()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        let Err(why) = self.server.health() else { return Ok(()) };
        let status = self.node.status();
        // A migration's error can quote users' data, and the routes show a reason without authentication.
        if status.has_failed_migration && !status.has_damaged_log && !why.is_stopped() {
            return Err(Unhealthy::new(
                "the trial of this program's migration failed; see this node's log, and go back to the older program, or fix \
                 `migrate` or the data and restart",
            ));
        }
        Err(why)
    }

    async fn members(&self) -> Result<Vec<NodeId>, BoxError> {
        Ok(self.node.local_members().await?.nodes.iter().map(|member| member.id).collect())
    }

    async fn report(&self) -> Result<ReplicaReport, BoxError> {
        let mut report = quorate_operator::group::report(&self.node).await?;
        report.follows_size = true;
        report.declared_version = self.declared_version;
        // The state machine may be loading a snapshot, or waiting for the disk.
        let _ = timeout(STATE_MACHINE_TIMEOUT, self.server.complete_report(&mut report)).await;
        Ok(report)
    }

    fn disagreements(&self) -> Vec<Disagreement> {
        self.node.disagreements().into_iter().map(Disagreement::from).collect()
    }

    async fn can_outlast_stop(&self) -> bool {
        self.leaders_members().await.is_some_and(|members| can_do_without(&members, self.node.id()))
    }

    /// Moves this node's vote to a spare. The number of voters stays the same, so this needs no agreement on
    /// `size`.
    async fn hand_over(&self) {
        let Some(members) = self.leaders_members().await else { return };
        let Some(spare) = successor(&members, self.node.id()) else { return };
        let change =
            Change::new().add_learner(self.node.id(), "").add_voter(spare, "").if_version(members.version);
        match timeout(HAND_OVER_TIMEOUT, self.node.change_members(change)).await {
            Ok(Ok(_)) => {
                tracing::info!(service = self.service, %spare, "gave this node's vote to a spare, before a stop")
            }
            Ok(Err(error)) => {
                tracing::warn!(service = self.service, %spare, %error, "cannot give this node's vote to a spare")
            }
            Err(_) => {
                tracing::warn!(service = self.service, %spare, "the spare has not taken this node's vote yet")
            }
        }
    }

    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.server.reserve_stop(time).await
    }

    async fn drain(&self) {
        self.server.drain_clients().await;
    }

    async fn shutdown(&self) -> Stop {
        self.server.shutdown().await
    }

    async fn remove_member(&self, node: NodeId) -> Result<(), BoxError> {
        let members = self.node.members().await?;
        if let Some(change) = removal(&members, node, self.size)? {
            self.node.change_members(change).await?;
        }
        Ok(())
    }

    async fn back_up(&self, file: &Path, history: History) -> Result<(), BoxError> {
        match history {
            History::Included => self.node.backup_to(file).await?,
            History::Omitted => self.node.backup_without_history_to(file).await?,
        };
        Ok(())
    }

    async fn verify(&self) -> Result<(), BoxError> {
        Ok(self.node.verify_state().await?)
    }

    async fn reclaim_space(&self) -> Result<(), BoxError> {
        let members = self.node.members().await?;
        // A node answers no call while it rewrites a file, so another node should lead.
        if let Some(voter) = next_leader(&members, self.node.id()) {
            self.node.transfer_leadership(voter).await?;
        }
        self.node.snapshot().await?;
        self.server.shrink_files().await
    }
}

/// Whether the group can keep a majority without the node: it has enough voters or a spare that answers, or
/// the node has no vote.
fn can_do_without(members: &Members, node: NodeId) -> bool {
    members.voters().count() >= FAULT_TOLERANT_VOTERS_MIN
        || members.nodes.iter().any(|member| member.role == MemberRole::Learner && member.lag.is_some())
        || !is_voter(members, node)
}

/// The spare that should take the node's vote, if the group has too few voters to do without that vote.
fn successor(members: &Members, node: NodeId) -> Option<NodeId> {
    let is_needed = is_voter(members, node) && members.voters().count() < FAULT_TOLERANT_VOTERS_MIN;
    if is_needed { best_spare(members) } else { None }
}

/// The change that removes the node, unless it is no member. If the group needs the node's vote, a spare
/// takes it over.
fn removal(members: &Members, node: NodeId, size: usize) -> Result<Option<Change>, BoxError> {
    let Some(member) = members.get(node) else { return Ok(None) };
    if member.lag.is_some() {
        return Err(format!("node {node} still answers; stop it first, or it joins again").into());
    }
    let change = Change::new().remove(node).if_version(members.version);
    if !is_voter(members, node) || members.voters().count() > size {
        return Ok(Some(change));
    }
    match best_spare(members) {
        Some(spare) => Ok(Some(change.add_voter(spare, ""))),
        None => Err(format!(
            "no spare can take the vote of node {node}; start a new node, or lower `size` from {size} first"
        )
        .into()),
    }
}

/// The most current of the other voters that answer, if the node leads.
fn next_leader(members: &Members, node: NodeId) -> Option<NodeId> {
    if members.leader != Some(node) {
        return None;
    }
    let is_fit = |it: &&Member| it.id != node && it.role == MemberRole::Voter && it.lag.is_some();
    members.nodes.iter().filter(is_fit).min_by_key(|voter| voter.lag).map(|voter| voter.id)
}

fn is_voter(members: &Members, node: NodeId) -> bool {
    members.voters().any(|voter| voter == node)
}

/// The most current of the learners that answer.
fn best_spare(members: &Members) -> Option<NodeId> {
    let is_spare = |it: &&Member| it.role == MemberRole::Learner && !it.changing && it.lag.is_some();
    members.nodes.iter().filter(is_spare).min_by_key(|spare| spare.lag).map(|spare| spare.id)
}

/// The fewest voters that have a majority without one of them.
const FAULT_TOLERANT_VOTERS_MIN: usize = 3;
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);
const STATE_MACHINE_TIMEOUT: Duration = Duration::from_millis(250);
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
