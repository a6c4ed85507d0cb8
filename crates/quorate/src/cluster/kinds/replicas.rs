//! Raises the number of replicas of the kinds that spread their keys over the nodes.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::cluster::error::BoxError;
use crate::cluster::{Cluster, Error};

/// # The number of replicas
impl Cluster {
    /// Gives each key of the sharded service and of the leaderless store
    /// [`size`](crate::cluster::Config::size) replicas, and returns once those have their data. Call it on
    /// any one node, or use `quorate-admin raise-replicas`.
    ///
    /// A new service starts with `size` replicas. An existing one rises by itself only to three, because each
    /// further replica copies all its data. So call this after you have raised `size` above three, or after
    /// the rolling upgrade of such a cluster from the previous release. All nodes must be up, and have the same `size`.
    ///
    /// It lowers no number, and leaves one that your program has set as it is. The services keep serving.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate::cluster::{Cluster, Error};
    ///
    /// async fn finish_growth(cluster: &Cluster) -> Result<(), Error> {
    ///     cluster.raise_replicas(Duration::from_secs(3600)).await
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// A service that has begun to copy its keys goes on. The call can be repeated.
    ///
    /// # Errors
    ///
    /// [`Error::NotRaised`] after `limit`, with what a service waits for.
    #[doc(alias("replication factor", "set_replicas"))]
    pub async fn raise_replicas(&self, limit: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + limit.min(LIMIT_MAX);
        for (name, service) in self.registry.each_service()? {
            let service = match service {
                Ok(service) => service,
                Err(reason) => return Err(Error::NotRaised { service: name, source: reason.into() }),
            };
            let mut source = BoxError::from("the new replicas are still copying their data");
            let attempts = async {
                while let Err(error) = service.raise_replicas().await {
                    source = error;
                    sleep(RETRY_PAUSE).await;
                }
            };
            if timeout_at(deadline, attempts).await.is_err() {
                return Err(Error::NotRaised { service: name, source });
            }
        }
        Ok(())
    }
}

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// It keeps `Duration::MAX` from overflowing the deadline.
const LIMIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
