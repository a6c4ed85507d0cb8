//! What a [`Projector`](crate::Projector) reports through [`Handle`].

pub use quorate_driver::handle::{Events, Handle, Lagged, Stop, Unhealthy, Watch};
pub use quorate_driver::{Checkable, HasOutcome, InvalidConfig, Outcome};

use crate::Error;

/// The state of a [`Projector`](crate::Projector).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ProjectorStatus {
    /// The position of the last applied commit.
    pub position: u64,
    /// Whether the view has the commits that the store had at the start, or at the last rebuild.
    pub is_caught_up: bool,
    /// Whether the current batch has been running for over 30 s.
    pub is_stalled: bool,
    /// The error that holds the projection up, if any.
    pub error: Option<Error>,
    /// Why the event store must be reopened, if it must.
    pub store_error: Option<Error>,
    /// Why the store or the projection's [destination](crate::Projection::availability) is unavailable, if
    /// one is.
    pub outage: Option<Error>,
}

/// What happened to a [`Projector`](crate::Projector).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ProjectorEvent {
    /// A batch was applied.
    #[non_exhaustive]
    Applied {
        /// The view's position afterwards.
        position: u64,
    },
    /// An attempt failed, and another follows.
    Failed(Error),
    /// The view was emptied for a rebuild.
    Reset,
    /// An [outage](ProjectorStatus::outage) began.
    Unavailable(Error),
    /// The outage ended.
    Recovered,
}
