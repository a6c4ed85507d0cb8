//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

#![allow(clippy::unwrap_used, reason = "a panic in a test's helper fails the test")]

mod fixture;
mod raw;

mod config;
mod discovery;
mod failures;
mod outages;
mod protocol;
mod proxying;
mod routing;
#[cfg(unix)]
mod servers;
