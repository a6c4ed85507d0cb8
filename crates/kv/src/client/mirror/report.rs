//! What a mirror reports: its status and its events.

use crate::{Change, Error, Revision};

/// The state of a [`Mirror`](super::Mirror).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct MirrorStatus {
    /// The revision of the latest load or change. It is `None` until the keys are loaded.
    pub revision: Option<Revision>,
    /// Why the latest attempt to load or follow the keys has failed. It is cleared once the copy has caught
    /// up.
    pub error: Option<Error>,
    /// Counts the loads and changes. A revision could not, because a restore can repeat it.
    pub(super) updates: u64,
}

/// An update of a [`Mirror`](super::Mirror), which its reads already show.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum MirrorEvent {
    /// All keys were loaded, for the first time or again. Any key may have changed.
    #[non_exhaustive]
    Loaded {
        /// The revision that was read.
        revision: Revision,
    },
    /// One revision has changed these keys.
    Changed(Vec<Change>),
}
