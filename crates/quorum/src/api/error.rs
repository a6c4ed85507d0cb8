//! Errors of operations, procedures and starts.

pub use quorate_core::{HasOutcome, InvalidConfig, Outcome};
pub use quorate_storage::error::WireError;
#[cfg(feature = "driver")]
pub use quorate_storage::error::{StartError, StopReason};

#[cfg(feature = "driver")]
pub use crate::store::{KeyspaceError, StoreError};
pub use crate::types::error::{Error, Refusal};
