//! Locks and elections for a process outside the group.

use std::sync::Arc;
use std::time::Duration;

use quorate_transport::Transport;

use super::claim::{self, Wait};
use super::table::Held;
use super::{Access, Holder, Lease, LockError, LockTable, Observer};
use crate::client::{Client, ClientConfig, ClientError, Servers};

/// Locks and elections on a remote group of [`Coordinator`](super::Coordinator)s. Clones share the
/// connection.
///
/// Each member serves them with `coordinator.node().serve()`. The methods are those of a `Coordinator`, with
/// the same guarantees and cancel safety. They fail with [`LockError::Client`] where a member's would fail
/// for lack of a quorum.
#[derive(Clone, Debug)]
pub struct LockClient(Client<LockTable>);

impl LockClient {
    /// Creates a client of the coordinators that run as `group` behind `seed`. It connects on first use.
    ///
    /// # Errors
    ///
    /// As for [`Client::connect`].
    pub fn connect(
        transport: Arc<dyn Transport>,
        seed: impl AsRef<str>,
        group: u64,
    ) -> Result<Self, ClientError> {
        Client::with_config(Servers::from_seed(transport, seed)?, ClientConfig::default().with_group(group))
            .map(Self)
    }

    /// Waits for the lock.
    ///
    /// # Errors
    ///
    /// As for [`Coordinator::lock`](super::Coordinator::lock).
    pub async fn lock(&self, name: &str, ttl: Duration) -> Result<Lease, LockError> {
        self.campaign(name, "", ttl).await
    }

    /// Takes the lock if it is free, and returns `None` otherwise.
    ///
    /// # Errors
    ///
    /// As for [`Coordinator::try_lock`](super::Coordinator::try_lock).
    pub async fn try_lock(&self, name: &str, ttl: Duration) -> Result<Option<Lease>, LockError> {
        claim::acquire(self.access(), name, "", ttl, Wait::No).await
    }

    /// Waits to become the leader of an election, and publishes `value`.
    ///
    /// # Errors
    ///
    /// As for [`Coordinator::campaign`](super::Coordinator::campaign).
    pub async fn campaign(&self, name: &str, value: &str, ttl: Duration) -> Result<Lease, LockError> {
        claim::campaign(self.access(), name, value, ttl).await
    }

    /// Returns the current leader or lock holder, with a linearizable read.
    ///
    /// # Errors
    ///
    /// [`LockError::Client`] without a quorum.
    pub async fn holder(&self, name: &str) -> Result<Option<Holder>, LockError> {
        Ok(self.0.query(name.to_owned()).await?.map(Held::holder))
    }

    /// Follows the leader of an election, or the holder of a lock.
    pub fn observe(&self, name: &str) -> Observer {
        Observer::new(self.access(), name)
    }

    fn access(&self) -> Access {
        Access::Remote(self.0.clone())
    }
}

/// Uses a client with other settings.
impl From<Client<LockTable>> for LockClient {
    fn from(client: Client<LockTable>) -> Self {
        Self(client)
    }
}
