//! The errors of starting a node and of its calls.

mod admin;
mod misconfiguration;

use quorate_core::NodeId;
#[doc(no_inline)]
pub use quorate_core::{HasOutcome, InvalidConfig, Outcome};

pub use self::admin::{AdminError, UnusableAddress};
pub use self::misconfiguration::Misconfiguration;
use crate::types::state_machine::CommandError;
use crate::types::storage_error::StorageError;
pub use crate::types::wire::error::WireError;

/// A failed proposal. Check [`outcome`](Self::outcome) before retrying.
///
/// ```
/// use quorate_raft::error::Outcome;
/// use quorate_raft::ProposeError;
///
/// assert_eq!(ProposeError::NoLeader.outcome(), Outcome::NotDone); // safe to retry
/// // A retry may apply it twice.
/// assert_eq!(ProposeError::TimedOut.outcome(), Outcome::Unknown);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// Not committed: no leader was known before the proposal's deadline.
    #[error("not committed: no leader within proposal_timeout; check that a majority is reachable")]
    NoLeader,
    /// Not committed: the named queue limit was reached. Retry with backoff.
    #[error("not committed: queue limit reached ({0}); retry with backoff")]
    Overloaded(&'static str),
    /// Not committed: the command is larger than [`Config::command_bytes_max`](crate::Config).
    #[error("not committed: the command has {len} bytes, over the limit of {max} (command_bytes_max)")]
    TooLarge {
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// Not committed: the command failed to encode, or to decode from its own encoding.
    #[error("not committed: {0}")]
    Encode(CommandError),
    /// Not committed, and never will be: another leader's entry took its place in the log.
    #[error("not committed: a new leader replaced the entry; it is safe to retry")]
    LeaderChanged,
    /// Unknown: the proposal may have been appended, and no answer came before its deadline.
    #[error("outcome unknown: the proposal timed out and may still take effect; check before retrying")]
    TimedOut,
    /// Unknown: the leader changed before it answered the forwarded proposal.
    #[error(
        "outcome unknown: the leader changed and the command may still take effect; check before retrying"
    )]
    LeaderLost,
    /// Unknown: a snapshot covered the entry, or its index was applied before the leader's reply arrived.
    #[error(
        "outcome unknown: the command may have been applied, but its result was lost; check before retrying"
    )]
    Overtaken,
    /// Unknown: the node stopped while the proposal was pending.
    #[error("outcome unknown: the node stopped and the command may still take effect; check before retrying")]
    Stopped,
    /// Not committed: the node had already stopped.
    #[error("not committed: the node is not running; retry on another node")]
    NotRunning,
    /// Not committed: the node has no leader, for a reason that needs an operator.
    #[error("not committed: {0}")]
    Misconfigured(Misconfiguration),
    /// Not committed: this node is too far behind the leader to apply the command within `proposal_timeout`.
    #[error("not committed: this node is still catching up with the leader; retry later or on another node")]
    CatchingUp,
    /// Not committed: the state machine lacks what the request needs.
    #[error("not committed: {0}")]
    Unsupported(&'static str),
    /// Unknown: the session has expired, was closed or never existed. This attempt was not applied, but an
    /// earlier one may have been.
    #[error(
        "outcome unknown: the session has expired or was closed, and an earlier attempt may have taken effect; check, \
         then open a new session"
    )]
    SessionExpired,
    /// Unknown: the session has applied a later command. This attempt was not applied, but an earlier one may
    /// have been.
    #[error(
        "outcome unknown: the session has already applied command {latest}, and no longer knows about {sequence}; \
         send a session's commands one at a time"
    )]
    #[non_exhaustive]
    Superseded {
        /// The number of the refused command.
        sequence: u64,
        /// The number of the session's latest command.
        latest: u64,
    },
    /// Done: the command was applied earlier, but its response failed to encode or decode, or was dropped for
    /// [`session_bytes_max`](crate::Config::session_bytes_max).
    #[error(
        "the command took effect, but its response was not kept; check the state machine's response codec, and \
         session_bytes_max"
    )]
    ResponseLost,
    /// Not committed: the command [needs a version](crate::StateMachine::required_version) that the cluster
    /// has not committed.
    #[error(
        "not committed: the command needs application version {required}, but the cluster has {current}; {}",
        version_remedy(*required, *is_manual)
    )]
    #[non_exhaustive]
    VersionRequired {
        /// The version that the command needs.
        required: u32,
        /// The version that the cluster has committed.
        current: u32,
        /// Whether the node that refused the command has
        /// [`manual_version_commit`](crate::Config::manual_version_commit).
        is_manual: bool,
    },
    /// Not committed: some members could not decode the command, for example because their program lacks its
    /// variant. The command can succeed once those members are upgraded. See
    /// [changing the state machine](crate::manual::changing_the_state_machine).
    #[error(
        "not committed: the members {} cannot decode the command, because {reason}; run the same program on all members first",
        members.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
    )]
    #[non_exhaustive]
    Incompatible {
        /// What those members lack, or the error of their decoder.
        reason: String,
        /// The members that cannot decode the command.
        members: Vec<NodeId>,
    },
    /// Not committed: this node is [quarantined](crate::manual::repair).
    #[error(
        "not committed: this node is quarantined until its damaged data is rebuilt; retry on another node"
    )]
    Quarantined,
    /// Not committed: the replicas are in a [dispute](crate::manual::repair#disputes).
    #[error("not committed: {DISPUTE}")]
    Disputed,
}

impl From<CommandError> for ProposeError {
    fn from(error: CommandError) -> Self {
        Self::Encode(error)
    }
}

/// The cause and the remedy, for errors and health checks.
pub(crate) const DISPUTE: &str = "the replicas' states differ and no majority has the same one, so calls are refused; start any \
    missing voter, or choose the state to keep with `quorate-admin keep-replica`";

impl ProposeError {
    /// The engine's refusal. A driver knows how versions are committed, and corrects `is_manual`.
    pub(crate) fn needs_version(required: u32, current: u32) -> Self {
        Self::VersionRequired { required, current, is_manual: false }
    }

    /// Whether the command took effect. Only [`ResponseLost`](Self::ResponseLost) is [`Outcome::Done`].
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::NoLeader
            | Self::Overloaded(_)
            | Self::TooLarge { .. }
            | Self::Encode(_)
            | Self::LeaderChanged
            | Self::CatchingUp
            | Self::Quarantined
            | Self::Disputed
            | Self::Misconfigured(_)
            | Self::Unsupported(_)
            | Self::VersionRequired { .. }
            | Self::Incompatible { .. }
            | Self::NotRunning => Outcome::NotDone,
            Self::TimedOut
            | Self::LeaderLost
            | Self::Overtaken
            | Self::Stopped
            | Self::SessionExpired
            | Self::Superseded { .. } => Outcome::Unknown,
            Self::ResponseLost => Outcome::Done,
        }
    }
}

fn version_remedy(required: u32, is_manual: bool) -> String {
    if is_manual {
        return format!(
            "`manual_version_commit` is set, so commit the version with `quorate-admin commit-version {required}` or \
             `Node::commit_version`, which names any member that is not ready"
        );
    }
    "upgrade or remove the older members, which `Node::members` and `quorate-admin members` show".to_owned()
}

/// A failed read. Reads have no effect, so retrying is safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The read was not confirmed, or this node did not catch up, within `read_timeout`.
    #[error("read timed out: no quorum confirmed it, or this node is behind; it is safe to retry")]
    TimedOut,
    /// The number of pending reads reached `reads_max`.
    #[error("read refused: too many pending reads (reads_max); retry with backoff")]
    Overloaded,
    /// The node has stopped.
    #[error("read failed: the node has stopped; retry on another node")]
    Stopped,
    /// The node has no leader, for a reason that needs an operator. [`Event::Misconfigured`](crate::status::Event)
    /// and the log give the details.
    #[error("read failed: this node is not part of a working cluster; its log names the misconfiguration")]
    Misconfigured,
    /// The [`ReadToken`](crate::types::read_token::ReadToken) comes from another cluster, or from this one before a restore or
    /// forced recovery. Retrying with the same token fails again.
    #[error("read refused: the token is from another cluster or predates a recovery; start with a new token")]
    ForeignToken,
    /// This node is too far behind the leader to answer within `read_timeout`.
    #[error("read refused: this node is still catching up with the leader; retry later or on another node")]
    CatchingUp,
    /// For [`Node::backup`](crate::Node::backup) only: the state machine returned an error or panicked while
    /// it wrote its snapshot. The node runs on, and logs the cause.
    #[error("no backup was made: the state cannot be encoded; the node's log names the cause")]
    Unencodable,
    /// This node is [quarantined](crate::manual::repair).
    #[error(
        "read refused: this node is quarantined until its damaged data is rebuilt; retry on another node"
    )]
    Quarantined,
    /// The replicas are in a [dispute](crate::manual::repair#disputes).
    #[error("read refused: {DISPUTE}")]
    Disputed,
}

impl ReadError {
    /// Returns [`Outcome::NotDone`].
    pub fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is invalid, or does not fit the transport or the storage.
    #[error("the Raft node did not start: {0}")]
    Config(InvalidConfig),
    /// The storage is empty, and an entry of [`Config::members`](crate::Config::members) cannot work.
    #[error("invalid Raft member list: {0}")]
    UnusableAddress(UnusableAddress),
    /// The transport cannot dial an address of the [`Seed`](crate::Seed).
    #[error("invalid Raft seed {address:?}: {reason}")]
    #[non_exhaustive]
    UnusableSeed {
        /// The name or address.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The storage cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The node could not register with the transport or the links.
    #[error("cannot register Raft with the transport: {0}")]
    Transport(String),
    /// The operating system's random number generator failed.
    #[error("cannot get random numbers from the operating system: {0}")]
    Random(String),
    /// The snapshot could not be restored into the state machine.
    #[error("the node stopped while loading its snapshot: {0}; check that the state machine can read it")]
    Restore(String),
    /// The storage belongs to another node or to a fenced cluster, or is in format 1.
    #[error(transparent)]
    Misconfigured(#[from] Misconfiguration),
    /// A setting of the server for clients is invalid.
    #[error(transparent)]
    Server(InvalidConfig),
}

impl From<InvalidConfig> for StartError {
    fn from(error: InvalidConfig) -> Self {
        Self::Config(error)
    }
}

impl From<UnusableAddress> for StartError {
    fn from(error: UnusableAddress) -> Self {
        Self::UnusableAddress(error)
    }
}

impl StartError {
    /// Returns [`Outcome::NotDone`].
    pub fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(AdminError, ProposeError, ReadError, StartError);
