//! Integration tests.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

mod clients;
mod cluster;
mod service;
mod simulation;
mod stops;
mod store;
