//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod cluster;
mod world;

mod conformance;
mod converge;
#[cfg(feature = "driver")]
mod driver;
#[cfg(feature = "driver")]
mod faults;
#[cfg(all(feature = "driver", feature = "redb"))]
mod files;
mod history;
mod laws;
#[cfg(feature = "driver")]
mod leaders_driver;
mod leaders_laws;
mod leaders_turns;
mod leaders_wire;
mod membership;
mod multi_leader;
mod node;
mod reconcile;
mod ring;
mod simulation;
mod single_leader;
mod tail;
#[cfg(feature = "driver")]
mod uptime;
mod wire;
