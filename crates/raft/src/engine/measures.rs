//! The sizes that an operator sees. They change too often to be a part of [`Status`](super::Status).

use super::Engine;

pub(crate) struct Measures {
    /// The size of the state machine's database, or else of its newest snapshot and the entries after that.
    pub(crate) bytes: Option<u64>,
    /// The bytes received of a leader's snapshot, and the total.
    pub(crate) download: Option<(u64, u64)>,
}

impl Engine {
    pub(crate) fn measures(&self) -> Measures {
        let snapshots = &self.consensus.snapshots;
        Measures {
            bytes: snapshots.compaction.state_bytes(&self.state),
            download: snapshots.download_progress(),
        }
    }
}
