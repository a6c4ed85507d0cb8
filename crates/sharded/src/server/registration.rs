//! Records this process in the metadata.

use std::convert::Infallible;
use std::sync::atomic::Ordering;

use quorate_partition::BoxError;
use quorate_raft::ProposeError;
use tokio::time::sleep;

use super::Shared;
use crate::state::machine::Entry;
use crate::state::metadata::{Command, Metadata, RECOVERY_VERSION, Rejection, recovery};
use crate::types::blocking::lock;

impl Shared {
    pub(crate) fn is_registered(&self, metadata: &Metadata) -> bool {
        metadata.nodes.get(&self.id).is_some_and(|member| member.boot == self.boot())
    }

    /// Records this process in the metadata, and again if a delayed command overwrites it. It leaves the
    /// metadata group once it is drained.
    pub(super) async fn stay_registered(&self) -> Result<Infallible, BoxError> {
        let mut view = self.view.subscribe();
        loop {
            view.wait_for(|metadata| !self.is_registered(metadata) || metadata.is_drained(self.id)).await?;
            if self.is_registered(&self.view()) {
                if self.metadata.leave().await.is_ok() {
                    return std::future::pending().await;
                }
            } else {
                match self.register().await {
                    Ok(Ok(())) => {}
                    // The number has changed since this node read it.
                    Ok(Err(Rejection::OtherReplicas { .. })) if self.config.followed_size().is_some() => {}
                    Ok(Err(rejection)) => {
                        // The autopilot removes it later if this fails.
                        if self.view().replicas_on(self.id) == 0 && matches!(rejection, Rejection::Removed(_))
                        {
                            let _ = self.metadata.leave().await;
                        }
                        return Err(rejection.into());
                    }
                    Err(error) => tracing::debug!(%error, "cannot register with the cluster yet"),
                }
            }
            sleep(self.config.interval / 4).await;
        }
    }

    /// Corrects the record when this process changes, or an older snapshot has lacked some of it.
    pub(super) async fn keep_record_current(&self) -> Result<Infallible, BoxError> {
        loop {
            if let Err(error) = self.update_record().await {
                tracing::debug!(%error, "cannot update this node's record yet");
            }
            sleep(self.config.interval).await;
        }
    }

    pub(super) async fn update_record(&self) -> Result<(), BoxError> {
        let view = self.view();
        if !self.is_registered(&view) {
            return Ok(());
        }
        let member = &view.nodes[&self.id];
        let is_new = member.is_new && lock(&self.obstacle).is_some();
        let is_current = member.is_new == is_new
            && member.size == self.config.followed_size()
            && member.is_leaving == self.is_leaving();
        if !is_current {
            self.join(&view, is_new).await??;
        }
        Ok(())
    }

    async fn register(&self) -> Result<Result<(), Rejection>, BoxError> {
        self.metadata.wait(|status| status.leader.is_some()).await?;
        self.record_recovery().await?;
        let metadata = self.metadata.read(|metadata| Metadata::clone(metadata)).await?;
        self.check_known(&metadata)?;
        let is_new = metadata.nodes.get(&self.id).is_some_and(|member| member.is_new)
            || (self.may_be_new.load(Ordering::Relaxed)
                && metadata.catalog.is_some()
                && metadata.replicas_on(self.id) == 0);
        self.join(&metadata, is_new).await
    }

    async fn join(&self, metadata: &Metadata, is_new: bool) -> Result<Result<(), Rejection>, BoxError> {
        // A transport that listens on all interfaces learns its address from the seed.
        let recorded = self.metadata.local_members().await?.get(self.id).map(|member| member.address.clone());
        let address =
            self.peers.transport.advertised_address().or(recorded).ok_or("this node has no address")?;
        let zone = self.config.raft.seed.as_ref().and_then(|seed| seed.zone.clone()).unwrap_or_default();
        let size = self.config.followed_size();
        let takes_any_number = size.is_some() && metadata.is_formed_beside(self.id);
        self.propose(Command::Join {
            node: self.id,
            address,
            zone,
            boot: self.boot(),
            replicas: if takes_any_number { metadata.replicas } else { self.config.replicas },
            version: self.shard_type.version,
            is_new,
            size,
            is_leaving: self.is_leaving(),
        })
        .await
    }

    /// Records a forced recovery of the metadata group, before this node can be healthy or coordinate.
    pub(super) async fn record_recovery(&self) -> Result<(), BoxError> {
        let Some(id) = self.metadata.recovery_id().await else { return Ok(()) };
        let command = || Entry::new(Command::Recovery(recovery::Command::Metadata(id)));
        match self.metadata.propose(command()).await {
            Err(error @ ProposeError::VersionRequired { .. }) => {
                self.metadata.commit_version(RECOVERY_VERSION).await?;
                Err(error.into())
            }
            result => Ok(result??),
        }
    }
}
