//! The result of comparing this node's wall clock with its peers' clocks.

use std::time::Duration;

/// How this node's wall clock compares with the other members' clocks. It decides whether the node issues
/// timestamps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClockCheck {
    /// It is not known to differ from most of them by more than `drift_max`.
    Agrees,
    /// Too few peers have reported a clock to confirm it. That takes half of the members, and at least two.
    Unknown,
    /// Handshakes in flight will show whether it is too far ahead.
    Pending,
    Ahead(Duration),
    Behind(Duration),
}
