//! Checks each background handle and each config against the shared contract.

mod configs;
mod contract;
mod cqrs;
mod messaging;
mod raft;
mod recorder;
mod runtime;
