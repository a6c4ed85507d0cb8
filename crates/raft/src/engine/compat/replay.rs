//! The rules by which the applier replays older entries.
//!
//! A log keeps its old entries until a snapshot covers them. Each is applied under the rules of the
//! configuration before it, because replicas would otherwise diverge.
//!
//! | Rule | Format 1 | Format 2.0 | Format 2.1 |
//! |---|---|---|---|
//! | An entry can have a stamp or a session | no | yes | yes |
//! | A snapshot can have a header | no | yes | yes |
//! | The lease clock runs between terms | no | no | yes |
//! | A new session can evict an idle one | no | no | yes |
//!
//! The applied state shows its format: format 2.0 added the cluster instance, and format 2.1 the application
//! version.

use crate::engine::stamped;
use crate::types::state_machine::Checkpoint;
use crate::types::state_machine::ledger::Rules;

/// Whether the next entry is stamped. A user's command in format 1 may start with the same prefix.
#[inline]
pub(crate) fn is_stamped(checkpoint: &Checkpoint, payload: &[u8]) -> bool {
    stamped::is_stamped(payload) && checkpoint.instance.is_some()
}

/// Whether a snapshot at this checkpoint may have a header. Entries of format 1 leave nothing to put there.
pub(crate) fn is_framed(checkpoint: &Checkpoint) -> bool {
    checkpoint.instance.is_some()
}

/// The ledger's rules for the next entry.
#[inline]
pub(crate) fn ledger_rules(checkpoint: &Checkpoint) -> Rules {
    let is_current = checkpoint.ledger.application.is_some();
    Rules { counts_time_between_terms: is_current, evicts_sessions: is_current }
}
