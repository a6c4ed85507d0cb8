//! The snapshot files, and the state that their writers and readers share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::NodeId;

use crate::storage::streams::{Manifest, SnapshotFiles};
use crate::types::entry::EntryId;

pub(super) struct Files {
    pub(super) store: Arc<dyn SnapshotFiles>,
    pub(super) closed: AtomicBool,
    pub(super) written: AtomicU64,
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// The streams that are being written or restored.
    pub(super) in_use: Vec<String>,
    /// The leader's snapshot that is arriving, and its stored parts.
    pub(super) download: Option<(EntryId, Manifest)>,
    pub(super) sending: BTreeMap<NodeId, UnsentPart>,
    /// The files that wait for their removal.
    pub(super) garbage: Vec<String>,
    /// How many sweeps in a row found the previous one's garbage still there.
    pub(super) sweeps_behind: u32,
    /// The last sweep found no file, and none was written since.
    pub(super) is_empty: bool,
}

/// The rest of the part from which a follower was last sent a chunk. It saves reading that part again.
pub(super) struct UnsentPart {
    /// The snapshot's last entry.
    pub(super) last: EntryId,
    pub(super) offset: u64,
    pub(super) rest: Bytes,
}

impl Files {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
