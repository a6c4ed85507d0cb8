//! What a procedure is asked to do, how far it is, and how it ended.

use quorate_core::{NodeId, Outcome};
use quorate_storage::Key;

use crate::types::error::remedy_for_mismatch;
use crate::types::view::{Member, View, Zone};

/// An operator's task, which [`Node::start_procedure`](crate::protocol::Node::start_procedure) runs to its
/// end. `Store` has an async method for each.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Procedure {
    /// Changes the members or the replication factor.
    Change(MemberChange),
    /// Has each member merge the records of all other replicas, and refetch its corrupt ones.
    Repair,
}

/// Nodes to add and remove in one membership change.
///
/// It states a goal, so it can be repeated: a node that is already added or removed needs no work. Removing a
/// node that never was a member is [an error](ProcedureError::UnknownNode).
///
/// ```
/// use quorate_quorum::procedure::MemberChange;
///
/// let grow = MemberChange::new().add_node(4).add_node(5).replicas(5);
/// let lost_zone = MemberChange::new().remove_lost_node(7).remove_lost_node(8);
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberChange {
    pub(crate) added: Vec<NewMember>,
    pub(crate) removed: Vec<NodeId>,
    pub(crate) lost: Vec<NodeId>,
    pub(crate) replicas: Option<u8>,
    /// The autopilot's rule, which applies without `replicas`.
    pub(crate) sizing: Option<Sizing>,
}

/// How the autopilot fits the replication factor to the members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sizing {
    /// The number of members that the cluster should have.
    pub(crate) size: usize,
    /// The highest replication factor to which the store rises with no operator.
    pub(crate) rises_to: u8,
}

impl Sizing {
    /// The factor rises as far as there are members. It falls to their number, but not below `size`, so it
    /// outlasts a restore and the loss of several members.
    pub(crate) fn replicas(self, current: u8, members: usize) -> u8 {
        let limit = |count: usize| u8::try_from(count.max(1)).unwrap_or(u8::MAX);
        current.max(self.rises_to.min(limit(members))).min(limit(members.max(self.size)))
    }
}

impl MemberChange {
    /// Creates a change that changes nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a node, or moves a member to the given host and zone. It wins over a removal of the same node.
    #[must_use]
    pub fn add_node(mut self, member: impl Into<NewMember>) -> Self {
        let member = member.into();
        self.added.retain(|other| other.node != member.node);
        self.added.push(member);
        self
    }

    /// Removes a live or dead node, without losing a quorum write.
    #[must_use]
    pub fn remove_node(mut self, node: impl Into<NodeId>) -> Self {
        self.removed.push(node.into());
        self
    }

    /// Removes a node that will never return, even if the change cannot be made safely without it.
    ///
    /// Writes that only lost nodes held are given up. The members decide without a lost node's vote, so
    /// **make sure that it is off**: lost nodes that still run can form a second cluster.
    #[doc(alias("forsake", "accept data loss", "force remove"))]
    #[must_use]
    pub fn remove_lost_node(mut self, node: impl Into<NodeId>) -> Self {
        let node = node.into();
        self.lost.push(node);
        self.remove_node(node)
    }

    /// Sets the replication factor, from 1 to [`View::REPLICAS_MAX`].
    #[must_use]
    pub fn replicas(mut self, replicas: u8) -> Self {
        self.replicas = Some(replicas);
        self
    }

    /// Fits the replication factor to the new members.
    pub(crate) fn following(self, sizing: Sizing) -> Self {
        Self { sizing: Some(sizing), ..self }
    }

    /// The members and the replication factor after this change.
    pub(crate) fn apply(&self, view: &View) -> Result<(Vec<Member>, u8), ProcedureError> {
        let stays = |member: &&Member| !self.removed.contains(&member.node) && !self.adds(member.node);
        let mut next: Vec<Member> = view.members.iter().filter(stays).copied().collect();
        let has_zones = view.members.iter().any(|member| member.zone != Zone::new(0));
        for NewMember { node, location } in &self.added {
            let known = location.or(view.member(*node).copied());
            next.push(known.or((!has_zones).then(|| Member::new(*node))).ok_or(ProcedureError::Invalid(
                "the cluster has zones, so a new node needs one; pass a `Member` instead of its ID",
            ))?);
        }
        next.sort_unstable();
        let followed = self.sizing.map(|sizing| sizing.replicas(view.replicas, next.len()));
        Ok((next, self.replicas.or(followed).unwrap_or(view.replicas)))
    }

    pub(crate) fn joining(&self) -> impl Iterator<Item = NodeId> {
        self.added.iter().map(|member| member.node)
    }

    /// Whether it adds this node.
    pub fn adds(&self, node: NodeId) -> bool {
        self.joining().any(|other| other == node)
    }

    /// The nodes that it removes.
    pub fn leaving(&self) -> impl Iterator<Item = NodeId> {
        self.removed.iter().copied().filter(|node| !self.adds(*node))
    }
}

/// A node to add: a [`Member`], or only a node ID.
///
/// With only its ID, a member stays where it is. Another node gets its own host in zone 0, and is refused if
/// the cluster has other zones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NewMember {
    pub(crate) node: NodeId,
    pub(crate) location: Option<Member>,
}

impl From<Member> for NewMember {
    fn from(member: Member) -> Self {
        Self { node: member.node, location: Some(member) }
    }
}

impl From<NodeId> for NewMember {
    fn from(node: NodeId) -> Self {
        Self { node, location: None }
    }
}

impl From<u64> for NewMember {
    fn from(node: u64) -> Self {
        NodeId::new(node).into()
    }
}

/// Identifies a procedure within a process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProcedureId(pub(crate) u64);

/// The result of a procedure that succeeded.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Completed {
    /// The view at its end.
    pub view: View,
    /// The removed nodes that did not answer. Such a node may hold the only copy of a sloppy or `ONE` write,
    /// which it hands over if it returns within half of
    /// [`tombstones_after`](crate::Config::tombstones_after).
    pub unreachable: Vec<NodeId>,
    /// Keys that may have lost their latest write, because of corrupt records or a wrong clock. Check them,
    /// and write them again. It lists up to 64 from each node; [`Event::Lost`](crate::status::Event::Lost)
    /// names more.
    pub lost_keys: Vec<Key>,
}

/// How far a running procedure is.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ProcedureProgress {
    /// What it does.
    pub procedure: Procedure,
    /// Its current step.
    pub phase: Phase,
    /// The nodes that this step waits for, sorted.
    pub waiting_for: Vec<NodeId>,
    /// The records that state transfer has brought to the nodes that answer, each since its start.
    pub transferred: u64,
}

/// A step of a procedure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Phase {
    /// Another change must end first.
    Queued,
    /// The nodes that it needs must answer. Nothing was changed yet.
    Connecting,
    /// The members vote on the next view.
    Agreeing,
    /// State transfer is running.
    Transferring,
    /// The change is complete, and the removed nodes hand over their records and hints.
    Draining,
}

/// Why a procedure failed. It can be repeated.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProcedureError {
    /// The result would be no valid view, or would not fit the configuration.
    #[error("nothing was changed: {0}")]
    Invalid(&'static str),
    /// A node is configured differently, belongs to another cluster, or runs a release that is too old.
    #[error(
        "nothing was changed: this node and node {peer} disagree on `{field}`; {}",
        remedy_for_mismatch(field)
    )]
    Mismatch {
        /// That node.
        peer: NodeId,
        /// As in [`Event::Mismatch`](crate::status::Event::Mismatch).
        field: &'static str,
    },
    /// An abort or another change has undone this one. The members abort a change if one of its joining nodes
    /// is silent, or has a stalled disk, for 300 times [`resend_after`](crate::Config::resend_after): half a
    /// minute by default.
    #[error(
        "the change was aborted, as happens if a joining node stays silent, or was undone by another; check the view before \
         repeating it"
    )]
    Superseded,
    /// There was no progress for 600 times [`resend_after`](crate::Config::resend_after): a minute by
    /// default.
    #[error(
        "no progress in phase {phase:?}, waiting for nodes {}; {}; start those nodes and repeat the call, or remove \
         them in one `MemberChange`, with `remove_lost_node` if they are too many",
        list(waiting_for),
        if *outcome == Outcome::NotDone { "nothing was changed" } else { "the work goes on when they return" }
    )]
    #[non_exhaustive]
    Stalled {
        /// The step that stalled.
        phase: Phase,
        /// The nodes that it waited for.
        waiting_for: Vec<NodeId>,
        /// Whether it may still take effect.
        outcome: Outcome,
    },
    /// A repair has brought all other keys up to date, but found corrupt records that it could not refetch,
    /// or records that most clocks put far in the future.
    #[error(
        "the repair has left out {} or more keys that are corrupt or from the far future; check the clocks and repeat the \
         call, and if that fails too, overwrite a last-writer-wins key or replace the storage that logs the corruption",
        keys.len()
    )]
    #[non_exhaustive]
    Damaged {
        /// Their keys, up to 128 from each node.
        keys: Vec<Key>,
    },
    /// Too many procedures are running on this node.
    #[error("procedure not started: too many are running on this node; retry later")]
    Overloaded,
    /// The node had already stopped.
    #[error("procedure not started: the node is not running; restart it or use another node")]
    NotRunning,
    /// The node stopped meanwhile. A change that has begun is completed by the other nodes.
    #[error("outcome unknown: the node stopped during the procedure; repeat the call on any node")]
    Stopped,
    /// A node to remove is no member, and is not known to have been one. Repeating a removal is no error.
    #[error(
        "nothing was changed: node {node} is not a member, and never was; the members are {}",
        list(members)
    )]
    #[non_exhaustive]
    UnknownNode {
        /// That node.
        node: NodeId,
        /// The current and the joining members.
        members: Vec<NodeId>,
    },
}

impl ProcedureError {
    /// Whether the procedure may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Stalled { outcome, .. } => *outcome,
            Self::Superseded | Self::Damaged { .. } | Self::Stopped => Outcome::Unknown,
            _ => Outcome::NotDone,
        }
    }
}

fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

quorate_core::impl_has_outcome!(ProcedureError);
