//! The messages that a group has read from its topic and not finished.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Each message is in one place: behind another with its key, in `ready`, or in `timers`.
#[derive(Default)]
pub(super) struct Pending {
    slots: BTreeMap<u64, Slot>,
    ready: BTreeSet<u64>,
    /// When leases and delays end, with their sequence numbers.
    timers: BTreeSet<(u64, u64)>,
    keys: BTreeSet<(Arc<str>, u64)>,
    /// The messages whose slots changed since the journal was written.
    pub(super) changed: BTreeSet<u64>,
}

#[derive(Default)]
pub(super) struct Slot {
    pub(super) size: u64,
    pub(super) key: Option<Arc<str>>,
    pub(super) attempts: u32,
    /// The fencing token of the current lease.
    pub(super) token: Option<u64>,
    /// When the lease or delay ends.
    pub(super) due: u64,
}

impl Pending {
    pub(super) fn slots(&self) -> &BTreeMap<u64, Slot> {
        &self.slots
    }

    /// Adds the newest message. Returns whether it is first for its key, in which case the caller must schedule it.
    pub(super) fn insert(&mut self, sequence: u64, slot: Slot) -> bool {
        let is_first = slot.key.as_ref().is_none_or(|key| self.first_with(key).is_none());
        self.keys.extend(slot.key.clone().map(|key| (key, sequence)));
        self.slots.insert(sequence, slot);
        self.changed.insert(sequence);
        is_first
    }

    /// Removes a message, which unblocks the next one with its key.
    pub(super) fn remove(&mut self, sequence: u64) -> Option<Slot> {
        let slot = self.slots.remove(&sequence)?;
        self.changed.insert(sequence);
        let was_scheduled = self.timers.remove(&(slot.due, sequence)) || self.ready.remove(&sequence);
        if let Some(key) = &slot.key {
            self.keys.remove(&(Arc::clone(key), sequence));
            self.ready.extend(self.first_with(key).filter(|_| was_scheduled));
        }
        Some(slot)
    }

    /// Hides a message until `due`: as a lease if there is a token, or else as a delay.
    pub(super) fn schedule(&mut self, sequence: u64, attempts: u32, token: Option<u64>, due: u64) {
        let Some(slot) = self.slots.get_mut(&sequence) else { return };
        self.timers.remove(&(slot.due, sequence));
        self.timers.insert((due, sequence));
        self.ready.remove(&sequence);
        // An extension is not stored, because leases end with the process.
        if token.is_none() || token != slot.token {
            self.changed.insert(sequence);
        }
        (slot.attempts, slot.token, slot.due) = (attempts, token, due);
    }

    /// Makes the next message whose timer has ended ready, and returns it with its attempts.
    pub(super) fn wake(&mut self, now: u64) -> Option<(u64, u32)> {
        self.next_timer().filter(|due| *due <= now)?;
        let (_, sequence) = self.timers.pop_first()?;
        let slot = self.slots.get_mut(&sequence)?;
        slot.token = None;
        self.ready.insert(sequence);
        Some((sequence, slot.attempts))
    }

    /// The oldest message that can be delivered, with its attempts.
    pub(super) fn next_ready(&self) -> Option<(u64, u32)> {
        let sequence = self.ready.first()?;
        Some((*sequence, self.slots.get(sequence)?.attempts))
    }

    pub(super) fn next_timer(&self) -> Option<u64> {
        self.timers.first().map(|(due, _)| *due)
    }

    fn first_with(&self, key: &Arc<str>) -> Option<u64> {
        let (found, sequence) = self.keys.range((Arc::clone(key), 0)..).next()?;
        (found == key).then_some(*sequence)
    }
}
