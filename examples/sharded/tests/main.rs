//! The tests of the sharded store.
#![allow(clippy::unwrap_used, reason = "a panic in a test's helper fails the test")]

mod processes;
mod released;
