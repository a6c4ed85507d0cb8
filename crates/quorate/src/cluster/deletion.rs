//! Starts a state machine that only the nodes themselves use.

use std::sync::Arc;

use quorate_raft::client::Server;
use quorate_raft::{Node, StateMachine};

use super::services::{has_data, require_strict};
use super::{Cluster, Error};

impl Cluster {
    /// Like [`raft`](Self::raft), for a state machine without remote clients. It needs no `Queryable`: read it with [`Node::read`].
    ///
    /// `quorate-admin` can still administer it. Both methods store the same data, so a later version of the program can use the other.
    ///
    /// ```
    /// use quorate::cluster::{Cluster, Error};
    /// use quorate::raft::{Node, StateMachine};
    ///
    /// async fn start<S: StateMachine + Default>(cluster: &Cluster) -> Result<Node<S>, Error> {
    ///     cluster.state_machine("orders", S::default()).await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`raft`](Self::raft).
    pub async fn state_machine<S: StateMachine>(&self, name: &str, machine: S) -> Result<Node<S>, Error> {
        require_strict(machine.schema())?;
        let (slot, resources, config) = self.admit_group(name, "raft").await?;
        let log = resources.directory.log.group(config.group);
        let node = Node::start(config, log, machine, Arc::clone(&resources.transport)).await;
        let node = node.map_err(|error| slot.failed(error))?;
        let server = Server::admin_only(&node).map_err(|error| slot.failed(error))?;
        slot.with_group(&node).fill(node.clone(), server, has_data).await?;
        self.handles.add_raft(name, &node);
        Ok(node)
    }
}
