//! The single steps of a membership change.

use quorate_core::NodeId;
use quorate_storage::error::StopReason;

use super::commands::Command;
use super::{Store, StoreError};
use crate::node::Status;
use crate::types::error::Error;
use crate::types::io::Input;
use crate::types::view::View;

/// # Single steps of a membership change
impl Store {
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
    /// [`Error::Invalid`] if the view is invalid or cannot follow the current one, or if another view has
    /// taken its epoch. Nothing is changed. [`Error::Indeterminate`] if no majority has voted on an abort
    /// within 10 s; the node keeps trying. [`Error::Mismatch`] if other members adopted a different view of
    /// the same epoch; submit [`View::abort`] to reunite the cluster.
    #[doc(alias = "submit view")]
    pub async fn change(&self, view: View) -> Result<(), StoreError> {
        let refused = |reason| StoreError::Failed(Error::Invalid { field: "view", reason });
        view.validate().map_err(refused)?;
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
    #[doc(alias = "wait for epoch")]
    pub async fn viewed(&self, epoch: u64) -> Result<Status, StopReason> {
        self.wait_for(|status| status.epoch.view >= epoch).await
    }

    /// Stops waiting for a member that is dead or has lost its storage too, accepting data loss.
    ///
    /// Call it on any one node, once for each lost node that [`Status::lacks`] shows. It applies to all nodes
    /// that are waiting at that time, and to no later loss or change. Writes that only the lost nodes held
    /// are given up, even if a quorum acknowledged them. During a change, the members also decide without
    /// that node's vote.
    ///
    /// Nodes on old copies or returned volumes keep their records, and merge them before
    /// [`filled`](Self::filled) returns. Keys whose tombstones were purged in between can then return.
    #[doc(alias = "accept data loss")]
    pub fn forsake(&self, node: NodeId) {
        self.0.driver.inbox().complete(Input::Forsake(node));
    }
}
