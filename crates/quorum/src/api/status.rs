//! What a node reports: its status, its background work and events.

#[cfg(feature = "driver")]
pub use quorate_driver::handle::{Events, Lagged, Stop, Unhealthy, Watch};

pub use crate::node::Status;
pub use crate::types::io::Event;
pub use crate::types::progress::Progress;
pub use crate::types::staleness::AnswerTimes;
