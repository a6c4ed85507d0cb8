//! What a [`Balancer`](crate::Balancer) reports through [`Handle`].

pub use quorate_driver::handle::{Events, Handle, Lagged, Stop, Unhealthy, Watch};
pub use quorate_driver::{Checkable, HasOutcome, InvalidConfig, Outcome};

use crate::BackendState;

/// A summary of a balancer's backends. [`Balancer::status`](crate::Balancer::status) lists them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct BalancerStatus {
    /// The length of the list.
    pub backends: usize,
    /// How many of them are [healthy](BackendState::Healthy).
    pub healthy: usize,
    /// Whether a pick would find a backend.
    pub has_usable: bool,
    /// Whether the [followed](crate::Balancer::follow) stream or its `connect` has panicked, so that the list
    /// is no longer updated.
    pub has_follower_panicked: bool,
    /// Whether the [followed source](crate::Balancer::follow_source) has stopped, so that the list is no
    /// longer updated.
    pub has_source_stopped: bool,
}

/// A change to a balancer's backends.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum BalancerEvent {
    /// A backend was added, or changed its state.
    #[non_exhaustive]
    Changed {
        /// The backend's name.
        name: String,
        /// Its new state.
        state: BackendState,
    },
    /// A backend left the list.
    #[non_exhaustive]
    Removed {
        /// The backend's name.
        name: String,
    },
    /// The [followed source](crate::Balancer::follow_source) stopped. The last list stays in use.
    #[non_exhaustive]
    SourceStopped {
        /// Why it stopped.
        reason: String,
    },
}
