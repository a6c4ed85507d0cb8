//! The client's calls that grant, renew, list and revoke leases.

use std::borrow::Cow;
use std::time::Duration;

use crate::types::lease_info::LeaseInfo;
use crate::types::message::{Command, Query, Reply, unexpected};
use crate::types::wire::Wire;
use crate::{Error, Kv, Lease, LeaseId};

/// # Leases
impl Kv {
    /// Grants a lease, and renews it in the background until it is dropped.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_kv::{Error, Kv, Lease};
    ///
    /// /// Keep the returned lease. After a drop or a crash, the key expires.
    /// async fn announce(kv: &Kv) -> Result<Lease, Error> {
    ///     let lease = kv.lease(Duration::from_secs(10)).await?;
    ///     kv.put_with_lease("workers/7", "10.0.0.7:8080", lease.id()).await?;
    ///     Ok(lease)
    /// }
    /// ```
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        Lease::start(self.clone(), self.lease_call(Command::Grant(ttl))).await
    }

    /// Renews an existing lease, now and then in the background. It fails with [`Error::LeaseNotFound`] if
    /// the lease has ended.
    pub async fn keep_alive(&self, lease: LeaseId) -> Result<Lease, Error> {
        Lease::start(self.clone(), self.lease_call(Command::Renew(lease))).await
    }

    /// Grants a lease that ends after `ttl`, from 100 ms to 365 days, unless it is [renewed](Self::renew).
    pub async fn grant(&self, ttl: Duration) -> Result<LeaseId, Error> {
        Ok(self.lease_call(Command::Grant(ttl)).await?.0)
    }

    /// Starts a lease's time to live again, ahead of this client's other calls. It fails with
    /// [`Error::LeaseNotFound`] if the lease has ended.
    pub async fn renew(&self, lease: LeaseId) -> Result<(), Error> {
        self.lease_call(Command::Renew(lease)).await.map(drop)
    }

    /// The time until a lease ends. It fails with [`Error::LeaseNotFound`] if the lease has ended.
    pub async fn time_to_live(&self, lease: LeaseId) -> Result<Duration, Error> {
        Ok(self.lease_call(Command::Inspect(lease)).await?.1)
    }

    /// Ends a lease, and deletes its keys in one revision. It fails with [`Error::LeaseNotFound`] if it has
    /// ended.
    pub async fn revoke(&self, lease: LeaseId) -> Result<(), Error> {
        self.propose(Command::Revoke(lease)).await.map(drop)
    }

    /// Lists all leases by ID, each with its first keys. A long list is read in pages, so it is not of one
    /// moment.
    pub async fn leases(&self) -> Result<Vec<LeaseInfo>, Error> {
        let mut all = Vec::new();
        let mut rest = Some(LeaseId::from(0));
        while let Some(first) = rest {
            match self.query(self.consistency, Query::Leases(first)).await? {
                Reply::Leases { leases, next } => {
                    all.extend(leases);
                    rest = next;
                }
                other => return Err(unexpected(&other)),
            }
        }
        Ok(all)
    }

    async fn renew_in_batch<'a>(&'a self, lease: LeaseId) -> Result<Reply, Error> {
        let alone = |kv: Cow<'a, Self>| async move { kv.propose(Command::Renew(lease)).await };
        self.coalesce(&self.batchers.renewals, None, |out| lease.write(out), alone).await
    }

    async fn lease_call(&self, command: Command) -> Result<(LeaseId, Duration), Error> {
        let reply = match command {
            Command::Renew(lease) if self.is_hedging_renewals => self.renew_in_batch(lease).await,
            command => Box::pin(self.propose(command)).await,
        };
        match reply? {
            Reply::Lease { id, remaining } => Ok((id, remaining)),
            other => Err(unexpected(&other)),
        }
    }
}
