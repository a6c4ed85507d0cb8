//! Membership changes and repair, each as one call.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_driver::Error as DriverError;

use super::Store;
use super::commands::Command;
use super::host::Request;
use super::outage::NO_QUORUM;
use crate::node::fitness::{REPLACING, TRANSFERRING};
use crate::types::io::Input;
use crate::types::procedure::{Completed, MemberChange, NewMember, Procedure, ProcedureError};
use crate::types::view::View;

/// # Members and repair
impl Store {
    /// Adds a running node, and returns when it holds its keys and serves. The new node can make this call
    /// itself, and does so if it has a seed and new storage.
    ///
    /// [`change_members`](Self::change_members) gives the guarantees, errors and cancel safety.
    ///
    /// ```
    #[doc = include_str!("doctest_setup.txt")]
    /// # let seed = "memory:1";
    /// # let transport = std::sync::Arc::new(network.join(NodeId::new(4)));
    /// let config = Config::for_node(4)
    /// #   .keyspace("carts".into(), Keyspace::SET)
    /// #   .keyspace("orders".into(), Keyspace::MAP)
    /// #   .keyspace("views".into(), Keyspace::COUNTER)
    ///     .keyspace(CARTS, Keyspace::CAUSAL)
    ///     .keyspace(PROFILES, Keyspace::LAST_WRITER)
    ///     .keyspace(FLAGS, Keyspace::REGISTER)
    ///     .keyspace(USERNAMES, Keyspace::CONSENSUS);
    /// let new = Store::builder(transport, MemoryStorage::random()?, config)
    ///     .seed(Seed::new(seed, 3))
    ///     .start()
    ///     .await?;
    /// assert_eq!(new.add_node(4).await?.view.members.len(), 4);
    /// # Ok(()) }
    /// ```
    #[doc(alias("join", "grow", "scale out"))]
    pub async fn add_node(&self, member: impl Into<NewMember>) -> Result<Completed, ProcedureError> {
        self.change_members(MemberChange::new().add_node(member)).await
    }

    /// Removes a live or dead node, and returns when it may be switched off. It also cancels that node's
    /// unfinished join.
    ///
    /// An ID that never was a member's is [an error](ProcedureError::UnknownNode), which lists the members.
    /// A node that is silent for 5 s counts as dead, and is listed in [`Completed::unreachable`].
    /// [`change_members`](Self::change_members) gives the guarantees, errors and cancel safety.
    ///
    /// ```
    #[doc = include_str!("doctest_setup.txt")]
    /// store.remove_node(3).await?;
    /// stores[2].shutdown().await;
    /// # Ok(()) }
    /// ```
    #[doc(alias("decommission", "leave", "shrink"))]
    pub async fn remove_node(&self, node: impl Into<NodeId>) -> Result<Completed, ProcedureError> {
        self.change_members(MemberChange::new().remove_node(node)).await
    }

    /// Adds `new` and removes the live or dead node `old` in one change, and returns when `old` may be
    /// switched off. With one ID for both, it waits until that node's new disk is filled.
    ///
    /// [`change_members`](Self::change_members) gives the guarantees, errors and cancel safety.
    pub async fn replace_node(
        &self,
        old: impl Into<NodeId>,
        new: impl Into<NewMember>,
    ) -> Result<Completed, ProcedureError> {
        self.change_members(MemberChange::new().remove_node(old).add_node(new)).await
    }

    /// Changes the replication factor, and returns when all replicas hold their keys.
    ///
    /// [`change_members`](Self::change_members) gives the guarantees, errors and cancel safety.
    #[doc(alias = "replication factor")]
    pub async fn set_replicas(&self, replicas: u8) -> Result<Completed, ProcedureError> {
        self.change_members(MemberChange::new().replicas(replicas)).await
    }

    /// Adds and removes several nodes in one change, while the cluster keeps serving.
    ///
    /// It returns when the added nodes serve and the removed ones may be switched off. No quorum write is
    /// lost. It can be called on any node, repeated, and run beside other changes.
    /// [`progress`](Self::progress) shows how far it is.
    ///
    /// It needs all nodes that stay or join, a majority of the current members, and a majority of each key's
    /// replicas. Remove dead nodes together, with [`MemberChange::remove_lost_node`] if they are too many for
    /// that. If a joining node is silent or its disk stalls for half a minute, the members
    /// [abort the change](ProcedureError::Superseded).
    ///
    /// # Cancel safety
    ///
    /// A change that the members have agreed on completes even if the future is dropped or this node crashes.
    /// Repeat the call to wait for it.
    ///
    /// # Errors
    ///
    /// A [`ProcedureError`], such as `Stalled` after a minute without progress.
    #[doc(alias("membership change", "reconfigure"))]
    pub async fn change_members(&self, change: MemberChange) -> Result<Completed, ProcedureError> {
        if change
            .replicas
            .is_some_and(|replicas| (self.0.replicas_max + 1..=View::REPLICAS_MAX).contains(&replicas))
        {
            return Err(ProcedureError::Invalid(
                "with so many replicas, a causal record does not fit in a message; lower `Config::record_bytes_max` or \
                 raise the transport's `body_max`, on all nodes",
            ));
        }
        self.run(Procedure::Change(change)).await
    }

    /// Returns when each write that was on a replica at the call is on all its replicas. All members must be
    /// up.
    ///
    /// It also checks each stored record, and refetches the corrupt ones. That waits a little longer than
    /// [`Config::operation_max`](crate::Config::operation_max).
    ///
    /// Anti-entropy does the rest in the background, and sends less: here each member gets a digest of each
    /// record of its fellow replicas, at
    /// [`Config::fill_bytes_per_second`](crate::Config::fill_bytes_per_second).
    ///
    /// # Cancel safety
    ///
    /// The members finish the work that they have begun.
    ///
    /// # Errors
    ///
    /// A [`ProcedureError`], such as `Stalled` after a minute without progress, or `Damaged` if a record
    /// stays corrupt.
    #[doc(alias = "full repair")]
    pub async fn repair(&self) -> Result<Completed, ProcedureError> {
        self.run(Procedure::Repair).await
    }

    /// What the operator must do, if `reason` lasts because the autopilot cannot replace some members.
    /// Only a `Cluster` has an autopilot, so this names the command that covers all its services.
    pub(super) fn remedy_for_lost_members(&self, reason: &str) -> Option<String> {
        let nodes =
            Vec::from_iter(self.0.progress.borrow().irreplaceable.iter().map(NodeId::to_string)).join(" ");
        if nodes.is_empty() || ![REPLACING, TRANSFERRING, NO_QUORUM].contains(&reason) {
            return None;
        }
        Some(format!(
            "no quorum of the members has the data, because these are silent or have lost theirs: {nodes}; bring them back, or if their \
             disks are gone, give up the writes that only they held with `quorate-admin remove-node {nodes} --lost --yes`"
        ))
    }

    async fn run(&self, procedure: Procedure) -> Result<Completed, ProcedureError> {
        let (running, _) =
            self.running_within(Duration::MAX).await.map_err(|_| ProcedureError::NotRunning)?;
        match running.driver.call(|reply| Request::Command(Command::Procedure { procedure, reply })).await {
            Ok(result) => result,
            Err(DriverError::Full { .. }) => Err(ProcedureError::Overloaded),
            Err(DriverError::NotRunning) => Err(ProcedureError::NotRunning),
            Err(_) => Err(ProcedureError::Stopped),
        }
    }

    /// Stops waiting for a member that is dead or has lost its storage too, accepting data loss.
    ///
    /// Call it on any one node, once for each lost node that [`Status::lacks`](crate::status::Status::lacks) shows. It applies to all nodes
    /// that are waiting at that time, and to no later loss or change. Writes that only the lost nodes held
    /// are given up, even if a quorum acknowledged them. During a change, the members also decide without
    /// that node's vote.
    ///
    /// Nodes on old copies or returned volumes keep their records, and merge them before
    /// [`filled`](Self::filled) returns. Keys whose tombstones were purged in between can then return.
    #[doc(alias = "accept data loss")]
    pub fn forsake(&self, node: NodeId) {
        self.submit(Input::Forsake(node));
    }

    /// Submits a view without a procedure, as a node on the previous release can.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub fn submit_view(&self, view: View) {
        self.submit(Input::View(view));
    }
}
