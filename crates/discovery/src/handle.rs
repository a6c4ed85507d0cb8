//! What a [`Watch`](crate::Watch) and a [`Registration`](crate::Registration) report through [`Handle`].

pub use quorate_driver::handle::{Events, Handle, Lagged, Replicated, Stop, Unhealthy, UnsafeToStop, Watch};
pub use quorate_driver::{Checkable, HasOutcome, InvalidConfig, Outcome};

use crate::{Error, Health, Snapshot};

/// The state of a service's [`Watch`](crate::Watch).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WatchStatus {
    /// The last good list, or `None` if the source has not answered yet.
    pub snapshot: Option<Snapshot>,
    /// Why the list may be stale.
    pub error: Option<Error>,
}

/// The state of a [`Registration`](crate::Registration).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RegistrationStatus {
    /// The instance's health, as the source last confirmed it.
    pub health: Health,
    /// Why the instance may not be listed.
    pub error: Option<Error>,
}

/// The start or end of an outage, as a watch or a registration sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum SourceEvent {
    /// A refresh or renewal failed, and is being retried.
    Failed(Error),
    /// A retry succeeded.
    Recovered,
}
