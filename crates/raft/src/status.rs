//! What a node reports: its status, its events and why it stopped.

pub use crate::engine::event::{Event, RoleKind};
pub use crate::engine::status::{Availability, Status};
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use crate::node::stop::StopReason;
