//! Integration tests.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

mod clients;
mod cluster;
mod mistakes;
mod replacements;
mod service;
mod simulation;
mod stops;
mod store;
mod upgrades;
