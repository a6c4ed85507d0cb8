use quorate_core::{NodeId, Time};

use crate::Config;

/// The changes that this node repeats in pings until a member acknowledges them.
#[derive(Clone, Debug, Default)]
pub(super) struct Confirmations(Vec<Confirmation>);

#[derive(Clone, Copy, Debug)]
pub(super) struct Confirmation {
    pub(super) id: u64,
    pub(super) about: NodeId,
    /// The sequence number of its pings.
    pub(super) sequence: u64,
    pub(super) next: Time,
    pub(super) deadline: Time,
}

impl Confirmations {
    /// Returns false if too many are waiting.
    pub(super) fn start(&mut self, confirmation: Confirmation) -> bool {
        let has_room = self.0.len() < CONFIRMATIONS_MAX;
        self.0.extend(has_room.then_some(confirmation));
        has_room
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.0.iter().map(|confirmation| confirmation.next).min()
    }

    /// Returns the ID of the confirmation that an ack ends.
    pub(super) fn ack(&mut self, sequence: u64) -> Option<u64> {
        let index = self.0.iter().position(|confirmation| confirmation.sequence == sequence)?;
        Some(self.0.swap_remove(index).id)
    }

    /// Returns those that must be sent now. One whose deadline has passed is returned for the last time.
    pub(super) fn due(&mut self, now: Time, config: &Config) -> Vec<Confirmation> {
        let mut due = Vec::new();
        self.0.retain_mut(|confirmation| {
            if confirmation.next <= now {
                confirmation.next = confirmation.deadline.min(now + config.gossip_interval);
                due.push(*confirmation);
            }
            now < confirmation.deadline
        });
        due
    }
}

const CONFIRMATIONS_MAX: usize = 1024;
