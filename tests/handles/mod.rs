//! Checks each background handle and each config against the shared contract.

mod balance;
mod configs;
mod contract;
mod cqrs;
mod discovery;
mod leaders;
mod messaging;
mod partition;
mod quorum;
mod raft;
mod recorder;
mod runtime;
