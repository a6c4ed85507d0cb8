//! The calls of a local or remote user, and what is built on them.

// Rustdoc lists the methods of `Kv` in the order of these modules. The blank lines keep rustfmt from sorting
// them.
pub(crate) mod kv;
pub(crate) mod update;

mod lease_calls;
pub mod lock;
pub(crate) mod mirror;

mod limits;

pub(crate) mod batch;
mod exempt;
pub(crate) mod lease;
mod page_bytes;
pub(crate) mod scan;
pub(crate) mod watch;
