//! Removes a node's bincode data once the cluster has reached format 2.1: a snapshot replaces it, and the log is
//! discarded through the last bincode command.

use quorate_core::Time;

use super::io::Committed;
use super::{Engine, Proposal, extended};
use crate::entry::{EntryPayload, Index};

#[derive(Clone, Debug, Default)]
pub(super) struct Conversion {
    /// Recognizes a bincode command. `None` if the state machine's commands are not `Typed`.
    pub(super) is_bincode: Option<fn(&[u8]) -> bool>,
    /// The last bincode command that was applied. One that was in flight can follow the change of format.
    last: Index,
    /// The snapshots that were started for this purpose, and the earliest time for another.
    snapshots: u32,
    next_snapshot: Time,
    /// The write after which no bincode data is left.
    clean_at: Option<u64>,
}

impl Conversion {
    pub(super) fn note(&mut self, entries: &[Committed]) {
        let Some(is_bincode) = self.is_bincode else { return };
        let holds_bincode = |entry: &&Committed| match &entry.payload {
            EntryPayload::Command(bytes) if extended::is_stamped(bytes) => matches!(
                Proposal::decode(bytes.clone()),
                Ok((_, Proposal::Stamped(command) | Proposal::Once { command, .. })) if is_bincode(&command)
            ),
            EntryPayload::Command(command) => is_bincode(command),
            _ => false,
        };
        self.last = entries.iter().rfind(holds_bincode).map_or(self.last, |entry| entry.id.index);
    }
}

impl Engine {
    /// The largest stored command. One that fitted in bincode may be larger with names.
    pub(super) fn entry_bytes_max(&self) -> usize {
        let has_names = self.conversion.is_bincode.is_some() && self.configuration().revision.is_some();
        let factor = if has_names { 8 } else { 1 };
        self.config.command_bytes_max.saturating_mul(factor).min(self.config.entry_bytes_max)
    }

    pub(super) fn has_bincode_data(&self) -> bool {
        let is_clean = self.conversion.clean_at.is_some_and(|write| self.outbox.is_persisted(write));
        self.conversion.is_bincode.is_some() && !is_clean
    }

    pub(super) fn remove_bincode_data(&mut self) {
        if self.conversion.is_bincode.is_none() {
            return;
        }
        // After a start the commit index is unknown, but a cluster that began in format 2.1 needs none.
        let original = self.configuration().revision.filter(|revision| revision.since == 0);
        let Some(revision) = self.configuration_at(self.commit).revision.or(original) else { return };
        let through = revision.since.max(self.conversion.last);
        if self.log.before().index >= through {
            self.conversion.clean_at.get_or_insert(self.outbox.sequence());
            return;
        }
        self.conversion.clean_at = None;
        if self.applying.snapshot.index >= through {
            self.discard_unless_needed(through);
        } else if self.conversion.next_snapshot <= self.now
            && self.applying.dispatched >= through
            && self.start_snapshot()
        {
            // Without a backoff, a driver that proposes only bincode would cause a snapshot for each command.
            let backoff = self
                .config
                .election_timeout_max
                .saturating_mul(4u32.saturating_pow(self.conversion.snapshots));
            self.conversion.next_snapshot = self.now + backoff;
            self.conversion.snapshots += 1;
        }
    }

    /// Whether the node should stay awake to finish. It gives that up once the backoff is long.
    pub(super) fn is_converting(&self) -> bool {
        self.has_bincode_data() && self.configuration().revision.is_some() && self.conversion.snapshots < 4
    }
}
