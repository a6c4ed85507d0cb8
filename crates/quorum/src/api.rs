//! The public modules that gather their items from several layers. The crate root re-exports each of them.

pub mod crdt;
pub mod error;
pub mod handle;
pub mod keyspace;
pub mod procedure;
pub mod protocol;
pub mod session;
pub mod status;
