//! The values that all layers share, and their encodings. It does no I/O.

pub mod config;
pub(crate) mod crdt;
pub(crate) mod envelope;
pub(crate) mod error;
pub(crate) mod io;
pub(crate) mod keyspace;
pub(crate) mod layout;
pub mod level;
pub(crate) mod message;
pub(crate) mod operation;
#[cfg(feature = "procedures")]
pub(crate) mod procedure;
pub(crate) mod progress;
pub(crate) mod record;
mod roster;
pub(crate) mod session;
#[cfg(feature = "analysis")]
pub(crate) mod staleness;
pub(crate) mod tally;
pub(crate) mod version;
pub mod view;
pub mod wire;
