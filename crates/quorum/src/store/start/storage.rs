//! Reads a node's metadata, and opens its storage for the driver.

use std::collections::BTreeSet;

use quorate_storage::error::StartError;
use quorate_storage::internal::driver::cluster_name::ClusterName;
use quorate_storage::internal::{driver, restored};
use quorate_storage::{KeyspaceId, Recovered, Storage, Tenant};

use super::Builder;
use crate::hints::{self, HintQueue};
use crate::node::recovery::stored_keyspaces;
use crate::store::disk::Disk;

/// What a start reads before it changes the storage.
pub(super) struct Recovery {
    pub(super) metadata: Recovered,
    pub(super) cluster: ClusterName,
    /// The application's keyspaces of which the storage holds records, including the retired ones.
    pub(super) used_keyspaces: BTreeSet<KeyspaceId>,
}

pub(super) struct OpenStorage {
    pub(super) disk: Disk,
    pub(super) cluster: ClusterName,
    pub(super) hint_keyspace: KeyspaceId,
}

impl Builder {
    /// Reads the metadata, and refuses storage or hints of another cluster or replication style.
    pub(super) async fn recover_storage(&mut self) -> Result<Recovery, StartError> {
        let storage = self.storage.clone();
        let mut metadata = driver::recover(storage.blocks(), move || storage.recover()).await?;
        Tenant::Quorums.check(&metadata.states)?;
        let id = self.transport.local().cluster;
        let cluster = ClusterName::check(&metadata.states, id, self.transport.adopted_cluster())?;
        #[cfg(feature = "wal")]
        self.check_hint_log(&metadata, &cluster).await?;
        let used_keyspaces = stored_keyspaces(&metadata).into_keys().collect();
        restored::start_in(&mut metadata.states, id);
        for keyspace in &self.retired {
            metadata.retire_keyspace(*keyspace);
        }
        Ok(Recovery { metadata, cluster, used_keyspaces })
    }

    /// Refuses a log with hints that must not be replayed here.
    #[cfg(feature = "wal")]
    async fn check_hint_log(
        &mut self,
        metadata: &Recovered,
        cluster: &ClusterName,
    ) -> Result<(), StartError> {
        let Some(log) = self.hint_log.take() else { return Ok(()) };
        let (logged_for, log) = driver::recover(true, move || Ok((log.cluster()?, log))).await?;
        self.hint_log = Some(log);
        let Some(id) = logged_for else { return Ok(()) };
        let is_restored = matches!(restored::source(&metadata.states), Ok(Some(_)));
        let is_new_cluster = is_restored && self.config.start == crate::types::config::Start::Found;
        let is_own = id == cluster.id || (cluster.is_adopted && !id.is_named());
        if is_own && !is_new_cluster {
            return Ok(());
        }
        let reason = "the log holds hints of another cluster, or of the one that was backed up; start without that log";
        Err(quorate_core::InvalidConfig::conflict("hints", reason).into())
    }

    /// Opens the hint queue, after the import of a hint log. This is the start's first change to the storage.
    pub(super) async fn open_storage(
        &mut self,
        cluster: ClusterName,
        used_keyspaces: BTreeSet<KeyspaceId>,
    ) -> Result<OpenStorage, StartError> {
        let mut storage = self.storage.clone();
        let config = self.config.clone();
        let blocks = storage.blocks();
        #[cfg(feature = "wal")]
        let (blocks, log) = (blocks || self.hint_log.is_some(), self.hint_log.take());
        let open = move || {
            let hint_keyspace = hints::keyspace::choose(&mut storage, &config, &used_keyspaces)?;
            #[cfg(feature = "wal")]
            if let Some(log) = log {
                log.import(&mut storage, hint_keyspace)?;
            }
            let queue = HintQueue::open(&mut storage, hint_keyspace, config.hints)?;
            Ok(OpenStorage { disk: Disk::new(Box::new(storage), queue), cluster, hint_keyspace })
        };
        driver::recover(blocks, move || Ok(open())).await?
    }
}
