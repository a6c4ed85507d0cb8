//! The shared traits for a handle's state, an error's outcome and a config's check, with their types.

pub use quorate_core::{Checkable, HasOutcome, InvalidConfig, Outcome};
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub use quorate_driver::handle::{Events, Handle, Lagged, Stop, Unhealthy, Watch};
