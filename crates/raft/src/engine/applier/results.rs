//! What an applier returns to its driver.

use crate::types::entry::EntryId;
use crate::types::error::ProposeError;
use crate::types::state_machine::SnapshotWriter;

/// The answer to a proposal: a response, or `None` for opening and closing a session.
pub type Answer<R> = Result<Option<R>, ProposeError>;

/// The state of an [`Applier`](super::Applier) at one entry, not yet serialized.
#[derive(Debug)]
pub struct SnapshotView {
    pub(crate) last: EntryId,
    /// False while the node replays entries of format 1.
    pub(crate) is_framed: bool,
    pub(crate) writer: SnapshotWriter,
}
