//! Checks each background handle and each config against the shared contract.

#![expect(clippy::unwrap_used, reason = "a test helper panics as its test would")]

mod balance;
mod configs;
mod contract;
mod cqrs;
mod discovery;
mod exports;
mod kv;
mod leaders;
mod messaging;
mod outcomes;
mod partition;
mod quorum;
mod raft;
mod recorder;
mod resilience;
mod runtime;
mod sharded;
mod stalls;
