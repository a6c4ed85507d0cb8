//! The traits for your replicated state, in memory or in a database, and its commands.

mod checkpoint;
mod codec;
mod context;
mod deadlines;
mod error;
mod flush;
#[doc(hidden)]
pub mod hooks;
pub(crate) mod interceptor;
pub(crate) mod ledger;
mod on_disk;
mod query_context;
#[cfg(feature = "typed")]
mod simple;
mod writer;

use std::io;
use std::ops::RangeInclusive;

#[doc(no_inline)]
pub use bytes::Bytes;
pub use quorate_core::Schema;

pub use self::checkpoint::Checkpoint;
pub use self::codec::ResponseCodec;
pub use self::context::ApplyContext;
pub(crate) use self::context::{APPLYING, nanos, unix_nanos};
pub use self::error::{CommandError, RestoreError};
pub use self::flush::Flush;
use self::hooks::{CommandHooks, MachineHooks};
pub use self::on_disk::{DiskStateMachine, OnDisk};
pub use self::query_context::QueryContext;
#[cfg(feature = "typed")]
#[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
pub use self::simple::SerdeStateMachine;
pub use self::writer::SnapshotWriter;
pub(crate) use self::writer::Unencodable;
#[cfg(feature = "typed")]
#[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
pub use crate::types::typed::Typed;

/// The replicated state machine: application state that changes only through committed commands.
///
/// `apply` must be deterministic: no clocks, randomness or `HashMap` iteration order. `Node` runs it on a
/// separate Tokio task, or on a thread with [`Config::apply_on_thread`](crate::Config::apply_on_thread).
///
/// For state that derives serde, implement `SerdeStateMachine` instead. For state in a database, implement
/// [`DiskStateMachine`].
///
/// ```
/// use quorate_raft::state_machine::RestoreError;
/// use quorate_raft::state_machine::Bytes;
/// use quorate_raft::StateMachine;
///
/// struct Register {
///     value: Bytes,
/// }
///
/// impl StateMachine for Register {
///     type Command = Bytes;
///     type Response = Bytes; // the previous value
///
///     fn apply(&mut self, batch: Vec<Bytes>) -> Vec<Bytes> {
///         batch.into_iter().map(|value| std::mem::replace(&mut self.value, value)).collect()
///     }
///
///     fn snapshot(&self) -> Bytes {
///         self.value.clone()
///     }
///
///     fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
///         self.value = snapshot;
///         Ok(())
///     }
/// }
///
/// assert_eq!(Register { value: "old".into() }.apply(vec!["new".into()]), ["old"]);
/// ```
#[doc(alias("FSM", "replicated state machine"))]
pub trait StateMachine: Send + Sync + 'static {
    /// The command type.
    type Command: Command;
    /// The result of a command. The proposing node computes it, so it needs no encoding.
    type Response: Send + 'static;

    /// Applies committed commands in order, and returns one response for each, in the same order.
    ///
    /// A panic or a wrong number of responses stops the node.
    fn apply(&mut self, batch: Vec<Self::Command>) -> Vec<Self::Response>;

    /// Serializes the whole state, in any format. Applies and reads wait until it returns; for a large state,
    /// override [`snapshot_writer`](StateMachine::snapshot_writer).
    fn snapshot(&self) -> Bytes;

    /// Replaces the state with a [`snapshot`](StateMachine::snapshot) from any node.
    ///
    /// # Errors
    ///
    /// Return [`RestoreError`] for an unreadable snapshot. The node then stops.
    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError>;

    /// Like [`apply`](StateMachine::apply), with the index and time of each command. `Node` calls this
    /// method, whose default calls `apply`.
    fn apply_with(&mut self, batch: Vec<Self::Command>, context: &[ApplyContext]) -> Vec<Self::Response> {
        let _ = context;
        self.apply(batch)
    }

    /// Whether the leader stamps each command with its time, which adds 25 bytes. The default is `false`.
    /// Called once.
    fn uses_time(&self) -> bool {
        false
    }

    /// Returns a view of the state that is serialized in the background, in the format of
    /// [`snapshot`](StateMachine::snapshot). `Node` calls this method, whose default calls `snapshot`.
    fn snapshot_writer(&self) -> SnapshotWriter {
        self.snapshot().into()
    }

    /// Like [`restore`](StateMachine::restore), from a buffered stream. `Node` calls this method, whose
    /// default reads the snapshot into memory and calls `restore`.
    ///
    /// # Errors
    ///
    /// As for `restore`. The node stops, so the state may be left incomplete.
    fn restore_from(&mut self, snapshot: &mut dyn io::Read) -> Result<(), RestoreError> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        bytes.shrink_to_fit();
        self.restore(bytes.into())
    }

    /// The encoding of responses, which client sessions need. The default is `None`. Called once.
    fn response_codec(&self) -> Option<ResponseCodec<Self::Response>> {
        None
    }

    /// The version of this program's commands and state. The cluster commits the lowest of its members'
    /// versions, which `apply` reads as [`ApplyContext::application_version`]. The default is 0. Called once.
    ///
    /// See [changing the state machine](crate::manual::changing_the_state_machine) for how to use it.
    fn application_version(&self) -> u32 {
        0
    }

    /// Whether a client's credential must allow administration to propose `command`. By default, writing is
    /// enough.
    fn is_administrative(command: &Self::Command) -> bool
    where
        Self: Sized,
    {
        let _ = command;
        false
    }

    /// The lowest [`application_version`](StateMachine::application_version) that can apply `command`. A
    /// proposal is refused until the cluster has that version. The default is 0.
    fn required_version(command: &Self::Command) -> u32
    where
        Self: Sized,
    {
        let _ = command;
        0
    }

    /// Converts the state when the cluster's version rises through `versions`. All nodes call it at the same
    /// log entry, so it must be deterministic. A new cluster rises from version 0. The default does nothing.
    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) {
        let _ = (versions, context);
    }

    /// Runs [`migrate`](StateMachine::migrate) on a copy. `Node` calls it before it declares a new version,
    /// and does not declare that after an error or a panic.
    ///
    /// With the default, `None`, the node takes a snapshot in memory, migrates the state itself and restores
    /// the snapshot. Override it if the state is too large for that.
    fn try_migrate(
        &self,
        versions: RangeInclusive<u32>,
        context: &ApplyContext,
    ) -> Option<Result<(), String>> {
        let _ = (versions, context);
        None
    }

    /// What happens to the fields that a `Typed` command or a query lacks. The default is [`Schema::exact`].
    /// Override it to declare removed fields. Called once.
    fn schema(&self) -> Schema {
        Schema::exact()
    }

    /// A hash of the state, by which the leader finds replicas that differ. Equal states must have equal
    /// digests in all processes. Applies wait for it. The default, `None`, turns the check off.
    fn state_digest(&self) -> Option<u64> {
        None
    }

    /// For this crate's adapters, `quorate-kv`, `quorate-sharded` and `quorate-harness`.
    #[doc(hidden)]
    #[inline]
    fn hooks() -> MachineHooks<Self>
    where
        Self: Sized,
    {
        MachineHooks::PLAIN
    }
}

/// A command's encoding in the log. It is implemented for `Bytes`, and by `Typed` for serde types.
pub trait Command: Send + Sized + 'static {
    /// Encodes the command.
    ///
    /// # Errors
    ///
    /// Return [`CommandError`] for a value that the format cannot represent. The proposal fails with
    /// [`ProposeError::Encode`](crate::ProposeError::Encode) and is not committed.
    fn encode(&self) -> Result<Bytes, CommandError>;

    /// Decodes the output of `encode`, from this version of the application or an older one.
    ///
    /// The command may keep slices of `bytes`: they retain no larger buffer. `Node::propose` also calls this
    /// once, to check the encoding.
    ///
    /// # Errors
    ///
    /// Return [`CommandError`] for invalid bytes.
    fn decode(bytes: Bytes) -> Result<Self, CommandError>;

    /// Decodes a committed command. Override it to save a copy if the command keeps no slice of `bytes`.
    ///
    /// The default calls [`decode`](Command::decode) on a copy, so that a command does not retain a whole
    /// message. The proposing node also runs `decode` once, to check the encoding.
    ///
    /// # Errors
    ///
    /// It must give the same result as `decode`.
    fn decode_slice(bytes: &[u8]) -> Result<Self, CommandError> {
        Self::decode(Bytes::copy_from_slice(bytes))
    }

    /// For `Typed`, `quorate-kv`, `quorate-sharded` and `quorate::Cluster`.
    #[doc(hidden)]
    const HOOKS: CommandHooks<Self> = CommandHooks::PLAIN;
}

impl Command for Bytes {
    fn encode(&self) -> Result<Bytes, CommandError> {
        Ok(self.clone())
    }

    fn decode(bytes: Bytes) -> Result<Self, CommandError> {
        Ok(bytes)
    }
}
