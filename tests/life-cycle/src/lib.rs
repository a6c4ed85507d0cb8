//! An application with each kind of service, and the load that checks it. See README.md.
//!
//! The tests of this package run it on the paused clock, and the soak test on real processes.

mod load;
mod model;
mod workload;
mod workloads;

pub use load::{Entrance, Floors, Load, Property, Violation};
pub use workload::{Access, Release};
pub use workloads::{ADDED_SERVICE, Application, STORE, connect, start, start_without_store};

/// The result of a step of a test.
pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
