use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_core::NodeId;

use super::packet::Update;

/// The updates that are still being gossiped: at most one for each node, the least sent and newest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Broadcasts {
    queue: BTreeMap<Priority, Update>,
    priorities: BTreeMap<NodeId, Priority>,
    pushed: u64,
}

/// The number of transmissions, and the order of arrival.
type Priority = (u32, Reverse<u64>);

impl Broadcasts {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn push(&mut self, update: Update) {
        self.remove(update.node);
        self.pushed += 1;
        self.insert((0, Reverse(self.pushed)), update);
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        if let Some(priority) = self.priorities.remove(&node) {
            self.queue.remove(&priority);
        }
    }

    /// Returns the updates for one packet, and retires those that have now been sent `transmissions_max`
    /// times.
    pub(super) fn take(&mut self, transmissions_max: u32) -> Vec<Update> {
        let mut taken = Vec::new();
        let mut len = 0;
        while let Some(first) = self.queue.first_entry() {
            len += first.get().encoded_len();
            if len > PACKET_BYTES {
                break;
            }
            taken.push(first.remove_entry());
        }
        let requeue = |((sent, order), update): (Priority, Update)| {
            if sent + 1 < transmissions_max {
                self.insert((sent + 1, order), update.clone());
            } else {
                self.priorities.remove(&update.node);
            }
            update
        };
        taken.into_iter().map(requeue).collect()
    }

    fn insert(&mut self, priority: Priority, update: Update) {
        self.priorities.insert(update.node, priority);
        self.queue.insert(priority, update);
    }
}

/// The bytes of gossip in one packet. The largest update, 1,318 bytes, must fit.
const PACKET_BYTES: usize = 1350;
