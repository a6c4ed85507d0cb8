//! Inputs and outputs of the sans-IO state machine.

use bytes::Bytes;
use quorate_core::{NodeId, StoreId, Time};
use quorate_storage::io::{Urgency, WriteId};
use quorate_storage::{Key, KeyspaceId, Scanned, StateName, Write};

use crate::types::message::Message;
use crate::types::operation::{Failure, Operation, OperationId, Success};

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
    /// The wall clock, as time since the Unix epoch. Send it at startup and about once a second; the node
    /// extrapolates in between. Last-writer-wins writes fail until the first reading.
    Wall(Time),
    /// A client operation, answered by exactly one [`Output::Reply`].
    Operate {
        /// An ID chosen by the driver, unique within this process incarnation.
        id: OperationId,
        /// The operation.
        operation: Operation,
    },
    /// The result of an [`Output::Load`].
    Loaded {
        /// Copied from the request.
        key: Key,
        /// The record; `None` if there is none.
        record: Option<Bytes>,
    },
    /// The result of an [`Output::Scan`].
    Scanned {
        /// Copied from the request.
        id: ScanId,
        /// The records.
        scanned: Scanned,
    },
    /// This write and all earlier ones are durable. It is enough to report the newest.
    Persisted(WriteId),
    /// The result of an [`Output::KeepHint`]. With a durable hint log, send it after the sync.
    HintKept {
        /// Copied from the request.
        id: HintId,
        /// Whether the hint was stored; `false` if there was no space.
        kept: bool,
    },
    /// Replays a hint to its target. Answered by [`Output::Replayed`].
    Replay {
        /// An ID chosen by the hint queue.
        id: HintId,
        /// The target replica.
        owner: NodeId,
        /// The key.
        key: Key,
        /// The record.
        record: Bytes,
    },
    /// Submits a view without a procedure. A node on the previous release can do that, and the tests stand in for
    /// one.
    #[cfg(any(test, feature = "testing"))]
    #[doc(hidden)]
    View(crate::types::view::View),
    /// Stop waiting for a node that is dead or has also lost its storage, as `Store::forsake` does. Writes
    /// that only the lost nodes held are given up, even if a quorum acknowledged them.
    Forsake(NodeId),
    /// The failure detector's verdict on a node changed.
    Suspicion {
        /// The monitored node.
        node: NodeId,
        /// Whether it is suspected to have failed.
        suspected: bool,
    },
}

/// An action that a [`Node`](crate::protocol::Node) requests from its driver. Execute outputs in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message. It may be lost.
    Send {
        /// The recipient, which is never this node.
        to: NodeId,
        /// The message.
        message: Message,
        /// The transport lane to use.
        urgency: Urgency,
    },
    /// Write the batch, sync, then send [`Input::Persisted`]. Keep writes in order, and stop the node if one
    /// fails.
    Persist {
        /// The ID to report on completion.
        id: WriteId,
        /// The writes to apply atomically.
        batch: Vec<Write>,
    },
    /// Read a record and send [`Input::Loaded`]. The read must see all earlier writes.
    Load {
        /// The key.
        key: Key,
    },
    /// Scan part of a keyspace and send [`Input::Scanned`]. The scan must see all earlier writes.
    Scan {
        /// An ID that the reply repeats.
        id: ScanId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The first key, inclusive.
        from: Bytes,
        /// The size limit in bytes. The first record is returned even if it is larger.
        bytes_max: usize,
    },
    /// Store a hint for an unreachable replica and send [`Input::HintKept`].
    KeepHint {
        /// An ID that the reply repeats.
        id: HintId,
        /// The target replica.
        owner: NodeId,
        /// The key.
        key: Key,
        /// The record. A later hint for the same replica and key must be stored too or merged, not
        /// substituted.
        record: Bytes,
    },
    /// The result of an [`Input::Replay`].
    Replayed {
        /// Copied from the request.
        id: HintId,
        /// Whether the hint was delivered. If not, retry later.
        delivered: Delivery,
    },
    /// The result of a client operation.
    Reply {
        /// The operation's ID.
        id: OperationId,
        /// The result.
        result: Result<Success, Failure>,
    },
    /// An event for logs and metrics.
    Event(Event),
}

/// Identifies a scan within a process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ScanId(pub u64);

/// Identifies a hint within a process incarnation. The node assigns it for storing, the hint queue for
/// replay.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct HintId(pub u64);

/// The result of replaying a hint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Delivery {
    /// The target stored the record. If it no longer replicates the key, a current replica did.
    Done,
    /// The target rejected this hint and would do so again: the keyspace is unknown or the record is too
    /// large.
    Refused,
    /// The target did not answer, or cannot accept hints now.
    Unanswered,
}

/// Whether the node has caught up, and for which view.
pub(crate) const STATE_STANDING: StateName = StateName(1);
/// The upper bound of the reserved ordinals.
pub(crate) const STATE_ORDINALS: StateName = StateName(2);
/// The upper bound of the reserved timestamps.
pub(crate) const STATE_CLOCK: StateName = StateName(3);
/// The view.
pub(crate) const STATE_VIEW: StateName = StateName(4);
/// The roster.
pub(crate) const STATE_ROSTER: StateName = StateName(5);

/// The greatest counter of ballots and tags whose registers were removed.
pub(crate) const STATE_FLOOR: StateName = StateName(6);
/// The actor under which dots are assigned, and the greatest purged dot.
pub(crate) const STATE_DOTS: StateName = StateName(7);
/// The progress of a state transfer.
pub(crate) const STATE_FILLING: StateName = StateName(8);
/// This store's recent process incarnations, and the peers' marks.
pub(crate) const STATE_MARKS: StateName = StateName(9);
/// Empty. After a rollback, it tells the previous release that all members read self-describing values.
pub(crate) const STATE_ENCODING: StateName = StateName(10);
/// The plan of the latest view that had one, after that view's epoch.
pub(crate) const STATE_PLAN: StateName = StateName(11);
/// This node's votes on the next view.
pub(crate) const STATE_VOTES: StateName = StateName(12);
/// The losses that the operator has accepted.
pub(crate) const STATE_LOSSES: StateName = StateName(13);
/// The addresses that peers have advertised.
pub(crate) const STATE_ADDRESSES: StateName = StateName(14);
/// The keys that may have lost their latest write.
pub(crate) const STATE_LOST: StateName = StateName(17);
/// One byte, which is 1 from when the node finds a cluster behind its seed until it is a member or is
/// removed.
pub(crate) const STATE_JOINING: StateName = StateName(18);
/// Empty. After a rollback, it tells the previous release that all members read record format 2.
pub(crate) const STATE_FEATURES: StateName = StateName(19);
/// A list of 8-byte node IDs: the members whose sets, maps and counters a restored node has yet to merge.
pub(crate) const STATE_UNMERGED: StateName = StateName(20);
/// The keyspaces and their names.
pub(crate) const STATE_CATALOG: StateName = StateName(21);
/// The 8-byte ID of the last process incarnation that was shut down. It is that incarnation's last write.
pub(crate) const STATE_STOPPED: StateName = StateName(22);
/// An 8-byte upper bound of the timestamps of the last-writer-wins records that were stored here.
pub(crate) const STATE_STAMPS: StateName = StateName(23);

/// An event for logs and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The node adopted a new membership view.
    View {
        /// The view's epoch.
        epoch: u64,
    },
    /// State transfer finished: the node holds its keys for this view and no longer delays a membership
    /// change.
    Filled {
        /// The view's epoch.
        epoch: u64,
    },
    /// State transfer to this node started, because it is new or lost its storage.
    Filling {
        /// The view's epoch.
        epoch: u64,
    },
    /// A node returned with new storage.
    Replaced {
        /// The node.
        node: NodeId,
        /// Its new store ID.
        store: StoreId,
    },
    /// Read repair sent a record to stale replicas.
    Repaired {
        /// The key.
        key: Key,
        /// The number of stale replicas.
        owners: usize,
    },
    /// Anti-entropy found differences from a peer and is exchanging the records.
    Compared {
        /// The peer.
        peer: NodeId,
        /// The number of record versions that only this node holds.
        ours: usize,
        /// The number that only the peer holds.
        theirs: usize,
    },
    /// A stored record is corrupt, or this node timestamped it while its clock was wrong. The node fetches it
    /// from the other replicas.
    Damaged {
        /// Its key.
        key: Key,
    },
    /// State transfer found a whole quorum of a key's replicas corrupt or unreachable, or had to decide on a
    /// record that one of them has from the far future. The key's latest write may be lost. Check it, and
    /// write it again. Of a transfer's corrupt keys beyond the first 4,096, only 64 are named.
    #[non_exhaustive]
    Lost {
        /// The key.
        key: Key,
    },
    /// The keyspace's [`MergeFn`](quorate_storage::MergeFn) panicked, or a value does not fit its type. That
    /// value remains a sibling.
    Unmerged {
        /// The key.
        key: Key,
    },
    /// An invalid message or view was dropped.
    Refused {
        /// The sender.
        from: NodeId,
        /// Why it was dropped.
        reason: &'static str,
    },
    /// A peer's handshake shows a setting that differs from this node's.
    Mismatch {
        /// The peer.
        peer: NodeId,
        /// The [`Config`](crate::Config) field, or `"cluster"` if the peer's storage belongs to another
        /// cluster. It is `"release"` if the peer's release is too old to work with this one.
        field: &'static str,
        /// Whether the two nodes refuse to work together. They do for `"cluster"`, `"release"`, `"view"` and
        /// `"strategy"`.
        is_rejected: bool,
    },
    /// This node's storage is an old copy or a replaced volume: a peer has seen a later state. The node
    /// catches up by state transfer before it serves reads or votes again.
    RolledBack {
        /// The peer.
        peer: NodeId,
    },
}
