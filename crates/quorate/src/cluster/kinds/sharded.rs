//! The sharded service, which is a Raft group for its metadata and one for each range.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_driver::handle::{Stop, Unhealthy, UnsafeToStop};
use quorate_sharded::{Server, Shard};

use super::raft::require_strict;
use crate::cluster::admission::Admitted;
use crate::cluster::error::BoxError;
use crate::cluster::kind::{Kind, Layout};
use crate::cluster::service::{History, Service};
use crate::cluster::{Cluster, Error, Handle, Replicated};

impl Cluster {
    /// Starts the node's sharded service, whose schema must be exact or strict. Each range has three replicas, or `size` if that is less.
    /// That number cannot change.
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

    /// Like [`sharded`](Self::sharded), after `change` has changed its settings, such as `colocation` or `replicas`.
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
        require_strict(S::SCHEMA)?;
        let mut config = quorate_sharded::Config::new(self.node_id(), quorate_raft::Seed::default());
        config.raft = self.config.raft(self.node_id(), 0);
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
        config.replicas = self.config.size.min(3);
        config.remote_admin = true;
        config.await_restore = self.config.await_restore;
        change(&mut config);
        let resources = self.resources().await?;
        let layout = Layout { kind: Kind::SHARDED, group: Some(config.first_group) };
        let stored =
            resources.directory.groups_with_data().into_iter().filter(|group| layout.owns(*group)).count();
        let Admitted { slot, may_bootstrap, .. } = self.admit(&resources, name, layout, stored > 0).await?;
        if let Some(seed) = &mut config.raft.seed {
            // A sharded service is restored while it runs, so it must form first.
            seed.may_bootstrap = (seed.may_bootstrap && may_bootstrap) || config.await_restore;
        }
        let server = quorate_sharded::Server::<S>::start(
            config,
            resources.directory.log.group(0),
            Arc::clone(&resources.transport),
        )
        .await;
        let server = server.map_err(|error| slot.failed(error))?;
        let client = server.client();
        slot.fill(Arc::new(Sharded { server, had_ranges: stored > 1 })).await?;
        Ok(client)
    }
}

struct Sharded<S: Shard> {
    server: Server<S>,
    had_ranges: bool,
}

#[async_trait]
impl<S: Shard> Service for Sharded<S> {
    fn has_data(&self) -> bool {
        self.had_ranges || !Handle::status(&self.server).ranges.is_empty()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.server.health()
    }

    async fn members(&self) -> Result<Vec<NodeId>, BoxError> {
        Err(UNSUPPORTED.into())
    }

    async fn can_outlast_stop(&self) -> bool {
        false
    }

    async fn hand_over(&self) {}

    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.server.reserve_stop(time).await
    }

    async fn drain(&self) {}

    async fn shutdown(&self) -> Stop {
        Handle::shutdown(&self.server).await
    }

    async fn remove_member(&self, _: NodeId) -> Result<(), BoxError> {
        Err(UNSUPPORTED.into())
    }

    async fn back_up(&self, file: &Path, _: History) -> Result<(), BoxError> {
        Ok(self.server.client().backup_to(file).await?)
    }

    async fn verify(&self) -> Result<(), BoxError> {
        // All its data is in the node's log.
        Ok(())
    }
}

const UNSUPPORTED: &str = "this kind of service does not support the call";
