use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_core::Outcome;

/// Why a request or message was not queued, or a call was not answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The queue is at its limit. Retrying is safe.
    #[error(
        "not queued: the inbox is at its limit of {limit} requests, messages or message bytes; retry later"
    )]
    #[non_exhaustive]
    Full {
        /// The limit that was reached: a count, or bytes for
        /// [`message_bytes_max`](crate::Builder::message_bytes_max).
        limit: usize,
    },
    /// The driver is shutting down or has stopped. Nothing was queued.
    #[error("not queued: the node is not running")]
    NotRunning,
    /// The request was queued, but its reply channel was dropped, normally because the driver stopped.
    #[error("outcome unknown: the node stopped before it replied; check the effect before retrying")]
    Stopped,
}

impl Error {
    /// Whether the request may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Full { .. } | Self::NotRunning => Outcome::NotDone,
            Self::Stopped => Outcome::Unknown,
        }
    }
}

quorate_core::impl_has_outcome!(Error);

/// Why a driver stopped. `E` is the [host's error](crate::Host::Error).
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason<E> {
    /// The driver was shut down or dropped.
    #[error("the node was shut down")]
    Shutdown,
    /// The storage or the host reported an error.
    #[error(transparent)]
    Failed(E),
    /// The core or the host panicked with this message.
    #[error("the node panicked: {0}")]
    Panic(String),
    /// The storage panicked with this message. Its last writes may or may not be durable.
    #[error("the storage panicked: {0}")]
    StoragePanic(String),
    /// The driver's task was dropped, normally because its Tokio runtime shut down.
    #[error("the Tokio runtime shut down while the node was running")]
    Runtime,
    /// The transport shut down. Only a [`Handle`](crate::Handle) gives this reason. The driver may keep
    /// running for local calls until it is shut down.
    #[error("the transport has shut down")]
    TransportClosed,
}

impl<E> StopReason<E> {
    /// Describes a caught panic by its message.
    pub fn from_panic(payload: &(dyn Any + Send)) -> Self {
        Self::Panic(panic_message(payload))
    }

    /// Converts the error of a failure, and keeps the other reasons.
    pub fn map<F>(self, convert: impl FnOnce(E) -> F) -> StopReason<F> {
        match self {
            Self::Shutdown => StopReason::Shutdown,
            Self::Failed(error) => StopReason::Failed(convert(error)),
            Self::Panic(message) => StopReason::Panic(message),
            Self::StoragePanic(message) => StopReason::StoragePanic(message),
            Self::Runtime => StopReason::Runtime,
            Self::TransportClosed => StopReason::TransportClosed,
        }
    }
}

/// Runs `work`, and turns a panic into its message.
pub(crate) fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| panic_message(&*payload))
}

pub(crate) fn panic_message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("no message").to_owned()
}
