//! What an on-disk state machine stores with its data, so that a restart replays only the later entries.
//!
//! The engine's applier has the encoding.

use std::fmt;

use super::ledger::Ledger;
use crate::types::entry::{EntryId, Index};
use crate::types::identity::Instance;

/// What a [`DiskStateMachine`](crate::state_machine::DiskStateMachine) stores with its state: the last applied entry, the
/// cluster's identity, the clocks and the client sessions.
///
/// It has under 100 bytes, plus about 60 bytes and the last response for each session in use. Idle sessions
/// move to a file beside the log. That needs a storage with
/// [`SnapshotFiles`](crate::storage::SnapshotFiles), such as `Log`.
#[doc(alias("applied index"))]
#[derive(Clone, Default)]
pub struct Checkpoint {
    pub(crate) applied: EntryId,
    /// `None` until a configuration has named the cluster.
    pub(crate) instance: Option<Instance>,
    /// Identifies the log until then. It is even, unlike an instance; 0 is unknown.
    pub(crate) log: u64,
    pub(crate) ledger: Ledger,
}

impl Checkpoint {
    /// The index of the last applied entry.
    pub fn index(&self) -> Index {
        self.applied.index
    }
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkpoint").field("applied", &self.applied).finish_non_exhaustive()
    }
}
