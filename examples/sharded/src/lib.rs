//! An ordered key-value store with one Raft group for each range, and the map in a group of its own. `README.md`
//! describes the protocols.

mod cli;
mod client;
mod coordinator;
mod demo;
pub mod metadata;
mod processes;
mod protocol;
pub mod range;
mod server;

pub use cli::main;
pub use client::{Client, ClientError};
pub use demo::Workload;
pub use processes::Processes;
pub use protocol::Encoded;
pub use quorate_partition::BoxError;
pub use server::{Host, Settings, Start, serve};
