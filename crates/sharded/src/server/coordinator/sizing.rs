//! Records the number of replicas that the nodes' `size` asks for. The planner then adds or removes them.

use quorate_partition::BoxError;

use crate::protocol::Acted;
use crate::server::Shared;
use crate::state::metadata::{Command, Metadata, RECOVERY_VERSION, RESIZE_VERSION};

pub(super) async fn follow_size(server: &Shared) -> Result<(), BoxError> {
    if server.config.managed.is_none() {
        return Ok(());
    }
    // A commit needs all members, so it cannot wait until a node has stopped for its removal.
    if server.view().is_resizing() {
        server.commit_metadata_version(RESIZE_VERSION).await?;
    } else if !server.config.raft.manual_version_commit {
        server.commit_metadata_version(RECOVERY_VERSION).await?;
    }
    server.resize(None).await
}

impl Shared {
    /// Records the number of replicas that is due once `removed` is gone.
    pub(in crate::server) async fn resize(&self, removed: Option<u64>) -> Result<(), BoxError> {
        let view = self.view();
        let from = view.replicas;
        let to = view.due_replicas(removed);
        if to != from {
            self.propose(Command::Resize { from, to }).await??;
            tracing::info!(from, to, "changed the number of replicas");
        }
        Ok(())
    }

    /// Records `size` as the number of replicas, unless that is higher or the user has set it.
    pub(in crate::server) async fn raise_replicas(&self) -> Result<Acted, BoxError> {
        let metadata = self.metadata.read(|metadata| Metadata::clone(metadata)).await?;
        let from = metadata.replicas;
        let Some(to) = self.config.followed_size().filter(|size| *size > from) else {
            return Ok(Acted::Done);
        };
        if metadata.remaining(None).any(|member| member.size != Some(to)) {
            return Ok(Acted::Refused(format!(
                "not all nodes want {to} replicas; give all nodes the same `size`"
            )));
        }
        let count = metadata.answering(None);
        if count < to {
            return Ok(Acted::Refused(format!(
                "{to} replicas need {to} nodes, and {count} answer; start more nodes"
            )));
        }
        self.commit_metadata_version(RESIZE_VERSION).await?;
        self.propose(Command::Resize { from, to }).await??;
        tracing::info!(from, to, "raised the number of replicas");
        Ok(Acted::Done)
    }

    async fn commit_metadata_version(&self, version: u32) -> Result<(), BoxError> {
        if self.metadata.status().application_version < version {
            self.metadata.commit_version(version).await?;
        }
        Ok(())
    }
}
