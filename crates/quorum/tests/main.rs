//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

// The unit tests use it too, and a package has no `tests` folder.
#[path = "../src/node/tests/cluster.rs"]
mod cluster;

mod converge;
#[cfg(feature = "driver")]
mod data;
#[cfg(feature = "driver")]
mod driver;
#[cfg(feature = "driver")]
mod faults;
mod history;
mod laws;
mod layers;
mod membership;
mod node;
mod ring;
mod simulation;
mod tail;
