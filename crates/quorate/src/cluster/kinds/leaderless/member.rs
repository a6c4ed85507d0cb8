//! The life cycle of a running leaderless store.

use std::path::Path;
use std::sync::Weak;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_driver::handle::{Stop, Unhealthy, UnsafeToStop};
use quorate_driver::init;
use quorate_operator::report::ReplicaReport;
use quorate_quorum::procedure::ProcedureError;
use quorate_quorum::view::Member;
use quorate_quorum::{Store, View, admin};
use quorate_transport::Transport;
use tokio::time::timeout;

use super::companions::Companions;
use crate::cluster::error::BoxError;
use crate::cluster::registry::STARTING;
use crate::cluster::service::{History, Service};
use crate::cluster::stopping::is_running;
use crate::cluster::{Handle, Replicated};

pub(super) struct Leaderless {
    pub(super) service: String,
    pub(super) store: Store,
    pub(super) node: NodeId,
    pub(super) size: usize,
    pub(super) transport: Weak<dyn Transport>,
    /// What the search for the store waits for.
    pub(super) searches: Option<init::Services>,
    pub(super) companions: Companions,
}

impl Leaderless {
    /// The store, once the node has found or formed it.
    fn found(&self) -> Result<&Store, &'static str> {
        if self.has_formed() { Ok(&self.store) } else { Err(STARTING) }
    }

    /// Whether some keys would lack a quorum without this node, even if all other members are up.
    fn is_needed(&self, view: &View) -> bool {
        view.is_member(self.node)
            && view.members.len().min(view.replicas.into()) < FAULT_TOLERANT_REPLICAS_MIN
    }

    /// Whether `size` members remain without `node`, after the change in progress.
    fn may_leave(&self, view: &View, node: NodeId) -> bool {
        next_members(view).iter().filter(|member| member.node != node).count() >= self.size
    }

    /// Whether a newer process has this node's ID.
    fn is_displaced(&self) -> bool {
        self.transport.upgrade().is_some_and(|transport| transport.duplicate_nodes().contains(&self.node))
    }

    async fn check_removal(&self, node: NodeId) -> Result<(), BoxError> {
        let view = self.store.view();
        if next_members(&view).iter().all(|member| member.node != node) {
            return Ok(());
        }
        let transport = self.transport.upgrade().ok_or("this node has stopped")?;
        if is_running(&*transport, node).await {
            return Err(format!("node {node} is running; stop it first").into());
        }
        if !self.may_leave(&self.store.view(), node) {
            let size = self.size;
            return Err(format!(
                "no spare can take the place of node {node}; start a new node, or lower `size` from {size} first"
            )
            .into());
        }
        Ok(())
    }
}

/// The members after the change in progress.
fn next_members(view: &View) -> &[Member] {
    view.next.as_ref().unwrap_or(&view.members)
}

#[async_trait]
impl Service for Leaderless {
    fn has_data(&self) -> bool {
        self.has_formed() && self.store.view().is_member(self.node)
    }

    fn has_formed(&self) -> bool {
        self.companions.have_started()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        let health = self.store.health();
        if let Some(failure) = self.companions.failure() {
            return Err(Unhealthy::stopped(failure));
        }
        if health.as_ref().is_err_and(Unhealthy::is_stopped) {
            return health;
        }
        if !self.has_formed() {
            let obstacle = self.searches.as_ref().and_then(|searches| searches.obstacle(&self.service));
            return Err(Unhealthy::new(obstacle.unwrap_or_else(|| STARTING.to_owned())));
        }
        match health {
            Err(why) if self.is_displaced() => Err(Unhealthy::new(format!("{why}; {DISPLACED}"))),
            health => health,
        }
    }

    async fn members(&self) -> Result<Vec<NodeId>, BoxError> {
        Ok(self.store.view().nodes())
    }

    async fn report(&self) -> Result<ReplicaReport, BoxError> {
        Ok(super::report::of(self.found()?))
    }

    async fn can_outlast_stop(&self) -> bool {
        let view = self.store.view();
        self.has_formed() && (!self.is_needed(&view) || self.may_leave(&view, self.node))
    }

    /// The node leaves the store, and joins it again at its next start.
    async fn hand_over(&self) {
        let view = self.store.view();
        if !self.is_needed(&view) || !self.may_leave(&view, self.node) {
            return;
        }
        // The members complete a change that they have agreed on, so the caller can check its own deadline
        // meanwhile.
        match timeout(HAND_OVER_TIMEOUT, self.store.remove_node(self.node)).await {
            Ok(Ok(_)) => tracing::info!(
                service = self.service,
                "gave this node's keys to the other members, before a stop"
            ),
            Ok(Err(error)) => {
                tracing::warn!(service = self.service, %error, "cannot give this node's keys to the other members")
            }
            Err(_) => tracing::warn!(
                service = self.service,
                "the other members have not taken this node's keys yet"
            ),
        }
    }

    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.store.reserve_stop(time).await
    }

    async fn drain(&self) {
        self.store.drain().await;
    }

    async fn shutdown(&self) -> Stop {
        let stop = Handle::shutdown(&self.store).await;
        self.companions.failure().map_or(stop, Stop::Failed)
    }

    async fn remove_member(&self, node: NodeId) -> Result<(), BoxError> {
        let store = self.found()?;
        self.check_removal(node).await?;
        match store.remove_node(node).await {
            Ok(_) | Err(ProcedureError::UnknownNode { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn raise_replicas(&self) -> Result<(), BoxError> {
        Ok(admin::raise_replicas(self.found()?, &self.transport).await?)
    }

    async fn back_up(&self, file: &Path, _: History) -> Result<(), BoxError> {
        self.found()?.backup_whole_store(file).await?;
        Ok(())
    }

    async fn verify(&self) -> Result<(), BoxError> {
        self.found()?.verify().await?;
        Ok(())
    }
}

/// The fewest replicas that have a quorum without one of them.
const FAULT_TOLERANT_REPLICAS_MIN: usize = 3;
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
const DISPLACED: &str = "a newer process has this node's ID, so stop the one that was started by mistake";
