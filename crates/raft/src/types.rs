//! The values that all layers share, and their encodings. It has no protocol logic and does no I/O.

pub mod config;
pub(crate) mod entry;
pub(crate) mod envelope;
pub mod error;
pub(crate) mod identity;
pub(crate) mod membership;
pub(crate) mod message;
pub(crate) mod node_map;
pub(crate) mod read_token;
pub mod seed;
pub(crate) mod session_id;
pub mod state_machine;
pub(crate) mod storage_error;
pub(crate) mod stored;
#[cfg(feature = "typed")]
pub(crate) mod typed;
pub mod wire;
