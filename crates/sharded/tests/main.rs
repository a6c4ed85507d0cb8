//! Integration tests.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

mod cluster;
mod service;
mod simulation;
mod store;
