//! Moves a running group from format 2.0, which has no application versions, to format 2.1.
//!
//! The first leader appends a configuration with a [`Revision`], and proposals wait for that entry. Until a
//! node has applied it, the node's ledger has no application version. A checkpoint or snapshot must record
//! that, because it decides the [rules](super::replay) of the next entries. Such a ledger therefore keeps its
//! older layout.

use bytes::{BufMut, Bytes, BytesMut};

use crate::engine::consensus::State;
use crate::types::membership::Revision;
use crate::types::state_machine::ledger::Ledger;
use crate::types::wire::WireError;
use crate::types::wire::reader::Reader;

/// Whether the newest configuration is in format 2.0.
#[inline]
pub(crate) fn needs_revision(state: &State) -> bool {
    let current = state.configuration();
    current.revision.is_none() && current.has_instance()
}

/// On a leader: the revision that its next entry must have, if the group has none.
///
/// `supported` is the members' lowest application version, if all have reported theirs. Proposals wait for
/// this entry, so a member that is down must not hold it up.
pub(crate) fn first_revision(state: &State, supported: Option<u32>) -> Option<Revision> {
    let first = Revision { since: state.log.last() + 1, application: supported.unwrap_or(0) };
    needs_revision(state).then_some(first)
}

/// Whether proposals must wait, because the log ends in an older format.
#[inline]
pub(crate) fn holds_proposals(state: &State) -> bool {
    state.log.last() > 0 && state.configuration().revision.is_none()
}

/// Encodes a ledger with `encode_current`, unless it has no application version yet.
pub(crate) fn encode_ledger(ledger: &Ledger, out: &mut BytesMut, encode_current: fn(&Ledger, &mut BytesMut)) {
    if ledger.application.is_some() {
        return encode_current(ledger, out);
    }
    out.put_u8(LAYOUT_UNVERSIONED);
    ledger.encode_clocks(out);
    ledger.encode_all_sessions(out);
}

/// Decodes the ledger of a checkpoint or snapshot, in any layout.
pub(crate) fn decode_ledger(bytes: Bytes) -> Result<Ledger, WireError> {
    if bytes.first() != Some(&LAYOUT_UNVERSIONED) {
        return Ledger::decode(&mut Reader::new(bytes));
    }
    let mut reader = Reader::new(bytes.slice(1..));
    let mut ledger = Ledger::decode_clocks(&mut reader)?;
    ledger.decode_sessions(&mut reader)?;
    Ok(ledger)
}

/// The layout of a ledger with only the clocks and all sessions.
const LAYOUT_UNVERSIONED: u8 = 1;
