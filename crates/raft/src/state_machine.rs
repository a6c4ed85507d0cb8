use bytes::Bytes;

/// The replicated state machine: application state that changes only through committed commands.
///
/// `apply` must be deterministic: no clocks, randomness or `HashMap` iteration order. `Node` runs it on a
/// separate Tokio task. On a single-threaded runtime, a slow batch also delays heartbeats.
///
/// ```
/// use quorate_raft::{Bytes, RestoreError, StateMachine};
///
/// struct Register(Bytes);
///
/// impl StateMachine for Register {
///     type Command = Bytes;
///     type Response = Bytes; // the previous value
///
///     fn apply(&mut self, batch: Vec<Bytes>) -> Vec<Bytes> {
///         batch.into_iter().map(|value| std::mem::replace(&mut self.0, value)).collect()
///     }
///
///     fn snapshot(&self) -> Bytes {
///         self.0.clone()
///     }
///
///     fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
///         self.0 = snapshot;
///         Ok(())
///     }
/// }
///
/// assert_eq!(Register("old".into()).apply(vec!["new".into()]), ["old"]);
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

    /// Serializes the whole state, in any format. Applies and reads wait until it returns.
    fn snapshot(&self) -> Bytes;

    /// Replaces the state with a [`snapshot`](StateMachine::snapshot) from any node.
    ///
    /// # Errors
    ///
    /// Return [`RestoreError`] for an unreadable snapshot. The node then stops.
    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError>;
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
}

impl Command for Bytes {
    fn encode(&self) -> Result<Bytes, CommandError> {
        Ok(self.clone())
    }

    fn decode(bytes: Bytes) -> Result<Self, CommandError> {
        Ok(bytes)
    }
}

/// A command failed to encode or decode.
///
/// A node stops at a committed command that it cannot decode, because skipping it would make replicas
/// diverge.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid command: {0}")]
pub struct CommandError(pub String);

/// The state machine cannot read a snapshot. The node stops.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot restore the snapshot: {0}")]
pub struct RestoreError(pub String);
