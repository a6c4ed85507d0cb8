//! The shared traits for a handle's state, an error's outcome and a config's check, with their types.

pub use quorate_core::{Checkable, HasOutcome, InvalidConfig, Outcome};
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use quorate_driver::handle::{Events, Handle, Lagged, Replicated, Stop, Unhealthy, UnsafeToStop, Watch};
