//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod support;

mod check;
mod clients;
#[cfg(feature = "tokio")]
mod driver;
mod explorer;
mod faults;
mod laws;
mod reports;
mod seeds;
