//! The operator's calls on a [`Node`].

use quorate_core::{NodeId, Outcome};
use quorate_driver::Error as DriverError;
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{broadcast, oneshot};

use super::{AnyNode, Node};
use crate::engine::status::Availability;
use crate::engine::{AdminRequest, Event, Proposal};
use crate::node::driver::Request;
use crate::types::entry::EntryId;
use crate::types::error::{AdminError, Misconfiguration, ProposeError};
use crate::types::membership::{Change, MemberRole, Members};
use crate::types::seed::Disagreement;
use crate::types::state_machine::StateMachine;

/// # Members and administration
impl<S: StateMachine> Node<S> {
    /// Adds, removes, replaces or re-addresses members, and returns once the final configuration is
    /// committed. Call it on any member. Writes continue meanwhile.
    ///
    /// ```
    /// use quorate_raft::error::AdminError;
    /// use quorate_raft::members::Change;
    /// use quorate_raft::{Node, StateMachine};
    ///
    /// async fn replace_node_2(node: &Node<impl StateMachine>) -> Result<(), AdminError> {
    ///     let version = node.members().await?.version;
    ///     let change = Change::new().add_voter(4, "db4:7000").remove(2).if_version(version);
    ///     println!("{}", node.change_members(change).await?);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// The change continues if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`AdminError`]. After [`AdminError::TimedOut`] a new voter stays a learner until it catches up, and
    /// the change then completes. To cancel the change, remove that node.
    pub async fn change_members(&self, change: Change) -> Result<Members, AdminError> {
        self.any.change_members(change).await
    }

    /// Fetches the committed member list from the leader, with each member's role and lag.
    ///
    /// ```
    /// use quorate_raft::error::AdminError;
    /// use quorate_raft::{Node, StateMachine};
    ///
    /// async fn print_members(node: &Node<impl StateMachine>) -> Result<(), AdminError> {
    ///     for member in node.members().await?.nodes {
    ///         println!("{} at {}: {:?}", member.id, member.address, member.role);
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// The call has no effect.
    ///
    /// # Errors
    ///
    /// [`AdminError::NoLeader`] without a leader; [`local_members`](Node::local_members) still works then.
    pub async fn members(&self) -> Result<Members, AdminError> {
        self.any.members().await
    }

    /// Makes a voter the leader, and returns once it leads. Call it on any member.
    ///
    /// Proposals wait during the transfer, normally for a few round trips and syncs. An attempt that fails
    /// holds them for about `election_timeout_max`.
    ///
    /// # Cancel safety
    ///
    /// The transfer continues if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`AdminError::CannotLead`] for a learner or an unreachable voter, and [`AdminError::TimedOut`] after
    /// `proposal_timeout`.
    #[doc(alias("TimeoutNow", "move leader"))]
    pub async fn transfer_leadership(&self, to: impl Into<NodeId>) -> Result<(), AdminError> {
        self.any.transfer_leadership(to.into()).await
    }

    /// Removes this node from its cluster, for a process that will not return. Shut it down afterwards.
    ///
    /// With an [autopilot](crate::seed::Autopilot), the most current learner takes its vote in the same
    /// change, and the node is not added again until it restarts.
    ///
    /// # Cancel safety
    ///
    /// The removal continues if the future is dropped.
    ///
    /// # Errors
    ///
    /// As for [`change_members`](Self::change_members). It can be repeated, also after the node was removed.
    #[doc(alias("decommission"))]
    pub async fn leave(&self) -> Result<(), AdminError> {
        self.any.leave().await
    }

    /// Returns the member list as this node knows it, which may be stale. It needs no leader.
    ///
    /// # Errors
    ///
    /// [`AdminError`] if the node is overloaded or has stopped.
    pub async fn local_members(&self) -> Result<Members, AdminError> {
        self.any.local_members().await
    }

    /// The members that ask the [autopilot](crate::seed::Autopilot) for another number of voters than this
    /// node does.
    ///
    /// A leader compares itself with all members, and a follower with its leader. The node stays healthy
    /// meanwhile, so that a rolling restart can change the number.
    pub fn disagreements(&self) -> Vec<Disagreement> {
        self.any.seeding.as_ref().map(|seeding| seeding.disagreements()).unwrap_or_default()
    }

    /// Takes a snapshot that holds every command acknowledged before the call, and discards that part of this
    /// node's log. Returns the last entry that the snapshot covers, once it is durable. It affects no other
    /// node.
    ///
    /// # Cancel safety
    ///
    /// The snapshot continues if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`AdminError::SnapshotFailed`] if this node cannot [`read`](Node::read) or a serde state has no
    /// encoding, and [`AdminError::TimedOut`] after `change_timeout`.
    #[doc(alias("compact", "trigger snapshot"))]
    pub async fn snapshot(&self) -> Result<EntryId, AdminError> {
        self.any.snapshot().await
    }

    /// Commits a new application version under
    /// [`manual_version_commit`](crate::Config::manual_version_commit), after which no member can go back to
    /// an older program. Call it on any member. That member first tries its migration again.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the version may still be committed.
    ///
    /// # Errors
    ///
    /// [`AdminError::VersionNotDeclared`] names a member that is down, runs an older program or has failed
    /// its trial. Repeating the call is safe.
    #[doc(alias("finalize upgrade"))]
    pub async fn commit_version(&self, version: u32) -> Result<(), AdminError> {
        self.any.commit_version(version).await
    }

    /// Keeps this node's state, and rebuilds each replica that differs from it. It ends a
    /// [dispute](crate::manual::repair#disputes). The dispute returns unless `apply` is deterministic by then.
    ///
    /// ```
    /// use quorate_raft::error::AdminError;
    /// use quorate_raft::{Node, StateMachine};
    ///
    /// async fn end_dispute(chosen: &Node<impl StateMachine>) -> Result<(), AdminError> {
    ///     if chosen.status().is_disputed {
    ///         chosen.keep_replica().await?;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// This node becomes the leader. Each replica that differs writes a backup, and none is rebuilt before
    /// all have one. They then answer no call until this node's snapshot has reached them. They keep their
    /// votes, and the members do not change.
    ///
    /// It returns the member list once all reachable members have this node's state. A member without a
    /// [`lag`](crate::members::Member::lag) was unreachable, and is compared when it returns. If no replica
    /// differs, the call only moves the leadership.
    ///
    /// # Cancel safety
    ///
    /// Once this node leads, the work continues if the future is dropped. Repeating the call waits for that
    /// work, or resumes it.
    ///
    /// # Errors
    ///
    /// [`AdminError::CannotLead`] on a learner, [`AdminError::Quarantined`], [`AdminError::NotCompared`] or
    /// [`AdminError::BackupFailed`], after which no state has changed. [`AdminError::DiffersAgain`] if
    /// `apply` is still not deterministic. [`AdminError::Interrupted`] after an election, or after
    /// `change_timeout` but at least a minute: repeat the call.
    #[doc(alias("resolve dispute", "divergence"))]
    pub async fn keep_replica(&self) -> Result<Members, AdminError> {
        self.any.keep_replica().await
    }

    /// Sets [`ApplyContext::time`](crate::ApplyContext::time) to the leader's wall clock, even if that is
    /// earlier. Call it on any member, after correcting clocks that had moved the time into the future.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the time may still be reset.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. Retrying is safe.
    pub async fn reset_time(&self) -> Result<(), ProposeError> {
        self.any.propose_without_command(Proposal::ResetTime).await
    }
}

impl AnyNode {
    pub(crate) async fn change_members(&self, change: Change) -> Result<Members, AdminError> {
        self.admin(AdminRequest::Change(change)).await
    }

    pub(crate) async fn leave(&self) -> Result<(), AdminError> {
        let seeding = self.seeding.as_ref();
        let was_leaving = seeding.is_some_and(|seeding| seeding.set_leaving(true));
        let result = match self.remove_self().await {
            Err(
                AdminError::UnknownMember(_) | AdminError::Misconfigured(Misconfiguration::NotMember { .. }),
            ) => Ok(()),
            result => result.map(drop),
        };
        // A node that was certainly not removed goes on as before.
        let is_not_done = result.as_ref().is_err_and(|error| error.outcome() == Outcome::NotDone);
        if let (true, Some(seeding)) = (is_not_done, seeding) {
            seeding.set_leaving(was_leaving);
        }
        result
    }

    /// Removes this node. With an autopilot, the same change gives its vote to the learner with the least
    /// lag.
    async fn remove_self(&self) -> Result<Members, AdminError> {
        let mut change = Change::new().remove(self.id());
        if !self.seeding.as_ref().is_some_and(|seeding| seeding.has_autopilot) || !self.status().voter {
            return self.change_members(change).await;
        }
        let members = self.members().await?;
        let learners = members
            .nodes
            .iter()
            .filter(|it| it.role == MemberRole::Learner && !it.changing && it.id != self.id());
        let least_behind = learners.filter_map(|learner| Some((learner.lag?, learner.id))).min();
        if let Some((_, learner)) = least_behind {
            change = change.add_voter(learner, "");
        }
        self.change_members(change.if_version(members.version)).await
    }

    pub(crate) async fn members(&self) -> Result<Members, AdminError> {
        self.admin(AdminRequest::Members).await
    }

    pub(crate) async fn local_members(&self) -> Result<Members, AdminError> {
        self.ask(Request::LocalMembers).await
    }

    pub(crate) async fn transfer_leadership(&self, to: NodeId) -> Result<(), AdminError> {
        self.admin(AdminRequest::TransferLeadership(to)).await.map(drop)
    }

    pub(crate) async fn snapshot(&self) -> Result<EntryId, AdminError> {
        self.read_barrier().await.map_err(|error| AdminError::SnapshotFailed(error.to_string()))?;
        let taken = tokio::time::timeout(self.change_timeout, self.admin(AdminRequest::Snapshot)).await;
        taken.unwrap_or(Err(AdminError::TimedOut)).map(|_| self.status().snapshot)
    }

    pub(crate) async fn commit_version(&self, version: u32) -> Result<(), AdminError> {
        self.admin(AdminRequest::CommitVersion(version)).await.map(drop)
    }

    pub(crate) async fn keep_replica(&self) -> Result<Members, AdminError> {
        let mut events = self.events();
        if self.status().availability == Availability::Quarantined {
            return Err(AdminError::Quarantined);
        }
        self.transfer_leadership(self.id()).await?;
        // The transfer waits for a call on another node, which may have replaced the state that this call was
        // to keep.
        loop {
            match events.try_recv() {
                Ok(Event::Quarantined { .. } | Event::Rebuilt) => return Err(AdminError::Quarantined),
                Ok(_) => {}
                Err(TryRecvError::Lagged(_)) => return Err(AdminError::Interrupted),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        self.admin(AdminRequest::KeepReplica).await
    }

    pub(crate) fn events(&self) -> broadcast::Receiver<Event> {
        self.published.subscribe(64)
    }

    pub(super) async fn admin(&self, request: AdminRequest) -> Result<Members, AdminError> {
        self.ask(|reply| Request::Admin(request, reply)).await?
    }

    pub(crate) async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T, AdminError> {
        self.driver.call(request).await.map_err(|error| match error {
            DriverError::Full { .. } => AdminError::Overloaded,
            DriverError::NotRunning => AdminError::NotRunning,
            _ => AdminError::Stopped,
        })
    }
}
