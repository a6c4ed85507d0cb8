//! The calls of a local or remote user, and what is built on them.

pub(crate) mod batch;
mod exempt;
pub(crate) mod kv;
pub(crate) mod lease;
mod lease_calls;
pub mod lock;
pub(crate) mod mirror;
pub(crate) mod scan;
pub(crate) mod update;
pub(crate) mod watch;
