//! What a node reports: its status, its background work and events.

#[cfg(feature = "driver")]
pub use quorate_driver::handle::{Events, Lagged, Stop, Unhealthy, Watch};

pub use crate::io::Event;
pub use crate::node::Status;
pub use crate::progress::Progress;
#[cfg(feature = "analysis")]
pub use crate::staleness::AnswerTimes;
