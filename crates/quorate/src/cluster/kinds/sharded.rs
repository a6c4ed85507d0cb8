//! The sharded service, which is a Raft group for its metadata and one for each range.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_driver::handle::{Stop, Unhealthy, UnsafeToStop};
use quorate_operator::protocol::Request;
use quorate_operator::report::{ErrorKind, NodeReport, ReplicaReport};
use quorate_sharded::internal::{Managed, ManagedServer};
use quorate_sharded::{Server, Shard};
use quorate_transport::Transport;
use tokio::task::JoinSet;
use tracing::{Instrument, Span};

use super::raft::require_exact;
use crate::cluster::admission::Admitted;
use crate::cluster::error::BoxError;
use crate::cluster::kind::{Kind, Layout};
use crate::cluster::node::blocking;
use crate::cluster::restore::StagedBackup;
use crate::cluster::service::{History, Service};
use crate::cluster::{Cluster, Disagreement, Error, Handle, Replicated, peers};

/// # A sharded service
impl Cluster {
    /// Starts the node's sharded service, whose schema must be exact. Each range of a new service has `size`
    /// replicas. That number rises with `size` to three, and further with
    /// [`raise_replicas`](Self::raise_replicas). It falls when nodes leave a cluster with a lower `size`.
    ///
    /// # Errors
    ///
    /// As for [`raft`](Self::raft). A node has at most one sharded service.
    #[cfg_attr(docsrs, doc(cfg(feature = "sharded")))]
    pub async fn sharded<S: quorate_sharded::Shard>(
        &self,
        name: &str,
    ) -> Result<quorate_sharded::Client<S>, Error> {
        self.sharded_with(name, |_| {}).await
    }

    /// Like [`sharded`](Self::sharded), after `change` has changed its settings, such as `colocation`.
    ///
    /// If `change` sets `replicas`, to any value, the ranges keep that number whatever `size` is. The field
    /// is `usize::MAX` until then.
    ///
    /// # Errors
    ///
    /// As for [`sharded`](Self::sharded).
    #[cfg_attr(docsrs, doc(cfg(feature = "sharded")))]
    pub async fn sharded_with<S: quorate_sharded::Shard>(
        &self,
        name: &str,
        change: impl FnOnce(&mut quorate_sharded::Config),
    ) -> Result<quorate_sharded::Client<S>, Error> {
        require_exact(S::SCHEMA)?;
        let mut config = quorate_sharded::Config::new(self.node_id(), quorate_raft::Seed::default());
        config.raft = self.config.raft(self.node_id(), 0).of_service(name);
        if let Some(seed) = &mut config.raft.seed {
            // The service has an autopilot of its own, unless `tune` has changed this one.
            let untuned =
                crate::cluster::Config { tune: |_| {}, ..crate::cluster::Config::clone(&self.config) };
            let untuned_seed = untuned.raft(self.node_id(), 0).seed;
            if seed.autopilot == untuned_seed.and_then(|seed| seed.autopilot) {
                seed.autopilot = None;
            }
        }
        config.call_timeout = config.call_timeout.max(config.raft.election_timeout_max.saturating_mul(5));
        config.down_after = config.down_after.max(config.call_timeout);
        config.replicas = REPLICAS_UNSET;
        config.remote_admin = true;
        change(&mut config);
        if config.replicas == REPLICAS_UNSET {
            config.replicas = self.config.size;
            config.managed = Some(Managed::FollowsSize);
        } else {
            config.managed = Some(Managed::FixedReplicas);
        }
        let resources = self.resources().await?;
        let layout = Layout { kind: Kind::SHARDED, group: Some(config.first_group) };
        let stored =
            resources.directory.groups_with_data().into_iter().filter(|group| layout.owns(*group)).count();
        let Admitted { slot, may_bootstrap, ban, backup } =
            self.admit(&resources, name, layout, stored > 0).await?;
        config.raft = config.raft.ban_bootstrap(ban);
        if let Some(seed) = &mut config.raft.seed {
            seed.may_bootstrap &= may_bootstrap;
        }
        config.has_backup = backup.is_some();
        if !self.config.wall_clock.ahead().is_zero() {
            config.raft.start_time = Some(self.config.wall_clock.now());
        }
        let span = config.raft.log_span();
        let server = quorate_sharded::Server::<S>::start(
            config,
            resources.directory.log.group(0),
            Arc::clone(&resources.transport),
        )
        .await;
        let server = match server {
            Ok(server) => server,
            Err(error) => return Err(self.fail_service(&slot, ErrorKind::Other, error.into()).await),
        };
        self.report_command_type::<quorate_raft::state_machine::Typed<S::Command>>(name);
        let client = server.client();
        let managed = server.managed();
        let restore = JoinSet::from_iter(
            backup.map(|backup| restore(managed.clone(), backup).instrument(span.clone())),
        );
        let size = self.config.size;
        slot.fill(Arc::new(Sharded {
            server,
            managed,
            transport: Arc::clone(&resources.transport),
            size,
            had_ranges: stored > 1,
            span,
            _restore: restore,
        }))
        .await?;
        Ok(client)
    }
}

struct Sharded<S: Shard> {
    server: Server<S>,
    managed: ManagedServer,
    transport: Arc<dyn Transport>,
    size: usize,
    /// Whether the log had a range's replica at the start.
    had_ranges: bool,
    /// Names the service in log lines.
    span: Span,
    _restore: JoinSet<()>,
}

#[async_trait]
impl<S: Shard> Service for Sharded<S> {
    fn has_data(&self) -> bool {
        self.had_ranges || self.managed.has_formed()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.server.health()
    }

    async fn members(&self) -> Result<Vec<NodeId>, BoxError> {
        self.managed.members().await
    }

    async fn report(&self) -> Result<ReplicaReport, BoxError> {
        self.managed.report().await
    }

    fn disagreements(&self) -> Vec<Disagreement> {
        let disagreement = |(node, theirs): (NodeId, usize)| Disagreement {
            setting: "size",
            node,
            theirs: theirs.to_string(),
            ours: self.size.to_string(),
        };
        self.managed.other_sizes().into_iter().map(disagreement).collect()
    }

    async fn can_outlast_stop(&self) -> bool {
        self.managed.can_outlast_stop().await
    }

    async fn hand_over(&self) {
        if let Err(error) = self.managed.hand_over().instrument(self.span.clone()).await {
            self.span.in_scope(
                || tracing::warn!(%error, "cannot give this node's part of the sharded service away yet"),
            );
        }
    }

    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.server.reserve_stop(time).await
    }

    async fn drain(&self) {
        self.managed.drain_calls().await;
    }

    async fn shutdown(&self) -> Stop {
        Handle::shutdown(&self.server).await
    }

    async fn remove_member(&self, node: NodeId) -> Result<(), BoxError> {
        let others = self.managed.members().await?.into_iter().filter(|member| *member != node).collect();
        let reports = peers::ask::<NodeReport>(&*self.transport, others, &Request::Report).await;
        // The previous release lists each node that was not drained as a member, for ever.
        if reports.iter().any(|report| report.release == PREVIOUS_RELEASE) {
            self.managed.drain_member(node).await
        } else {
            self.managed.remove_member(node).await
        }
    }

    async fn raise_replicas(&self) -> Result<(), BoxError> {
        self.server.client().raise_replicas().await?;
        Ok(())
    }

    async fn back_up(&self, file: &Path, _: History) -> Result<(), BoxError> {
        Ok(self.server.client().backup_to(file).await?)
    }

    async fn verify(&self) -> Result<(), BoxError> {
        // All its files are the node's log.
        self.managed.check_replicas()
    }
}

/// Runs beside the server, because a restore needs the other nodes. The next start resumes one that has not
/// finished.
async fn restore(server: ManagedServer, backup: StagedBackup) {
    let path = backup.path().to_owned();
    let steps = async {
        server.restore(path.clone()).await?;
        blocking(move || backup.finish()).await??;
        Ok::<_, BoxError>(())
    };
    match steps.await {
        Ok(()) => tracing::info!(path = %path.display(), "restored the sharded service"),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "the restore of this backup has not finished")
        }
    }
}

/// No server accepts this number, so it differs from each number that a user can set.
const REPLICAS_UNSET: usize = usize::MAX;
const PREVIOUS_RELEASE: &str = "0.1.5";
