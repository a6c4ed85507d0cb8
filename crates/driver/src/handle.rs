//! One way to observe and stop whatever runs in the background.
//!
//! Applications use [`Handle`]. To implement it, run the work on a [`Driver`](crate::Driver) or a `Task`,
//! give the work a [`Publisher`], and keep its [`Observer`] in the handle.

mod publisher;
mod replicated;
mod streams;
mod task;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

pub use publisher::{Observer, Publisher};
#[doc(hidden)]
pub use replicated::reserve_shutdown;
pub use replicated::{Replicated, UnsafeToStop};
pub use streams::{Events, Lagged, Watch};
pub use task::{ShutdownSignal, Task};

use crate::StopReason;

/// Why a [`Handle`]'s work stopped. The error in [`StopReason::Failed`] can be downcast to its crate's own
/// type.
pub type Stop = StopReason<Arc<dyn std::error::Error + Send + Sync>>;

/// The handle of something that runs in the background.
///
/// If a handle has an inherent method with one of these names, method syntax selects that one. Write
/// `Handle::watch(&node)` to get the form below.
///
/// ```
/// use quorate_driver::Handle;
///
/// async fn until_healthy(handle: &impl Handle) -> bool {
///     let mut changes = handle.watch();
///     while changes.next().await.is_some() {
///         if handle.health().is_ok() {
///             return true;
///         }
///     }
///     false // It stopped.
/// }
/// ```
pub trait Handle: Send + Sync {
    /// A snapshot of the state.
    type Status: Clone + fmt::Debug + Send + Sync + 'static;
    /// Something that happened.
    type Event: Clone + fmt::Debug + Send + 'static;

    /// Returns the current status without waiting. After a stop, it returns the last one.
    fn status(&self) -> Self::Status;

    /// Yields the current status and then each change, until the work stops.
    fn watch(&self) -> Watch<Self::Status>;

    /// Yields each event from now on, until the work stops.
    fn events(&self) -> Events<Self::Event>;

    /// Says without waiting whether this node may serve. Use it as a readiness check.
    ///
    /// # Errors
    ///
    /// The reason why it may not. If it [`is_stopped`](Unhealthy::is_stopped), then
    /// [`stopped`](Self::stopped) returns and the streams end, at the latest when a shutdown in progress
    /// completes.
    #[doc(alias("readiness"))]
    fn health(&self) -> Result<(), Unhealthy>;

    /// Stops the work for all clones of the handle, waits until it has released its resources, and returns
    /// the same reason as [`stopped`](Self::stopped). It can be repeated.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the shutdown continues if the future is dropped.
    fn shutdown(&self) -> impl Future<Output = Stop> + Send;

    /// Waits until the work has stopped, and returns the reason. Each call returns the same reason.
    ///
    /// Work that has lost its transport or its store counts as stopped. It may still serve local calls and
    /// hold its resources, so call [`shutdown`](Self::shutdown) before starting it again.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    fn stopped(&self) -> impl Future<Output = Stop> + Send;
}

/// Why a node may not serve now.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Unhealthy {
    reason: Cow<'static, str>,
    is_stopped: bool,
}

impl Unhealthy {
    /// A condition that may pass, such as `"no leader is known"`.
    pub fn new(reason: impl Into<Cow<'static, str>>) -> Self {
        Self { reason: reason.into(), is_stopped: false }
    }

    /// The work has stopped, is stopping, or has lost something that it cannot get back, such as its
    /// transport.
    pub fn stopped(reason: impl fmt::Display) -> Self {
        Self { reason: reason.to_string().into(), is_stopped: true }
    }

    /// Whether only a restart can help. A liveness check should fail in this case alone.
    pub const fn is_stopped(&self) -> bool {
        self.is_stopped
    }
}

/// The health of work that has this stop reason, or has been asked to stop.
pub(crate) fn running(reason: Option<&impl fmt::Display>, is_stopping: bool) -> Result<(), Unhealthy> {
    match reason {
        Some(reason) => Err(Unhealthy::stopped(reason)),
        None if is_stopping => Err(Unhealthy::stopped("the node is stopping")),
        None => Ok(()),
    }
}

const EVENTS_MAX: usize = 4096;
