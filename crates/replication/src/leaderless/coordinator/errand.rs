//! Background operations: tombstone purges and record repairs.

use std::time::Duration;

use quorate_core::NodeId;

use super::pending::{Origin, Pending};
use crate::io::Urgency;
use crate::key::Key;
use crate::leaderless::level::Level;
use crate::leaderless::message::{Ask, Body};
use crate::leaderless::node::Node;
use crate::leaderless::operation::{Action, Change, Errand};
use crate::manner::Manner;

impl Node {
    /// Does it, unless so many are under way: false, and whoever wants it comes again.
    pub(crate) fn run_errand(&mut self, key: Key, errand: Errand) -> bool {
        let Some(manner) = self.manner_of(key.keyspace) else { return true };
        let errands = self.coordinator.errands;
        if errands >= ERRANDS_MAX || self.coordinator.len() >= self.config.operations_max {
            return false;
        }
        let owners = self.view.owners(&*self.config.strategy, &key);
        let action = match errand {
            Errand::Purge => Action::Read { level: Level::ALL },
            // Of all others: a quorum may have consisted of this node and any one of them.
            Errand::Rebuild => {
                let others = owners.current.len().saturating_sub(1).max(1);
                Action::Read { level: Level::AtLeast(others as u8) }
            }
            Errand::Settle => Action::Change(Change::Read),
        };
        let deadline = self.now + ERRAND_MAX.min(self.config.operation_max);
        self.coordinator.errands += 1;
        let mut pending = self.pending(Origin::Errand(errand), (key, manner, owners), action, deadline, None);
        if errand == Errand::Purge {
            pending.attempt = PURGE_ATTEMPT;
        }
        match errand {
            Errand::Purge | Errand::Rebuild => self.start_read(pending),
            // Not by a read, which would be content with what a quorum has.
            Errand::Settle => self.start_change(pending),
        }
        true
    }

    /// All owners have exactly this tombstone: they may remove it.
    pub(super) fn purge(&mut self, key: &Key, manner: Manner, digest: u128) {
        let (owners, call) = (self.view.owners(&*self.config.strategy, key), self.stray_call());
        for member in owners.all() {
            let (key, ask) = (key.clone(), Ask::Purge { digest });
            self.send(member.node, Body::Request { call, key, manner, ask }, Urgency::Bulk);
        }
    }

    /// Whether a read has confirmed that all owners have the same tombstone; then it is removed.
    pub(super) fn purge_confirmed(&mut self, pending: &Pending, behind: &[NodeId], digest: u128) {
        let is_whole = pending.round.tally.is_met() && pending.level == Level::All;
        if behind.is_empty() && is_whole && digest != 0 && self.view.next.is_none() {
            self.purge(&pending.key, pending.manner, digest);
        }
    }
}

/// The read before a purge counts its rounds from here, so that replicas can tell it from other reads.
pub(crate) const PURGE_ATTEMPT: u32 = 1 << 31;
/// How many errands may be under way.
const ERRANDS_MAX: usize = 64;
/// How long one may take.
const ERRAND_MAX: Duration = Duration::from_secs(5);
