//! Follows the status of a [`Node`], and stops it.

use quorate_core::NodeId;
use tokio::sync::{broadcast, watch};

use super::Node;
use super::stop::StopReason;
use crate::engine::{Event, Status};
use crate::types::seed::WaitReason;
use crate::types::state_machine::StateMachine;

/// # Status and shutdown
impl<S: StateMachine> Node<S> {
    /// This node's ID.
    pub fn id(&self) -> NodeId {
        self.any.id()
    }

    /// The node's current status, or its last one if it has stopped.
    ///
    /// ```
    /// use quorate_raft::{Node, StateMachine};
    ///
    /// fn is_leader(node: &Node<impl StateMachine>) -> bool {
    ///     node.status().leader == Some(node.id())
    /// }
    /// ```
    pub fn status(&self) -> Status {
        self.any.status()
    }

    /// Waits until the status satisfies `until`. Use `tokio::time::timeout` to limit the wait.
    ///
    /// ```
    /// use quorate_raft::status::StopReason;
    /// use quorate_raft::{Node, StateMachine};
    ///
    /// async fn wait_for_leader(node: &Node<impl StateMachine>) -> Result<(), StopReason> {
    ///     let status = node.wait(|status| status.leader.is_some()).await?;
    ///     println!("{:?} leads term {}", status.leader, status.term);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// The [`StopReason`], if the node stops first.
    pub async fn wait(&self, until: impl FnMut(&Status) -> bool) -> Result<Status, StopReason> {
        self.any.wait(until).await
    }

    /// Subscribes to the status. Rapid changes may be coalesced. The channel closes when the node stops.
    pub fn watch(&self) -> watch::Receiver<Status> {
        self.any.watch()
    }

    /// Subscribes to this node's events from now on, except [`Event::Committed`].
    ///
    /// A receiver that falls 64 events behind loses the oldest. The channel closes when the node stops.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.any.events()
    }

    /// Stops the node and waits until it has released its storage.
    ///
    /// A leader first transfers leadership, which takes at most about `election_timeout_max`. New proposals
    /// fail with [`NotRunning`](crate::ProposeError::NotRunning). Those that have not reached the state
    /// machine when the node stops fail with [`Stopped`](crate::ProposeError::Stopped), an unknown outcome. A
    /// running storage call or apply is awaited for up to 10 s.
    ///
    /// For a planned restart, use [`shutdown_when_safe`](crate::handle::Replicated::shutdown_when_safe),
    /// which first waits until the cluster can spare the node.
    ///
    /// ```
    /// use quorate_raft::{Node, StateMachine};
    ///
    /// async fn stop(node: Node<impl StateMachine>) {
    ///     let reason = node.shutdown().await;
    ///     println!("stopped: {reason}");
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// The node stops even if the future is dropped, once it was polled.
    pub async fn shutdown(&self) -> StopReason {
        self.any.shutdown().await
    }

    /// Waits until the node has stopped and released its storage, and returns the reason.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn stopped(&self) -> StopReason {
        self.any.stopped().await
    }

    /// Why a node with a [`Seed`](crate::Seed) had not formed or joined a cluster at its last search. `None`
    /// while it is ready.
    #[doc(alias = "waiting reason")]
    pub fn doubt(&self) -> Option<WaitReason> {
        self.any.doubt()
    }

    /// The names of the stored fields whose data this process has dropped, or whose backups are still kept;
    /// at most 64. See [`Event::FieldsDropped`](crate::status::Event::FieldsDropped).
    pub fn dropped_fields(&self) -> Vec<String> {
        self.any.dropped_fields()
    }

    /// The number of peer messages dropped because the [`Inbox`](crate::links::Inbox) was full.
    pub fn messages_dropped(&self) -> u64 {
        self.any.driver.inbox().messages_dropped()
    }

    /// The number of pending proposals and reads, across all handles.
    pub fn waiting(&self) -> usize {
        self.any.reads.used() + if self.any.is_stopping() { 0 } else { self.any.quota.count() }
    }
}
