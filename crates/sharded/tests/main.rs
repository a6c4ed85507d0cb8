//! Integration tests.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

mod backups;
mod canaries;
mod clients;
mod cluster;
mod damage;
mod idle;
mod lagging;
mod managed;
mod migrations;
mod mistakes;
mod poison;
mod readiness;
mod recovery;
mod repairs;
mod replacements;
mod service;
mod simulation;
mod splits;
mod stops;
mod store;
mod upgrades;
