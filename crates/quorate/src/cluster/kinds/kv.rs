//! The key-value store, which is one Raft [group](super::group) with its data in a file.

use std::sync::Arc;

use quorate_kv::{Member, Store};
use quorate_operator::layout::KV_FILE;
use quorate_operator::report::ReplicaReport;
use quorate_raft::client::{Consistency, ServerConfig};

use super::group::{AdmittedGroup, GroupServer};
use crate::cluster::error::BoxError;
use crate::cluster::kind::Kind;
use crate::cluster::node::blocking;
use crate::cluster::{Cluster, Error};

/// # A key-value store
impl Cluster {
    /// Starts a key-value store with its data on disk. Its first calls wait for the other nodes, within their
    /// timeout.
    ///
    /// ```
    /// use quorate::Cluster;
    ///
    /// async fn set_mode(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
    ///     let kv = cluster.kv("kv").await?; // Once in each process. Keep the handle.
    ///     kv.put("config/mode", "fast").await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a name that is invalid or in use. [`Error::Start`] if its files cannot be used.
    #[cfg_attr(docsrs, doc(cfg(feature = "kv-redb")))]
    pub async fn kv(&self, name: &str) -> Result<Member, Error> {
        let admitted = self.admit_group(name, Kind::KV).await?;
        let log = admitted.log();
        let AdmittedGroup { slot, resources, config } = admitted;
        let path = resources.directory.path.join(format!("{name}{KV_FILE}"));
        let cache_bytes = self.config.cache_bytes;
        let store = blocking(move || Store::open_healing(path, cache_bytes)).await?;
        let mut store = store.map_err(|error| slot.failed(error))?;
        if let Some(bytes) = self.config.history_bytes {
            store = store.with_history_bytes_max(bytes);
        }
        if let Some(age) = self.config.history_age {
            store = store.with_history_age(age);
        }
        let server = ServerConfig::default().with_admin();
        let member = Member::start_with(config, log, Arc::clone(&resources.transport), store, server).await;
        let member = match member {
            Ok(member) => member,
            Err(error) => return Err(self.fail_group(slot, error).await),
        };
        self.add_group(slot, member.node(), member.clone(), None).await?;
        self.handles.add_store(&member);
        Ok(member)
    }
}

impl GroupServer for Member {
    async fn drain_clients(&self) {
        self.drain().await;
    }

    async fn complete_report(&self, report: &mut ReplicaReport) {
        report.bytes = None;
        if let Ok(usage) = self.with_consistency(Consistency::Local).usage().await {
            report.bytes = Some(usage.bytes);
            report.bytes_max = Some(usage.limits.bytes_max);
        }
    }

    async fn shrink_files(&self) -> Result<(), BoxError> {
        Ok(self.reclaim_space().await?)
    }
}
