//! The suspended peers that are neither connected nor in use. They have no links or tasks, only an address.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_core::NodeId;
use tokio::time::Instant;

use crate::peer::Location;

#[derive(Default)]
pub(crate) struct Parked(Mutex<BTreeMap<NodeId, Entry>>);

struct Entry {
    address: Option<String>,
    found: Option<String>,
    used: Instant,
}

impl Parked {
    /// At the limit, forgets the peer that has been unused for longest.
    pub(crate) fn insert(&self, node: NodeId, location: &Location, used: Instant) {
        let mut table = self.lock();
        table.insert(node, Entry { address: location.address.clone(), found: location.found.clone(), used });
        if table.len() > PARKED_MAX {
            let oldest = table.iter().min_by_key(|(_, entry)| entry.used).map(|(node, _)| *node);
            oldest.and_then(|oldest| table.remove(&oldest));
        }
    }

    pub(crate) fn take(&self, node: NodeId) -> Option<Location> {
        let Entry { address, found, .. } = self.lock().remove(&node)?;
        Some(Location { address, found, ..Location::default() })
    }

    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        self.lock().get(&node)?.address.clone()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const PARKED_MAX: usize = 4096;
