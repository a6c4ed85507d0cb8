//! Leaderless (Dynamo-style) replication. The crate root re-exports its public types.
//!
//! [`node`] composes the components. Each component owns its state, shares a [`context`] with the others, and does not
//! know the node. `docs/design.md` shows which components use each other.

// The components.
mod anti_entropy;
mod coordinator;
mod hinted_handoff;
mod membership;
mod peers;
pub(crate) mod procedure;
mod record_repair;
mod replica;
pub(crate) mod scan;
mod state_transfer;
mod storage_scan;
mod tombstone_purge;

// Their shared state, their composition and its async API.
mod context;
pub(crate) mod node;
#[cfg(feature = "driver")]
pub(crate) mod store;

// Types and formats.
pub(crate) mod config;
pub(crate) mod hints;
pub(crate) mod io;
pub(crate) mod layout;
pub(crate) mod level;
pub(crate) mod message;
pub(crate) mod operation;
pub(crate) mod progress;
pub(crate) mod record;
pub(crate) mod roster;
pub(crate) mod session;
pub(crate) mod staleness;
pub(crate) mod tally;
pub(crate) mod version;
pub(crate) mod view;
pub(crate) mod wire;
