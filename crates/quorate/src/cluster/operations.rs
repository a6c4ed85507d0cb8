//! An operator's tasks, each of which covers all services.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{InvalidConfig, NodeId};
use quorate_driver::init::{InitError, Initialized, init};
use tokio::time::{Instant, sleep, timeout_at};

use super::error::BoxError;
use super::manifest::{self, FolderBackup};
use super::node::blocking;
use super::service::{History, Service};
use super::{Cluster, Error, Handle};

/// # An operator's tasks
///
/// Each of these tasks covers all services, except those that await [`init`](Self::init) or are being
/// [removed](super::Config::removing). A task fails with [`Error::Start`] if there is no other service.
/// `quorate-admin` does the same from a shell.
impl Cluster {
    /// Creates the services of a new cluster, or those that an upgrade has added. Call it on any one node.
    ///
    /// **Do not call it at each start.** After a start without the volumes, it would create empty services in
    /// place of the missing data. Put it behind a command that an operator gives once, or use
    /// `quorate-admin init`.
    ///
    /// It needs an answer from each address of the seed and each known member, and from at least
    /// [`size`](super::Config::size) nodes. It creates only the services that all of them run, and that none
    /// has data of or remembers having joined. So a second call changes nothing. It repeats its attempt until
    /// each service exists, and begins no attempt after `limit`.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate::cluster::{Cluster, Error};
    ///
    /// /// The handler of the application's own `setup` command.
    /// async fn set_up(cluster: &Cluster) -> Result<(), Error> {
    ///     let initialized = cluster.init(Duration::from_secs(60)).await?;
    ///     println!("created {:?}", initialized.created);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Some services may still be created. The call can be repeated.
    ///
    /// # Errors
    ///
    /// [`Error::Init`] names the node or the service that is in the way.
    #[doc(alias("bootstrap", "create"))]
    pub async fn init(&self, limit: Duration) -> Result<Initialized, Error> {
        let transport = Arc::clone(&self.resources().await?.transport);
        tokio::select! {
            biased;
            stop = self.stopped() => {
                Err(InitError::Unfinished(format!("this node has stopped: {stop}")).into())
            }
            initialized = init(transport, &self.config.seed, limit) => Ok(initialized?),
        }
    }

    /// Removes a stopped node from all services. After `Ok`, its directory can be erased, and the next node
    /// can stop.
    ///
    /// At least [`size`](super::Config::size) nodes must remain. Without this call, the services remove a
    /// node that has been silent for 5 minutes.
    ///
    /// The call can be repeated, so it succeeds for an ID that no service has. Check an ID that a person has
    /// typed, or use `quorate-admin remove-node`, which says whether the node was a member.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate::cluster::{Cluster, Error};
    /// use quorate::core::NodeId;
    ///
    /// async fn retire(cluster: &Cluster, stopped: NodeId) -> Result<(), Error> {
    ///     cluster.remove_node(stopped, Duration::from_secs(600)).await
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Some services may have removed the node. Repeat the call, on any other node.
    ///
    /// # Errors
    ///
    /// [`Error::NotRemoved`] after `limit`, with what a service waits for. Also if an
    /// [optional](Self::set_optional) service has stopped on this node, once the other services have removed the
    /// node. [`Error::Config`] for this node's own ID.
    #[doc(alias("decommission", "scale in"))]
    pub async fn remove_node(&self, node: NodeId, limit: Duration) -> Result<(), Error> {
        InvalidConfig::require(node != self.node_id(), "node", node, "another node, which has stopped")?;
        let deadline = Instant::now() + limit.min(REMOVAL_TIME_MAX);
        for (name, service) in self.registry.each_service()? {
            let removed = match service {
                Ok(service) => remove_member(&*service, node, deadline).await,
                Err(reason) => Err(reason.into()),
            };
            removed.map_err(|source| Error::NotRemoved { node, service: name, source })?;
        }
        Ok(())
    }

    /// Writes a backup of each service into `folder`, as `SERVICE.backup`. Each file has all writes that were
    /// acknowledged before the call. The folder is created if it is missing. It also gets `manifest.json`,
    /// which lists the files.
    ///
    /// To restore the cluster, copy the folder into one node's empty directory under the name `restore`, and
    /// start all nodes. A service that the backup never had waits for [`init`](Self::init).
    ///
    /// # Cancel safety
    ///
    /// Each file is complete or absent. The manifest marks the backup as partial until it has all services.
    ///
    /// # Errors
    ///
    /// [`Error::Task`] if the folder has a backup already. It also names the first service that has no majority,
    /// whose file cannot be written, or that a running node stores but this one has not started. The other services are then
    /// saved, but a restore refuses the folder until you delete its manifest.
    pub async fn back_up(&self, folder: impl AsRef<Path>) -> Result<(), Error> {
        let backup = FolderBackup {
            folder: folder.as_ref(),
            began: self.config.wall_clock.now(),
            sequence: None,
            history: History::Included,
        };
        let transport = self.transport().ok_or(Error::Stopping)?;
        backup.write(manifest::services(&self.registry, &*transport).await?).await
    }

    /// Reads all of this node's data now, and checks its checksums. The node keeps serving. It is cancel
    /// safe.
    ///
    /// # Errors
    ///
    /// [`Error::Log`] or [`Error::Task`], which name the damage. The latter also if a service has no
    /// majority.
    #[doc(alias("scrub", "fsck"))]
    pub async fn verify(&self) -> Result<(), Error> {
        let log = self.resources().await?.directory.log.group(0);
        blocking(move || log.verify()).await?.map_err(|error| Error::Log { source: error.into() })?;
        for (name, service) in self.registry.each_service()? {
            let service = service.map_err(|reason| Error::task("verify", &name, reason))?;
            service.verify().await.map_err(|error| Error::task("verify", &name, error))?;
        }
        Ok(())
    }
}

/// Repeats the removal until it succeeds, or returns its last error at the deadline.
async fn remove_member(service: &dyn Service, node: NodeId, deadline: Instant) -> Result<(), BoxError> {
    let mut cause = BoxError::from("the other nodes are still taking its data over");
    let attempts = async {
        while let Err(error) = service.remove_member(node).await {
            cause = error;
            sleep(RETRY_PAUSE).await;
        }
    };
    timeout_at(deadline, attempts).await.map_err(|_| cause)
}

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// It keeps `Duration::MAX` from overflowing the deadline.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
