//! An ordered key-value store on `quorate-sharded`. `README.md` describes its commands.

mod cli;
mod client;
mod demo;
mod node;
mod processes;
mod store;

pub use cli::main;
pub use client::Client;
pub use demo::Workload;
pub use node::config;
pub use processes::Processes;
pub use quorate_sharded::partition::BoxError;
pub use store::Store;
