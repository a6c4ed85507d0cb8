//! Keyspaces, their consistency modes and their handles.

pub use quorate_storage::{Key, KeyspaceId, MergeFn};

#[cfg(feature = "driver")]
pub use crate::store::scan::{KeyRange, Page, RangePage};
#[cfg(feature = "driver")]
pub use crate::store::{Causal, LastWriter, Register, Siblings};
#[cfg(feature = "driver")]
pub use crate::store::{Changed, Consensus};
#[cfg(feature = "typed")]
pub use crate::store::{Merge, Typed};
pub use crate::types::keyspace::{Keyspace, Manner};
pub use crate::types::operation::{Conflict, Context};
