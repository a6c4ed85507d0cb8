//! Client operations and their results.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::Key;

use crate::types::error::Error;
use crate::types::level::{Level, Sloppy};
use crate::types::session::Token;
use crate::types::version::Seen;

/// Identifies an operation. The driver must not reuse it within a process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OperationId(pub u64);

/// A client operation for the sans-IO node. It gets exactly one reply, by its deadline.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The key.
    pub key: Key,
    /// The action to perform.
    pub action: Action,
    /// The deadline, capped at [`operation_max`](crate::Config::operation_max) from now.
    pub deadline: Time,
    /// The session token, if the operation needs session guarantees.
    pub session: Option<Token>,
}

/// An action on a key. It must match the keyspace's consistency mode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Reads a causal or last-writer-wins key.
    Read {
        /// The consistency level.
        level: Level,
    },
    /// Writes a causal or last-writer-wins key.
    Put {
        /// The consistency level.
        level: Level,
        /// The value; `None` deletes.
        value: Option<Bytes>,
        /// The versions to replace. A last-writer-wins write gets a later timestamp than this context.
        context: Context,
    },
    /// Writes a causal or last-writer-wins key to a sloppy quorum, preferring its replicas.
    PutSloppy {
        /// The number of nodes required.
        sloppy: Sloppy,
        /// The value; `None` deletes.
        value: Option<Bytes>,
        /// As for [`Action::Put`].
        context: Context,
    },
    /// Reads a register, linearizably.
    ReadRegister,
    /// Writes a register, linearizably.
    WriteRegister {
        /// The value; `None` deletes.
        value: Option<Bytes>,
    },
    /// Reads or changes a consensus register, linearizably.
    Change(Change),
}

impl Action {
    /// Writes a last-writer-wins value that expires after `ttl`.
    #[doc(alias("TTL", "time to live"))]
    pub fn put_with_ttl(level: Level, value: Bytes, ttl: Duration) -> Self {
        Self::Put {
            level,
            value: Some(value),
            context: Context { ttl: Some(Box::new(ttl)), ..Context::default() },
        }
    }
}

/// An operation on a consensus register.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Reads the value linearizably.
    Read,
    /// Sets the value; `None` deletes.
    Set(Option<Bytes>),
    /// Sets the value if it equals the expected one.
    CompareAndSet {
        /// The expected value; `None` means absent.
        expected: Option<Bytes>,
        /// The new value; `None` deletes.
        new: Option<Bytes>,
    },
}

/// A causal context: the versions of a key that a client has read. A write with this context replaces those
/// versions.
///
/// The default context is empty, so a causal write with it becomes a sibling of any existing values.
#[doc(alias("causal context", "vclock"))]
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Context {
    pub(crate) seen: Seen,
    /// The observed causal writes that may reappear under another dot.
    pub(crate) writes: Vec<u64>,
    /// The time to live of the write. The box keeps the size of a context unchanged.
    pub(crate) ttl: Option<Box<Duration>>,
}

/// The reply to a successful operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Success {
    /// The result.
    pub done: Done,
    /// The updated session token, if the operation had one.
    pub session: Option<Token>,
}

/// The reply to a failed operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The cause.
    pub error: Error,
    /// The updated session token, which orders later writes after this one in case it takes effect. `None` if
    /// there was no session or the operation did not start; keep the old token then.
    pub session: Option<Token>,
}

impl quorate_core::HasOutcome for Failure {
    fn outcome(&self) -> quorate_core::Outcome {
        self.error.outcome()
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, session: None }
    }
}

/// The result of a successful [`Action`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Done {
    /// A causal or last-writer-wins read.
    Read {
        /// The values. Only a causal key can have more than one.
        values: Vec<Bytes>,
        /// The context for a write that replaces these values.
        context: Context,
    },
    /// A write that met its consistency level.
    Written {
        /// The number of replicas that acknowledged.
        acked: usize,
        /// The context for writing again without a read.
        context: Context,
    },
    /// A write that met its sloppy quorum.
    WrittenSloppy {
        /// The number of replicas that hold the write.
        owners: usize,
        /// The number of fallback nodes that hold it as a hint.
        hinted: usize,
        /// As in [`Done::Written`].
        context: Context,
    },
    /// The value of a register.
    Value(Option<Bytes>),
    /// A register was written.
    Set,
    /// A compare-and-set or change was decided.
    Changed {
        /// Whether the comparison matched and the new value was set.
        applied: bool,
        /// The value after the operation.
        value: Option<Bytes>,
    },
}

impl Done {
    /// Returns the only value, or `None` if there is none.
    ///
    /// # Errors
    ///
    /// Returns a [`Conflict`] with the siblings if there are several.
    pub fn single(self) -> Result<Option<Bytes>, Conflict> {
        match self {
            Self::Read { mut values, context } => {
                if values.len() > 1 {
                    return Err(Conflict { siblings: values, context });
                }
                Ok(values.pop())
            }
            Self::Value(value) | Self::Changed { value, .. } => Ok(value),
            Self::Written { .. } | Self::WrittenSloppy { .. } | Self::Set => Ok(None),
        }
    }
}

/// A read found several concurrent values where the caller expected one.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the key has {} concurrent values; merge them and write the result with this context", .siblings.len())]
pub struct Conflict {
    /// The values.
    pub siblings: Vec<Bytes>,
    /// The context for a write that replaces all of them.
    pub context: Context,
}

impl Conflict {
    /// Always `Outcome::Done`: the read itself succeeded.
    pub const fn outcome(&self) -> quorate_core::Outcome {
        quorate_core::Outcome::Done
    }
}

quorate_core::impl_has_outcome!(Conflict);
