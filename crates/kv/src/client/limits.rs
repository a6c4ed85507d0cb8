//! The calls of a [`Kv`] that report and limit the store's size.

use quorate_raft::client::Admin;

use crate::types::message::{Command, Query, Reply, unexpected};
use crate::{Error, Kv, Limits, Usage};

/// # Limits and administration
impl Kv {
    /// The store's revision, size and limits.
    pub async fn usage(&self) -> Result<Usage, Error> {
        match self.query(self.consistency, Query::Usage).await? {
            Reply::Usage(usage) => Ok(usage),
            other => Err(unexpected(&other)),
        }
    }

    /// Sets the limits of the whole cluster. It deletes no key. The history shrinks with later writes, or at
    /// [`Member::reclaim_space`](crate::Member::reclaim_space).
    ///
    /// To change one limit, use [`set_bytes_max`](Self::set_bytes_max) or
    /// [`set_history_bytes_max`](Self::set_history_bytes_max), which keep a concurrent change of another.
    #[doc(alias("quota", "compact"))]
    pub async fn set_limits(&self, limits: Limits) -> Result<(), Error> {
        self.propose(Command::SetLimits(limits)).await.map(drop)
    }

    /// Sets [`Limits::bytes_max`] alone, so a concurrent change of another limit is kept. Returns the limits
    /// in force.
    ///
    /// # Errors
    ///
    /// [`ClientError::VersionRequired`](quorate_raft::client::ClientError::VersionRequired) in an upgraded
    /// cluster that has not committed the store's version 1. [`set_limits`](Self::set_limits) works there.
    pub async fn set_bytes_max(&self, bytes: u64) -> Result<Limits, Error> {
        self.change_limits(Some(bytes), None).await
    }

    /// Like [`set_bytes_max`](Self::set_bytes_max), for [`Limits::history_bytes_max`].
    pub async fn set_history_bytes_max(&self, bytes: u64) -> Result<Limits, Error> {
        self.change_limits(None, Some(bytes)).await
    }

    /// The cluster's administration. Remote servers must allow it.
    pub fn admin(&self) -> Admin {
        self.client.admin()
    }

    async fn change_limits(
        &self,
        bytes_max: Option<u64>,
        history_bytes_max: Option<u64>,
    ) -> Result<Limits, Error> {
        match self.propose(Command::ChangeLimits { bytes_max, history_bytes_max }).await? {
            Reply::Usage(usage) => Ok(usage.limits),
            other => Err(unexpected(&other)),
        }
    }
}
