//! A message between nodes, and its contents.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId};

use crate::types::entry::{EntryId, Index, Term};
use crate::types::identity::Instance;
use crate::types::membership::{Configuration, Report};
use crate::types::message::Message;

/// An opaque message between two nodes of a group, for custom links and drivers.
///
/// Pass it on as it is within a process. Between processes, use [`encode`](Self::encode) and
/// [`decode`](Self::decode).
#[doc(alias = "message")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope(pub(crate) Contents);

impl Envelope {
    /// The Raft message inside, or `None` for a cluster management message. It is for simulations.
    #[doc(hidden)]
    pub fn message(&self) -> Option<&Message> {
        match &self.0 {
            Contents::Raft(_, message) => Some(message),
            Contents::Control(..) => None,
        }
    }

    /// Whether it answers a hello, a vocabulary or a request for a digest.
    pub(crate) fn is_control_reply(&self) -> bool {
        let Contents::Control(_, message) = &self.0 else { return false };
        matches!(
            message.control,
            Control::Hello(Hello { is_reply: true, .. })
                | Control::Digest(..)
                | Control::Vocabulary { is_reply: true, .. }
        )
    }

    /// The message inside, if it is a step of a transcoding.
    pub(crate) fn transcoding(&self) -> Option<&Transcoding> {
        let Contents::Control(_, message) = &self.0 else { return None };
        if let Control::Transcoding(step) = &message.control { Some(step) } else { None }
    }

    pub(crate) fn pulse(&self) -> Pulse {
        match &self.0 {
            Contents::Raft(header, _) => header.pulse,
            _ => Pulse::None,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Contents {
    Raft(Header, Message),
    Control(Header, Box<ControlMessage>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Header {
    pub(crate) instance: Option<Instance>,
    pub(crate) log: LogState,
    /// The store that the sender takes the receiver to have.
    pub(crate) receiver: Option<StoreId>,
    /// From a leader: the last entry that `receiver` acknowledged. Its term is zero if it is compacted.
    pub(crate) acknowledged: EntryId,
    /// The leader asked for this election, so voters do not wait for it to time out.
    pub(crate) transfer: bool,
    /// The lease that a heartbeat asks for or its reply grants, in milliseconds. Zero for none.
    pub(crate) lease_ms: u32,
    pub(crate) pulse: Pulse,
}

/// Marks the heartbeats of a group that may sleep, and their replies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Pulse {
    #[default]
    None = 0,
    /// No read waits for it, so the links may delay it briefly.
    Periodic = 1,
    /// The same, and the leader now sleeps.
    Last = 2,
}

/// Whether the sender holds any entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum LogState {
    Empty = 0,
    Unsynced = 1,
    #[default]
    Durable = 2,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ControlMessage {
    pub(crate) term: Term,
    pub(crate) store: StoreId,
    pub(crate) control: Control,
}

/// All but `Hello`, `Query`, `Report`, `Repair` and `StopCheck` are valid only in the term in which they were
/// sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Control {
    Hello(Hello),
    /// Asks the leader for a `Report`.
    Query {
        boot: BootId,
        sequence: u64,
    },
    Report {
        boot: BootId,
        sequence: u64,
        report: Report,
    },
    /// Asks the leader to append this if its own configuration still has the same version.
    Configure(Configuration),
    /// Asks the leader to hand over to this node.
    Transfer(NodeId),
    /// Asks a follower to stop forwarding proposals before a transfer.
    Drain,
    Drained,
    /// Tells the leader how many bytes of snapshot chunks it may have in flight.
    SnapshotWindow(u64),
    /// The sender's transport sees two processes with this node ID.
    Duplicate(NodeId),
    /// Asks a sleeping leader for heartbeats.
    Wake,
    /// Tells the transfer's target to start an election (Ongaro's thesis, section 3.10), if its log still
    /// ends at this index.
    TimeoutNow(Index),
    /// A `ReadIndex` that the leader may answer from its lease.
    LeaseRead {
        boot: BootId,
        sequence: u64,
    },
    /// Asks for the digest of the state at this index.
    Verify(Index),
    /// The reply: the tag of the sender's program and its digest, if it could compute one.
    Digest(Index, Option<(u32, u64)>),
    /// Announces that this node's digest differed.
    Diverged(Index, NodeId),
    Repair(Repair),
    Comparison(Comparison),
    Dispute(Dispute),
    /// A step of the check with this number.
    StopCheck(u64, StopCheck),
    /// The encoded fields and variants of the sender's command type. It is valid in any term.
    Vocabulary {
        boot: BootId,
        is_reply: bool,
        bytes: Bytes,
    },
    /// Replaces `Payload::Forwarded` if some commands are unfit. The leader has appended the others from
    /// index `first` on, unless that is `None`.
    PartlyForwarded {
        boot: BootId,
        sequence: u64,
        first: Option<Index>,
        /// The unfit commands, by their position in the forward.
        unfit: BTreeMap<u32, Unfit>,
    },
    Transcoding(Transcoding),
}

/// The steps by which the oldest members transcode a newer node's commands. They go only to a peer with
/// [`Hello::WITH_VOCABULARY`]. `boot` is the proposer's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Transcoding {
    /// From a leader, which has appended none of this forward: one of the `oldest` members must transcode it
    /// first. If there are none, the leader cannot tell yet which members those are.
    Returned { boot: BootId, sequence: u64, oldest: Vec<NodeId>, commands: Vec<Bytes> },
    /// It is valid in any term. Only a program with a lower application version than `version` replies.
    Request { boot: BootId, number: u64, version: u32, commands: Vec<Bytes> },
    /// It is valid in any term. It has the results of the first commands, or the reasons why the sender
    /// refuses them.
    Reply { boot: BootId, number: u64, version: u32, results: Vec<Result<Transcoded, String>> },
    /// Replaces `Payload::Forward` for transcoded commands.
    Forward { boot: BootId, sequence: u64, transcoder: Program, commands: Vec<Bytes> },
}

impl Transcoding {
    /// About the size of its commands in a message.
    #[cfg(feature = "driver")]
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Returned { commands, .. }
            | Self::Request { commands, .. }
            | Self::Forward { commands, .. } => commands.iter().map(|command| command.len() + 32).sum(),
            Self::Reply { results, .. } => results
                .iter()
                .map(|result| result.as_ref().map_or_else(String::len, Transcoded::bytes) + 32)
                .sum(),
        }
    }
}

/// A proposal as an older program encodes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Transcoded {
    pub(crate) proposal: Bytes,
    /// The fields that the older program lacks.
    pub(crate) ignored_fields: Vec<String>,
}

impl Transcoded {
    pub(crate) fn bytes(&self) -> usize {
        self.proposal.len() + self.ignored_fields.iter().map(|field| field.len() + 4).sum::<usize>()
    }
}

/// A member, and the application version that it has run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Program {
    pub(crate) node: NodeId,
    pub(crate) version: u32,
}

/// Why a leader keeps a command out of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Unfit {
    pub(crate) reason: String,
    /// The members that cannot decode the command.
    pub(crate) members: Vec<NodeId>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StopCheck {
    /// The sender asks whether the voters could do without it. With `reserves`, it also implies `Absent`.
    Request { reserves: bool },
    /// To all voters: the sender is ready, and has just synced its log up to `last`. `version` is that of its
    /// configuration.
    Ready { origin: NodeId, leader: NodeId, version: Index, commit: Index, last: Index, applied: Index },
    /// To a leader, for each heartbeat: the sender may stop, or its disk has stalled.
    Absent,
    /// To the origin: the sender has received this node's `Ready`.
    Heard(NodeId),
    /// To the origin: the sender cannot be counted on.
    Unready(Obstacle),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    Unhealthy = 0,
    Changing = 1,
    /// Its own reservation is undecided.
    Reserving = 2,
    Stopping = 3,
}

/// Sent only after damage or divergence, and repeated while that lasts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Repair {
    /// From a leader: a quorum has another digest than the receiver at this index.
    Contradicted(Index),
    /// The sender needs a snapshot from this index on.
    Quarantined(Index),
    /// Asks the leader for a blank entry, unless its log reaches this index.
    Extend(Index),
    /// The sender's log is corrupt. It asks whether there is a quorum without it.
    LogDamaged(BootId),
    /// The leader's answer that there is.
    Confirmed(BootId),
    /// Any member's answer that too many voters have lost or damaged logs. It counts only while the receiver
    /// stays unrepaired.
    MajorityLost(BootId),
}

/// Reports and resolves a dispute.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Dispute {
    /// From a leader: some replicas differ, and no quorum has the same state. The receiver refuses users'
    /// calls.
    Open,
    /// From a leader whose state is kept: the receiver is to back up its own, once for the resolution with
    /// this number.
    BackUp(u64),
    /// The answer that the backup is durable.
    BackedUp(u64),
    /// The answer that it could not be written.
    BackupFailed(u64),
    /// From that leader: the receiver, which gave a digest at this index, is to enter quarantine.
    Rebuild(Index),
    /// From that leader: all reachable members have its state.
    Resolved,
}

/// The messages by which a node that has started with data has its state compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Comparison {
    /// The sender wants a verdict. It has the index of the last digest that its process gave, or zero.
    Request(Index),
    /// From a leader: no quorum contradicts that digest. With zero, the leader compares nothing.
    Passed(Index),
    /// The same, but the other digests differ and are of other application versions.
    Unmatched(Index),
    /// From a leader: its round at this index is still open. The receiver answers, or repeats its answer.
    /// With zero, the leader has only received the request.
    Running(Index),
    /// From a leader: a quorum has this digest at this index. The tag is that of one of them.
    Agreed(Index, (u32, u64)),
}

/// Introduces a node to a peer that it has no working contact with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    pub(crate) is_reply: bool,
    /// One of the constants of this type. Any other number below 5 is that of an older protocol.
    pub(crate) format: u8,
    /// The version of the sender's configuration.
    pub(crate) version: Index,
    pub(crate) address: String,
    pub(crate) receiver_is_member: bool,
    pub(crate) bootstrap: Vec<NodeId>,
    /// The sender voted for this node, which may have formed a cluster since. Only the previous release acts
    /// on it.
    pub(crate) awaits: Option<NodeId>,
    pub(crate) joining: bool,
    pub(crate) has_leader: bool,
    pub(crate) predecessors: Vec<Instance>,
    /// The previous release leaves it out of a greeting until its log has a configuration of format 2.1.
    pub(crate) profile: Option<Profile>,
}

impl Hello {
    /// The sender's commands have no names, so it describes and transcodes none.
    pub(crate) const WITHOUT_VOCABULARY: u8 = 3;
    /// The sender exchanges [`Control::Vocabulary`], and takes part in [`Transcoding`].
    pub(crate) const WITH_VOCABULARY: u8 = 5;

    pub(crate) fn has_vocabulary(&self) -> bool {
        self.format >= Self::WITH_VOCABULARY
    }

    pub(crate) fn has_supported_format(&self) -> bool {
        self.format == Self::WITHOUT_VOCABULARY || self.has_vocabulary()
    }
}

/// A node's application version and clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Profile {
    pub(crate) application: u32,
    /// The sender's wall clock in nanoseconds since the Unix epoch, if its driver reports one.
    pub(crate) wall: Option<u64>,
}
