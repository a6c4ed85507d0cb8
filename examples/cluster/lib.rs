//! A replicated key-value store for Redis clients. `README.md` explains how to run it.
#![forbid(unsafe_code)]

mod app;
pub mod cap;
pub mod cli;
pub mod client;
pub mod console;
pub mod control;
pub mod directory;
mod host;
pub mod node;
pub mod resp;
pub mod store;
pub mod supervisor;

pub use app::main;
