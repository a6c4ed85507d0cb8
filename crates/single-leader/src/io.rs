//! Inputs and outputs of the sans-IO state machine.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, StoreId, Time};
use quorate_storage::io::{Finished, Urgency, Work};

use super::config::Acknowledge;
use super::entry::{Change, Epoch, Mark};
use super::error::Error;
use super::message::Message;

/// An input to the sans-IO [`Node`](crate::protocol::Node).
#[derive(Clone, Debug)]
pub enum Input {
    /// A message arrived.
    Message {
        /// The sender, as identified by the transport.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// The timer fired. Early or late delivery is safe.
    Deadline,
    /// A storage request completed.
    Finished(Finished),
    /// A client request, answered by exactly one [`Output::Reply`].
    Request {
        /// An ID chosen by the driver, unique within this process incarnation.
        id: RequestId,
        /// The request.
        request: Request,
        /// The time by which the node replies.
        deadline: Time,
    },
}

/// An action that a [`Node`](crate::protocol::Node) requests from its driver. Execute outputs in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message. It may be lost.
    Send {
        /// The recipient.
        to: NodeId,
        /// The message.
        message: Message,
        /// The transport lane to use.
        urgency: Urgency,
    },
    /// Execute a storage request.
    Work(Work),
    /// The result of a client request.
    Reply {
        /// The request's ID.
        id: RequestId,
        /// The result.
        result: Result<Reply, Error>,
    },
    /// An event for logs and metrics.
    Event(Event),
}

/// Identifies a request within a process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// A client request to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Change keys atomically. Only the leader accepts this.
    Write {
        /// The changes, in order.
        changes: Vec<Change>,
        /// Overrides the configured mode. With a weaker mode, even a [`Promotion::Lossless`] can lose the
        /// write.
        acknowledge: Option<Acknowledge>,
    },
    /// Read keys from one consistent snapshot.
    Read {
        /// The keys.
        keys: Vec<Bytes>,
        /// The required freshness.
        freshness: Freshness,
    },
    /// Make this node the leader.
    Promote(Promotion),
}

/// The result of a client request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The write was acknowledged at this log position.
    Written(Mark),
    /// The values, in the order of the request.
    Read {
        /// Each key's value, if any.
        values: Vec<Option<Bytes>>,
        /// The snapshot's log position. Pass it to the next read for monotonic reads.
        at: Mark,
    },
    /// The node is the leader in this epoch.
    Leads(Epoch),
}

/// A read's consistency requirement. The read waits, up to its deadline, until the node meets it.
///
/// The default is [`HEALTHY`](Self::HEALTHY).
#[doc(alias("bounded staleness", "follower read", "read your writes"))]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Freshness {
    /// A log position, from an earlier write or read, that the read must include.
    pub after: Option<Mark>,
    /// A staleness bound: the read includes the writes acknowledged at least this long ago, under any leader.
    ///
    /// Without a bound, the node must be [healthy](Self::HEALTHY). [`Duration::MAX`] allows any staleness.
    ///
    /// With zero, the node asks for the leader's position and the leader confirms its leadership, in two
    /// round trips. If writes wait for exactly one follower, this read is linearizable on any node. If they
    /// wait for more, a follower can return an unacknowledged write that may be lost. In asynchronous mode,
    /// the bound refers only to the leader that this node follows.
    ///
    /// A new or restarted leader serves such reads only after enough followers hold its log.
    pub within: Option<Duration>,
}

impl Freshness {
    /// Requires a healthy node, which returns its local data.
    ///
    /// A follower is healthy if it has caught up, and was current within five times the sum of
    /// [`Config::idle`](super::Config::idle) and [`Config::resend_after`](super::Config::resend_after): 1.5 s
    /// by default. The leader is healthy if, within that time, it has heard from as many followers as a write
    /// needs, and they store its writes.
    pub const HEALTHY: Self = Self { after: None, within: None };

    /// No requirement: the node returns its local data, **however old that is**. A deposed leader in a
    /// partition returns values that have long been replaced.
    ///
    /// The leader still waits until its own writes to the requested keys are acknowledged. Other keys,
    /// including data from before it became leader, are readable without followers.
    pub const ANY: Self = Self::within(Duration::MAX);

    /// Requires a [healthy](Self::HEALTHY) node with this log position, for read-your-writes or monotonic reads.
    pub const fn after(mark: Mark) -> Self {
        Self { after: Some(mark), within: None }
    }

    /// Requires data no staler than `staleness`.
    pub const fn within(staleness: Duration) -> Self {
        Self { after: None, within: Some(staleness) }
    }
}

/// How a node becomes the leader in a failover or switchover.
///
/// [`Lossless`](Self::Lossless) protects writes acknowledged in the configured mode, not in a weaker one. On
/// the current leader, it only confirms leadership with the peers.
#[doc(alias("failover", "switchover"))]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Promotion {
    /// Keeps acknowledged writes. The node fences [enough peers](Acknowledge::fenced) and catches up from the
    /// most advanced one. If the old leader is among them, nothing is lost in any mode.
    ///
    /// A preliminary check, which can take half the timeout, changes nothing if the promotion cannot succeed.
    /// A node that lags behind a working leader first catches up, which can take most of the timeout. The
    /// leader takes writes meanwhile.
    Lossless,
    /// Takes over immediately. Writes that the node lacks are lost, and nodes that hold them emit
    /// [`Event::Lost`].
    ///
    /// On a restored backup that has not caught up, it rebuilds the group as a new cluster instance. Only
    /// nodes with empty storage or restored backups follow it; the others keep their data. A rebuild waits up
    /// to one resend interval for its peers, and yields to a concurrent one with a higher epoch.
    Forced,
}

/// An event for logs and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The node learned of a newer epoch.
    Epoch {
        /// The new epoch.
        epoch: Epoch,
        /// Its leader.
        leader: NodeId,
    },
    /// This node became the leader, or renewed its epoch for its first write after a restart.
    Leads(Epoch),
    /// A local log entry, possibly acknowledged, was lost in a failover and is rolled back. The event repeats
    /// if the node crashes during the rollback.
    Lost {
        /// The entry's position.
        mark: Mark,
        /// The entry's changes.
        changes: Vec<Change>,
    },
    /// A log entry is corrupt. It and all earlier entries are dropped, and followers that need them get a
    /// full state transfer.
    Damaged {
        /// The entry's index.
        index: u64,
    },
    /// A full state transfer started, because the node fell behind the retained log or lost its storage.
    Filling,
    /// The node has caught up.
    Full,
    /// A node returned with new storage. A delayed message from its old storage repeats the event.
    Replaced {
        /// The node.
        node: NodeId,
        /// Its new store ID.
        store: StoreId,
    },
    /// This node bootstrapped a second log in an existing group, and has stepped down. Restart it with empty
    /// storage and [`Start::Join`](super::Start::Join).
    Unfollowed {
        /// The peer that has the other log.
        by: NodeId,
    },
    /// An invalid message was dropped.
    Refused {
        /// The sender.
        from: NodeId,
        /// The cause.
        reason: &'static str,
    },
    /// A record failed its checksum, here or at the source of a state transfer. The node requests a peer's
    /// copy until it gets one. The event repeats after each failed attempt. If no peer has a copy, put or
    /// delete the key.
    #[non_exhaustive]
    Corrupt {
        /// The record's key.
        key: Bytes,
    },
    /// A corrupt record was replaced with a peer's copy.
    #[non_exhaustive]
    Repaired {
        /// The record's key.
        key: Bytes,
    },
    /// The storage is a backup or an older copy. The node serves no reads and does not count until it has
    /// caught up.
    Restored,
    /// A leader was restored from an older copy and accepted writes while this node was unreachable. Both
    /// logs may hold acknowledged writes, so this node keeps its data and does not follow. Restart the nodes
    /// of one branch with empty storage.
    #[non_exhaustive]
    Diverged {
        /// The peer with the other branch.
        from: NodeId,
        /// The last entry that both have.
        after: Mark,
    },
    /// A peer's configuration conflicts with this node's. Replication continues; see [`Error::Mismatch`].
    #[non_exhaustive]
    Mismatch {
        /// The peer.
        node: NodeId,
        /// The field of [`Config`](super::Config).
        field: &'static str,
    },
}
