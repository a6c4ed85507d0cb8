//! Removes a node's bincode data once the cluster has reached format 2.1: a snapshot replaces it, and the log
//! is discarded through the last bincode command.

use quorate_core::Time;

use crate::engine::consensus::State;
use crate::engine::consensus::applying::Applying;
use crate::engine::consensus::snapshots::compaction::Compaction;
use crate::engine::{Committed, stamped};
use crate::types::entry::{EntryPayload, Index};
use crate::types::state_machine::ResponseCodec;
use crate::types::state_machine::ledger::Ledger;

#[derive(Clone, Debug, Default)]
pub(crate) struct Conversion {
    /// Recognizes a bincode command. `None` if the state machine's commands are not `Typed`.
    pub(crate) is_bincode: Option<fn(&[u8]) -> bool>,
    /// The last bincode command that was applied. One that was in flight can follow the change of format.
    last: Index,
    /// The snapshots that were started for this purpose, and the earliest time for another.
    snapshots: u32,
    next_snapshot: Time,
    /// The write after which no bincode data is left.
    clean_at: Option<u64>,
}

impl Conversion {
    pub(crate) fn new(is_bincode: Option<fn(&[u8]) -> bool>) -> Self {
        Self { is_bincode, ..Self::default() }
    }

    pub(crate) fn note(&mut self, entries: &[Committed]) {
        let Some(is_bincode) = self.is_bincode else { return };
        let holds_bincode = |entry: &&Committed| match &entry.payload {
            EntryPayload::Command(bytes) if stamped::is_stamped(bytes) => {
                stamped::command(bytes).is_some_and(is_bincode)
            }
            EntryPayload::Command(command) => is_bincode(command),
            _ => false,
        };
        if let Some(entry) = entries.iter().rfind(holds_bincode) {
            self.last = entry.id.index;
        }
    }

    pub(crate) fn has_bincode_data(&self, state: &State) -> bool {
        let is_clean = self.clean_at.is_some_and(|write| state.outbox.is_persisted(write));
        self.is_bincode.is_some() && !is_clean
    }

    /// Takes a snapshot that covers the last bincode command, and then discards the log through that command.
    pub(crate) fn advance(&mut self, state: &mut State, applying: &Applying, compaction: &mut Compaction) {
        // After a start the commit index is unknown, but a cluster that began in format 2.1 needs none.
        let original = state.configuration().revision.filter(|revision| revision.since == 0);
        let Some(revision) = state.log.committed_configuration().revision.or(original) else { return };
        let through = revision.since.max(self.last);
        if state.log.before().index >= through {
            self.clean_at.get_or_insert(state.outbox.sequence());
            return;
        }
        self.clean_at = None;
        if state.log.snapshot().index >= through {
            compaction.discard_unless_needed(state, through);
        } else if self.next_snapshot <= state.now
            && applying.dispatched() >= through
            && compaction.start(state, applying)
        {
            // Without a backoff, a driver that proposes only bincode would cause a snapshot for each command.
            let backoff =
                state.config.election_timeout_max.saturating_mul(4u32.saturating_pow(self.snapshots));
            self.next_snapshot = state.now + backoff;
            self.snapshots += 1;
        }
    }

    /// Whether the node should stay awake to finish. It gives that up once the backoff is long.
    pub(crate) fn is_in_progress(&self, state: &State) -> bool {
        self.has_bincode_data(state) && state.configuration().revision.is_some() && self.snapshots < 4
    }
}

/// Checks a command that needs a newer version than the cluster has. Bincode has no names, so such a command is
/// an older one that was misread.
pub(crate) fn check_too_new(
    is_bincode: Option<fn(&[u8]) -> bool>,
    command: &[u8],
) -> Result<(), &'static str> {
    if is_bincode.is_some_and(|is_bincode| is_bincode(command)) {
        return Err(
            "it is bincode and decodes as a command that did not exist yet; run the older types until \
                    `Status::has_bincode_data` is false",
        );
    }
    Ok(())
}

/// Converts the sessions' stored responses, at the entry that moves the cluster to format 2.1.
pub(crate) fn convert_responses<R>(codec: Option<&ResponseCodec<R>>, ledger: &mut Ledger) {
    if let Some(ResponseCodec { encode, decode, reads_bincode: true }) = codec {
        ledger.convert_responses(&|bytes| encode(&decode(bytes).ok()?).ok());
    }
}
