//! The shared traits for a handle's state, an error's outcome and a config's check, with their types.

pub use quorate_core::{Checkable, HasOutcome, InvalidConfig, Outcome};
pub use quorate_driver::handle::{Events, Handle, Lagged, Stop, Unhealthy, Watch};
