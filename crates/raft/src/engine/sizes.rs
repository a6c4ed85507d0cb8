//! The sizes that an operator sees. They change too often to be a part of [`Status`](super::Status).

use super::Engine;

pub(crate) struct Sizes {
    /// The size of the state machine's database, or else of its newest snapshot and the entries after that.
    pub(crate) bytes: Option<u64>,
    /// The bytes received of a leader's snapshot, and the total.
    pub(crate) download: Option<(u64, u64)>,
}

impl Engine {
    pub(crate) fn sizes(&self) -> Sizes {
        let snapshots = &self.consensus.snapshots;
        Sizes {
            bytes: snapshots.compaction.state_bytes(&self.state),
            download: snapshots.download_progress(),
        }
    }
}
