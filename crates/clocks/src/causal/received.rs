//! What a causal buffer did with a message.

use core::fmt;

use crate::Error;

/// The result of [`CausalBuffer::receive`](crate::CausalBuffer::receive).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Received {
    /// The message was already delivered or buffered, so this copy was discarded.
    Duplicate,
    /// The message is buffered until its dependencies arrive.
    Waiting,
    /// The message can be polled, along with any that it unblocked.
    Ready,
}

/// A payload or [`CausalMessage`](crate::causal::CausalMessage) that a causal buffer rejected, with the reason.
/// Converting it into [`Error`] drops the message.
#[derive(Clone, PartialEq, Eq)]
pub struct Refused<M> {
    /// The rejected value, unchanged.
    pub message: M,
    /// The reason for the rejection.
    pub error: Error,
}

impl<M> fmt::Debug for Refused<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Refused").field("error", &self.error).finish_non_exhaustive()
    }
}

impl<M> fmt::Display for Refused<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "message rejected: {}", self.error)
    }
}

impl<M> core::error::Error for Refused<M> {}

impl<M> From<Refused<M>> for Error {
    fn from(refused: Refused<M>) -> Self {
        refused.error
    }
}
