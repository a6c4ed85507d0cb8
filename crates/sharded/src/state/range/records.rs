//! What a range's log and state record of a restore and a forced recovery.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::page::Page;

/// What a recovered copy had of the keys after its range's own. It may be their last copy.
#[derive(Serialize, Deserialize)]
pub(super) struct Salvage {
    pub(super) last_key: Bytes,
    pub(super) contents: Bytes,
    pub(super) digest: u64,
    pub(super) application_version: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RestoreStep {
    /// Stops serving, if the range has never had a command. The ranges that split off wait too.
    Close,
    Import(Page),
    /// Serves the imported state that has this digest.
    Install(u64),
}

impl RestoreStep {
    pub(crate) fn digest(&self) -> Option<u64> {
        if let Self::Import(page) = self { Some(page.digest) } else { None }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum RestoreState {
    Awaited,
    Done,
}
