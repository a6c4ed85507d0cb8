//! The messages that nodes send each other. [`wire`](crate::types::wire) encodes them.

pub(crate) mod addresses;
pub(crate) mod control;
pub(crate) mod exchange;
pub(crate) mod handshake;
pub(crate) mod losses;
pub(crate) mod mark;

use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{BootId, NodeId, StoreId};
use quorate_storage::{Key, KeyspaceId};

use self::control::Control;
use self::exchange::Exchange;
use self::handshake::{Hello, Ping};
use crate::types::error::Refusal;
use crate::types::keyspace::Manner;
use crate::types::roster::Roster;
use crate::types::session::Dependencies;
use crate::types::version::Ordinal;
use crate::types::view::View;

/// A message from one node to another. A driver passes it from the sender's
/// [`Output::Send`](crate::protocol::Output::Send) to the recipient's
/// [`Input::Message`](crate::protocol::Input::Message), with [`encode`](Self::encode) and
/// [`decode`](Self::decode) if it crosses a network.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The sender's store ID, to which its acknowledgements are bound.
    pub(crate) store: StoreId,
    /// The sender's epoch.
    pub(crate) epoch: Epoch,
    pub(crate) body: Body,
}

/// The version of the cluster configuration. Acknowledgements from different epochs are not counted together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Epoch {
    /// The epoch of the [`View`].
    pub view: u64,
    /// The hash of the roster, which has each node's store ID.
    pub roster: u64,
}

/// Matches a reply to its request: one round of one operation in one process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct CallId {
    /// The coordinator's process incarnation.
    pub(crate) boot: BootId,
    /// The operation.
    pub(crate) operation: u64,
    /// The round of the operation. Answers to another round are not counted.
    pub(crate) attempt: u32,
}

impl CallId {
    /// The read before a tombstone purge counts its attempts from here, so that replicas can recognise it.
    pub(crate) const PURGE_ATTEMPT: u32 = 1 << 31;
}

/// The sender and header of a [`Body::Request`].
pub(crate) struct Request {
    pub(crate) from: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) call: CallId,
    pub(crate) key: Key,
    pub(crate) manner: Manner,
}

/// The sender and header of a [`Body::Reply`].
#[derive(Clone, Copy)]
pub(crate) struct Reply {
    pub(crate) from: NodeId,
    pub(crate) store: StoreId,
    pub(crate) epoch: Epoch,
    pub(crate) call: CallId,
}

/// What a [`Message`] says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Body {
    /// A request from a coordinator to a replica.
    Request {
        /// The request ID.
        call: CallId,
        /// The key.
        key: Key,
        /// The consistency mode that the coordinator expects.
        manner: Manner,
        /// The requested action.
        ask: Ask,
    },
    /// A replica's reply.
    Reply {
        /// The request ID.
        call: CallId,
        /// The result.
        answer: Answer,
    },
    /// A newer view.
    View(View),
    /// The sender's roster.
    Roster(Roster),
    /// Registers the sender's store ID, replacing any earlier one.
    Register {
        /// The generation that the sender claims.
        generation: u32,
    },
    /// What a node on the previous release sends to a source of its state transfer that it has not met. It gets
    /// no page: the sender pulls again after the handshake, and then names the records that it wants.
    Pull {
        /// The state transfer's ID.
        fill: u64,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The first key, inclusive.
        from: Bytes,
        /// The size limit in bytes. The first record is returned even if it is larger.
        bytes_max: u32,
    },
    /// Reports the sender's state transfer progress.
    Standing {
        /// The latest view epoch for which the sender has caught up.
        filled: u64,
        /// Whether the recipient should report its own progress.
        asks: bool,
    },
    /// An anti-entropy message about the keys of one replica set.
    Compare {
        /// The initiator's session ID.
        session: u64,
        /// The replica set, sorted.
        set: Vec<NodeId>,
        /// The message's role in the session.
        say: Say,
        /// The encoded [`reconcile`](quorate_storage::reconcile) message.
        bytes: Bytes,
    },
    Hello(Box<Hello>),
    /// A hello, or the answer to one, from a peer whose release is too old to work with.
    Outdated,
    Ping(Ping),
    /// Echoes a ping. The mark is omitted if it was not recorded.
    Pong(Ping),
    List(List),
    Listed(Listed),
    Control(Box<Control>),
    Exchange(Box<Exchange>),
}

impl From<Control> for Body {
    fn from(control: Control) -> Self {
        Self::Control(Box::new(control))
    }
}

impl From<Exchange> for Body {
    fn from(exchange: Exchange) -> Self {
        Self::Exchange(Box::new(exchange))
    }
}

/// Requests up to `limit` keys, from `from` on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct List {
    pub(crate) id: u64,
    pub(crate) from: Key,
    pub(crate) limit: u32,
    /// How many of those keys should come with their records. A node on the previous release sends none.
    pub(crate) records: u32,
    /// No record is wanted for this key or a later one.
    pub(crate) records_end: Option<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Listed {
    pub(crate) id: u64,
    pub(crate) keys: Vec<Bytes>,
    /// The first key that was not examined, unless the keyspace has ended.
    pub(crate) next: Option<Bytes>,
    /// The durable records of the first keys. One that the sender leaves out is empty.
    pub(crate) records: Vec<Bytes>,
}

/// The role of an anti-entropy message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Say {
    /// A message from the initiator.
    Question,
    /// A reply from the responder.
    Answer,
    /// The initiator's final request for the records that it lacks.
    Request,
}

/// A coordinator's request to a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Ask {
    /// Return the record.
    Read,
    /// Return the record's digest.
    Digest,
    /// Return the register's tag.
    Tag,
    /// Merge this record into the stored one.
    Write {
        /// The record.
        record: Bytes,
    },
    /// Assign a dot (a unique version) to a causal write, and store it.
    Mint {
        /// The writer's causal context.
        context: Box<VersionVector>,
        /// IDs of up to 80 observed writes that may reappear under a second dot.
        writes: Vec<u64>,
        /// The value; `None` deletes.
        value: Option<Bytes>,
        /// The writer's session dependencies.
        dependencies: Dependencies,
        /// Whether another replica was also asked and may assign a second dot.
        is_doubled: bool,
    },
    /// Paxos phase 1: promise a ballot.
    Prepare {
        /// The ballot.
        ballot: Ordinal,
    },
    /// Paxos phase 2: accept a proposal.
    Accept {
        /// The value, its ballot, and the latest change of up to eight proposers.
        proposal: Bytes,
        /// The next ballot to promise, which lets the same proposer skip phase 1.
        promise: Option<Ordinal>,
    },
    /// Store a hint for an unreachable replica.
    Hint {
        /// The target replica.
        owner: NodeId,
        /// The record.
        record: Bytes,
    },
    /// Purge a tombstone if it is unchanged.
    Purge {
        /// The digest of the record.
        digest: u128,
    },
}

/// A replica's reply to a coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    /// The record, if any. For [`Ask::Mint`], the durable record that includes the new value.
    Record(Option<Bytes>),
    /// The record's digest; zero without one.
    Digest(u128),
    /// The register's tag.
    Tag(Ordinal),
    /// The write, acceptance, hint or purge is durable.
    Done,
    /// The ballot is promised. Carries the previously accepted record, if any.
    Promised(Option<Bytes>),
    /// The replica has promised this competing ballot.
    Outbid(Ordinal),
    /// For [`Ask::Write`]: the stored last-writer-wins value has a later timestamp.
    Later {
        /// The stored value's timestamp.
        stamp: HybridStamp,
        /// A lower bound on how long the replica has held it. Only a coordinator on the previous release reads it.
        held: Duration,
    },
    /// For [`Ask::Write`] of a last-writer-wins value: the replica has yet to get back the records of a lost
    /// disk, so it may have acknowledged a later timestamp than it knows.
    CatchingUp {
        /// The stored value's timestamp if that is later. Otherwise the write is durable.
        later: Option<HybridStamp>,
    },
    /// The replica rejected the request.
    Refused(Refusal),
}

impl Refusal {
    /// Whether the replica would refuse a retry too.
    pub(crate) fn is_final(self) -> bool {
        use Refusal::*;
        match self {
            Manner(_) | Keyspace | TooLarge | Malformed | Context | Drift | Damaged | Changed => true,
            StaleView | OwnerBehind | StaleRoster | Filling | NotOwner | Overloaded | Behind | Restored => {
                false
            }
        }
    }
}
