//! What the engine does only for the data and the peers of earlier releases.

pub(super) mod bincode;
pub(super) mod format_1;
