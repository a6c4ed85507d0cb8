//! The application's trait, the settings, the errors, and small tools that all layers use.

pub(crate) mod blocking;
pub(crate) mod codec;
pub(crate) mod config;
pub(crate) mod error;
pub(crate) mod pace;
pub(crate) mod shard;
pub(crate) mod span;
