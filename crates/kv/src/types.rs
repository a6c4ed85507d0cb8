//! The values that clients and the store share, and their encodings.

pub(crate) mod entry;
pub mod error;
pub(crate) mod lease_id;
pub(crate) mod lease_info;
pub(crate) mod message;
pub(crate) mod revision;
pub mod txn;
pub(crate) mod usage;
pub(crate) mod wire;
