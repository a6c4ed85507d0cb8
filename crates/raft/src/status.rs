//! What a node reports: its status, its events and why it stopped.

#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use crate::driver::StopReason;
pub use crate::engine::event::{Event, RoleKind};
pub use crate::engine::status::{Availability, Status};
