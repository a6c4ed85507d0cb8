//! Raft messages. [`wire`](crate::wire) defines their encoding.

use bytes::Bytes;
use quorate_core::{BootId, StoreId};

use crate::types::entry::{Entry, EntryId, Index, Term};
use crate::types::stored::{SnapshotMeta, Standing};

/// A Raft message between two nodes of a group.
///
/// The transport identifies the sender. The message travels in an
/// [`Envelope`](crate::engine::Envelope).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The sender's term. For [`Payload::PreVote`], the term of the proposed election.
    pub term: Term,
    /// The sender's store ID.
    pub store: StoreId,
    /// A byte of the layout that has no effect.
    pub standing: Standing,
    /// The request or reply.
    pub payload: Payload,
}

/// The request or reply in a [`Message`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Payload {
    /// Asks whether the receiver would grant a vote, without changing its term (Ongaro's thesis, section
    /// 9.6).
    PreVote {
        /// The candidate's last entry.
        last: EntryId,
    },
    /// The reply to [`Payload::PreVote`].
    PreVoteReply {
        /// The term of the proposed election.
        round: Term,
        /// Whether the sender would grant its vote.
        granted: bool,
    },
    /// RequestVote: asks for a vote in the message's term (Raft, section 5.2).
    #[doc(alias = "RequestVote")]
    Vote {
        /// The candidate's last entry.
        last: EntryId,
    },
    /// The reply to [`Payload::Vote`].
    VoteReply {
        /// Whether the vote is granted. A granted vote is already durable.
        granted: bool,
    },
    /// AppendEntries: replicates the entries after `previous` (Raft, section 5.3).
    #[doc(alias = "AppendEntries")]
    Append {
        /// The entry before the first of `entries`.
        previous: EntryId,
        /// The leader's commit index.
        commit: Index,
        /// The entries; empty in a probe.
        entries: Vec<Entry>,
    },
    /// The follower's log matches the leader's, and is durable, up to `matched`.
    AppendAccepted {
        /// The last index that is certain to match.
        matched: Index,
    },
    /// The follower has another entry, or none, at `previous`.
    AppendRejected {
        /// The index of `previous` in the rejected append.
        previous: Index,
        /// The follower's last entry that could match: its index and term are at most those of the append's
        /// `previous`.
        hint: EntryId,
    },
    /// Advances the commit index when there is no append to carry it. It has no reply; the next heartbeat
    /// repeats it.
    Commit {
        /// The last committed entry that the receiver is known to hold.
        id: EntryId,
    },
    /// Asserts leadership, and asks the follower to confirm it.
    Heartbeat {
        /// The last committed entry that the receiver is known to hold.
        commit: EntryId,
        /// The number of the confirmation round.
        round: u64,
    },
    /// Confirms the leader of this term, or reports a newer term to a deposed one.
    HeartbeatReply {
        /// The round that is confirmed.
        round: u64,
        /// The follower's last index, durable or not.
        last: Index,
    },
    /// InstallSnapshot: one chunk, for a follower that needs entries which the leader has compacted.
    #[doc(alias = "InstallSnapshot")]
    Snapshot {
        /// The snapshot's last entry and configuration.
        meta: SnapshotMeta,
        /// The snapshot's size in bytes.
        total: u64,
        /// The chunk's byte offset.
        offset: u64,
        /// The chunk; empty in a probe.
        data: Bytes,
    },
    /// The reply to [`Payload::Snapshot`].
    SnapshotReply {
        /// The last entry that the snapshot covers.
        last: EntryId,
        /// The state of the transfer.
        progress: SnapshotProgress,
    },
    /// Forwards proposals to the leader of the message's term. A copy that arrives in a later term is dropped
    /// without a reply, so a command is appended at most once.
    Forward {
        /// The sender's process incarnation.
        boot: BootId,
        /// The request's number within that incarnation, from one.
        sequence: u64,
        /// The commands.
        commands: Vec<Bytes>,
    },
    /// The reply to [`Payload::Forward`]. Accepted commands have consecutive indexes in the leader's term.
    Forwarded {
        /// As in the request.
        boot: BootId,
        /// As in the request.
        sequence: u64,
        /// The first command's index, or `None` if the leader refused them all.
        first: Option<Index>,
    },
    /// Asks the leader for the index at which a read is linearizable (Ongaro's thesis, section 6.4).
    ReadIndex {
        /// The sender's process incarnation.
        boot: BootId,
        /// The request's number within that incarnation.
        sequence: u64,
    },
    /// The reply to a [`Payload::ReadIndex`] and to earlier ones of the same incarnation.
    ReadIndexReply {
        /// As in the request.
        boot: BootId,
        /// As in the request.
        sequence: u64,
        /// The index to apply before reading, or `None` if the replying node is not the leader.
        index: Option<Index>,
    },
}

/// The state of a snapshot transfer on the follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotProgress {
    /// The number of contiguous bytes received from the start.
    Received(u64),
    /// The snapshot is installed and durable, or was not needed.
    Installed,
    /// The snapshot exceeds the follower's `snapshot_bytes_max`.
    Refused,
}
