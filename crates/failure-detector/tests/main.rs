//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod accrual;
mod detectors;
#[cfg(feature = "tokio")]
mod driver;
mod monitor;
mod pauses;
mod simulation;
mod stalls;
mod tail;
mod traces;
mod traffic;
mod watcher;
