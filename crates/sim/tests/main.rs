//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod support;

mod clients;
#[cfg(feature = "tokio")]
mod driver;
mod explorer;
mod faults;
mod golden;
mod laws;
#[cfg(feature = "cli")]
mod program;
mod reports;
mod seeds;
