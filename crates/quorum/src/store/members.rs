//! Membership changes and repair.

use quorate_core::NodeId;
use quorate_driver::Error as DriverError;
use quorate_storage::error::StopReason;

use super::commands::Command;
use super::host::Request;
use super::{Store, StoreError};
use crate::{Completed, Error, Input, MemberChange, NewMember, Procedure, ProcedureError, Status, View};

impl Store {
    /// Adds a running node, and returns when it holds its keys and serves. The new node can make this call itself.
    ///
    /// [`change_members`](Self::change_members) gives the guarantees, errors and cancel safety.
    ///
    /// ```
    #[doc = include_str!("doctest_setup.txt")]
    /// # let seed = "memory:1";
    /// # let transport = std::sync::Arc::new(network.join(NodeId::new(4)));
    /// let config = Config::single_node(4)
    ///     .keyspace(CARTS, Keyspace::CAUSAL)
    ///     .keyspace(PROFILES, Keyspace::LAST_WRITER)
    ///     .keyspace(FLAGS, Keyspace::REGISTER)
    ///     .keyspace(USERNAMES, Keyspace::CONSENSUS);
    /// let new = Store::builder(transport, MemoryStorage::drawn()?, config).seeds([seed]).start().await?;
    /// assert_eq!(new.add_node(4).await?.view.members.len(), 4);
    /// # Ok(()) }
    /// ```
    #[doc(alias("join", "grow", "scale out"))]
    pub async fn add_node(&self, member: impl Into<NewMember>) -> Result<Completed, ProcedureError> {
        self.change_members(MemberChange::new().add_node(member)).await
    }

    /// Removes a live or dead node, and returns when it may be switched off. It also cancels that node's unfinished join.
    ///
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

    /// Adds `new` and removes the live or dead node `old` in one change, and returns when `old` may be switched off. With
    /// one ID for both, it waits until that node's new disk is filled.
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
    /// It returns when the added nodes serve and the removed ones may be switched off. No quorum write is lost. It can be
    /// called on any node, repeated, and run beside other changes. [`progress`](Self::progress) shows how far it is.
    ///
    /// It needs all nodes that stay or join, a majority of the current members, and a majority of each key's replicas.
    /// Remove dead nodes together, with [`MemberChange::remove_lost_node`] if they are too many for that.
    ///
    /// # Cancel safety
    ///
    /// A change that the members have agreed on completes even if the future is dropped or this node crashes. Repeat the
    /// call to wait for it.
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

    /// Returns when each write that was on a replica at the call is on all its replicas. All members must be up.
    ///
    /// Anti-entropy does the same in the background, and sends far less: here each member reads all records of its
    /// fellow replicas, at [`Config::fill_bytes_per_second`](crate::Config::fill_bytes_per_second).
    ///
    /// # Cancel safety
    ///
    /// The members finish the work that they have begun.
    ///
    /// # Errors
    ///
    /// A [`ProcedureError`], such as `Stalled` after a minute without progress.
    #[doc(alias = "full repair")]
    pub async fn repair(&self) -> Result<Completed, ProcedureError> {
        self.run(Procedure::Repair).await
    }

    async fn run(&self, procedure: Procedure) -> Result<Completed, ProcedureError> {
        match self.0.driver.call(|reply| Request::Command(Command::Procedure { procedure, reply })).await {
            Ok(result) => result,
            Err(DriverError::Full { .. }) => Err(ProcedureError::Overloaded),
            Err(DriverError::NotRunning) => Err(ProcedureError::NotRunning),
            Err(_) => Err(ProcedureError::Stopped),
        }
    }

    /// Submits one step of a membership change (see [`View`]), for an external authority. Others use
    /// [`add_node`](Self::add_node) and [`remove_node`](Self::remove_node).
    ///
    /// | View | `Ok` means |
    /// |---|---|
    /// | joint | it is durable on this node, after waiting up to 1 s for a majority to adopt it |
    /// | complete | it is durable on this node, and takes effect once its members have caught up, unless an abort wins; wait with [`viewed`](Self::viewed), then compare the [`view`](Self::view) |
    /// | abort | the members have agreed on it, so the change will not complete |
    /// | the current or an earlier one | it is ignored |
    ///
    /// ```
    #[doc = include_str!("doctest_setup.txt")]
    /// // Remove node 3 from a cluster of three.
    /// let joint = store.view().joint([1, 2].map(NodeId::new).map(Member::new));
    /// let complete = joint.complete();
    /// store.change(joint).await?;
    /// store.change(complete.clone()).await?;
    /// store.viewed(complete.epoch).await?;
    /// assert_eq!(store.view(), complete);
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Once polled, the view is submitted even if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the view is invalid or cannot follow the current one, or if another view has taken its epoch.
    /// Nothing is changed. [`Error::Indeterminate`] if no majority has voted on an abort within 10 s; the node keeps
    /// trying. [`Error::Mismatch`] if other members adopted a different view of the same epoch; submit [`View::abort`]
    /// to reunite the cluster.
    #[doc(alias = "submit view")]
    pub async fn change(&self, view: View) -> Result<(), StoreError> {
        let refused = |reason| StoreError::Failed(Error::Invalid { field: "view", reason });
        view.validate().map_err(|error| refused(error.reason))?;
        self.command(|reply| Command::View { view, reply }).await
    }

    /// Waits, without a timeout, until the node has adopted a view of at least this epoch.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// Returns the reason if the node stops first.
    pub async fn viewed(&self, epoch: u64) -> Result<Status, StopReason> {
        self.wait_for(|status| status.epoch.view >= epoch).await
    }

    /// Stops waiting for a member that is dead or has lost its storage too, accepting data loss.
    ///
    /// Call it on any one node, once for each lost node that [`Status::lacks`] shows. It applies to all nodes that are
    /// waiting at that time, and to no later loss or change. Writes that only the lost nodes held are given up, even if a
    /// quorum acknowledged them. During a change, the members also decide without that node's vote.
    ///
    /// Nodes on old copies or returned volumes keep their records, and merge them before [`filled`](Self::filled)
    /// returns. Keys whose tombstones were purged in between can then return.
    #[doc(alias = "accept data loss")]
    pub fn forsake(&self, node: NodeId) {
        self.0.driver.inbox().complete(Input::Forsake(node));
    }
}
