//! What the replication styles share and their users do not need. Any release may change it.

pub mod checksum;
pub mod clock;
pub mod config;
#[cfg(feature = "driver")]
pub mod driver;
pub mod keys;
pub mod keyspace_names;
pub mod outbox;
pub mod owner;
pub mod restored;
pub mod retired;
#[cfg(feature = "driver")]
pub mod shared;
pub mod wire;

#[cfg(feature = "driver")]
pub use crate::backup::source::Source;
#[cfg(feature = "driver")]
pub use crate::backup::whole::{WholeEncoder, WholeFile};

/// Creates private files with durable names.
#[cfg(feature = "driver")]
pub mod file {
    pub use crate::storage::file::{private, sync_name};
}

/// The `tracing` target of all replication styles, so that one log filter serves whichever crate a program
/// uses.
pub const LOG_TARGET: &str = "quorate_replication";
