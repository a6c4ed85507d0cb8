//! Refetches records that are corrupt, or that this node timestamped while its clock was wrong.
//!
//! Acceptor state cannot be refetched, because no other node knows its promises. The node needs new storage and state
//! transfer.

use std::collections::BTreeMap;

use quorate_core::Time;
use quorate_storage::Key;

use super::context::Ctx;
use super::coordinator::{Background, Coordinator};
use crate::{Event, Manner};

#[derive(Clone, Debug, Default)]
pub(super) struct RecordRepair {
    /// The damaged records, and when to refetch each.
    due: BTreeMap<Key, Time>,
}

impl RecordRepair {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.values().min().copied()
    }

    pub(super) fn len(&self) -> usize {
        self.due.len()
    }

    pub(super) fn report(&mut self, cx: &mut Ctx, key: &Key) {
        cx.event(Event::Damaged { key: key.clone() });
        if cx.manner_of(key.keyspace) != Some(Manner::Consensus) && self.due.len() < DAMAGED_MAX {
            // Wait out the operations that may still count an acknowledgement of the lost record.
            self.due.entry(key.clone()).or_insert(cx.now + cx.config.operation_max);
        }
    }

    pub(super) fn repaired(&mut self, key: &Key) {
        self.due.remove(key);
    }

    pub(super) fn wake(&mut self, cx: &mut Ctx, coordinator: &mut Coordinator) {
        let now = cx.now;
        for (key, due) in self.due.iter_mut().filter(|(_, due)| **due <= now) {
            *due = now + cx.config.operation_max;
            coordinator.run_background(cx, key.clone(), Background::Rebuild);
        }
    }
}

/// Further damaged records are found again when they are read.
const DAMAGED_MAX: usize = 1024;
