//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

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
mod wire;
