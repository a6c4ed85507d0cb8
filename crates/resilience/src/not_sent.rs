//! The marker for errors that are safe to retry.

/// Marks an error whose request was never sent, so that it is safe to repeat.
///
/// Return it from your error's [`source`](std::error::Error::source). A layer that sees only a boxed error
/// can then report [`Outcome::NotDone`](crate::Outcome::NotDone) without knowing your type.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, thiserror::Error)]
#[error("the request was not sent")]
pub struct NotSent;
