//! Records the number of replicas that the nodes' `size` asks for. The planner then adds or removes them.

use quorate_partition::BoxError;

use crate::server::Shared;
use crate::state::metadata::{Command, RECOVERY_VERSION, RESIZE_VERSION};

pub(super) async fn follow_size(server: &Shared) -> Result<(), BoxError> {
    if server.config.managed.is_none() || server.config.raft.format_revision == 0 {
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

    async fn commit_metadata_version(&self, version: u32) -> Result<(), BoxError> {
        if self.metadata.status().application_version < version {
            self.metadata.commit_version(version).await?;
        }
        Ok(())
    }
}
