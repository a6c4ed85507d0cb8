//! Opens a node's storage and its hint log.

use quorate_core::ClusterId;
use quorate_storage::error::{InvalidConfig, StartError};
use quorate_storage::internal::driver::cluster_name::ClusterName;
use quorate_storage::internal::shared::SharedStorage;
use quorate_storage::internal::{driver, restored};
use quorate_storage::{KeyspaceId, Recovered, Storage, Tenant};
use quorate_transport::NodeIdentity;

use super::Builder;
use crate::hints::stored::{self, HintsInStorage};
use crate::hints::{self, HintLog, Shelf};
use crate::node::recovery::stored_keyspaces;
use crate::store::disk::Disk;
use crate::types::config::{Config, Start};

/// The stored metadata, from which the node is built, and the storage that its driver gets.
pub(super) struct Recovery {
    pub(super) metadata: Recovered,
    pub(super) storage: OpenStorage,
}

pub(super) struct OpenStorage {
    pub(super) disk: Disk,
    pub(super) cluster: ClusterName,
    pub(super) source: quorate_storage::internal::Source,
    pub(super) hint_keyspace: KeyspaceId,
}

/// The inputs of the reads, which may run on another thread.
struct Reader {
    storage: SharedStorage,
    hints: Option<Box<dyn HintLog>>,
    config: Config,
    local: NodeIdentity,
    adopted: Option<ClusterId>,
}

impl Builder {
    /// Reads the metadata, and refuses storage or hints of another cluster or replication style.
    pub(super) async fn recover_storage(&mut self) -> Result<Recovery, StartError> {
        let local = *self.transport.local();
        let blocks = self.storage.blocks() || self.hints.as_ref().is_some_and(|log| log.blocks());
        let reader = Reader {
            storage: self.storage.clone(),
            hints: self.hints.take(),
            config: self.config.clone(),
            local,
            adopted: self.transport.adopted_cluster(),
        };
        let mut recovery = driver::recover(blocks, move || Ok(reader.read())).await??;
        restored::start_in(&mut recovery.metadata.states, local.cluster);
        for keyspace in &self.retired {
            recovery.metadata.retire_keyspace(*keyspace);
        }
        Ok(recovery)
    }
}

impl Reader {
    fn read(mut self) -> Result<Recovery, StartError> {
        let metadata = self.storage.recover()?;
        Tenant::Quorums.check(&metadata.states)?;
        let cluster = ClusterName::check(&metadata.states, self.local.cluster, self.adopted)?;
        self.claim_hint_log(&metadata, &cluster)?;
        let with_records = stored_keyspaces(&metadata).into_keys().collect();
        let hint_keyspace = stored::keyspace::choose(&mut self.storage, &self.config, &with_records)?;
        let stored_hints = HintsInStorage::new(self.storage.clone(), hint_keyspace);
        let (log, weak_log) = hints::shared::open(self.hints, stored_hints);
        let storage = OpenStorage {
            source: quorate_storage::internal::Source {
                local: self.local,
                storage: self.storage.downgrade(),
                hints: weak_log.map(|log| std::sync::Arc::new(log) as _),
            },
            disk: Disk::new(Box::new(self.storage), Shelf::new(log, self.config.hints)?),
            cluster,
            hint_keyspace,
        };
        Ok(Recovery { metadata, storage })
    }

    /// Marks the application's hint log as this cluster's, unless it has hints that must not be replayed
    /// here.
    fn claim_hint_log(&mut self, metadata: &Recovered, cluster: &ClusterName) -> Result<(), StartError> {
        let Some(log) = &mut self.hints else { return Ok(()) };
        let is_restored = matches!(restored::source(&metadata.states), Ok(Some(_)));
        let is_new_cluster = is_restored && self.config.start == Start::Found;
        let is_own = |id: ClusterId| id == cluster.id || (cluster.is_adopted && !id.is_named());
        if log.cluster()?.is_some_and(|id| !is_own(id) || is_new_cluster) {
            return Err(InvalidConfig::conflict("hints", FOREIGN_HINTS).into());
        }
        if !cluster.is_tentative() {
            log.set_cluster(cluster.id)?;
        }
        Ok(())
    }
}

const FOREIGN_HINTS: &str =
    "the log holds hints of another cluster, or of the one that was backed up; give this node an empty log";
