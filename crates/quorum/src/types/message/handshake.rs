//! The hello with which two nodes check each other, and the pings that follow it.

use quorate_core::{BootId, StoreId, Time};
use quorate_storage::io::Urgency;

use super::addresses::Addresses;
use super::mark::Mark;
use crate::types::layout::Entry;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    /// Whether the sender needs an answer.
    pub(crate) asks: bool,
    pub(crate) boot: BootId,
    /// The process incarnation whose hello this answers.
    pub(crate) answers: Option<BootId>,
    pub(crate) store: StoreId,
    /// The recipient's last mark that the sender knows.
    pub(crate) mark: Option<Mark>,
    /// The recipient's generation and store ID in the sender's roster.
    pub(crate) registered: Option<(u32, StoreId)>,
    /// Whether the sender caught up without the recipient's records, which may therefore be the only copies.
    pub(crate) has_forsaken: bool,
    /// Whether the sender is catching up and has nothing left to erase.
    pub(crate) is_refilling: bool,
    pub(crate) wall: Option<Time>,
    /// Hashes of the view and of the anti-entropy secret.
    pub(crate) view: u64,
    pub(crate) secret: Option<u16>,
    /// The tombstone grace period in seconds.
    pub(crate) grace: u64,
    /// Hashes of the roster's entries. Empty until the sender has met a cluster.
    pub(crate) stores: Vec<u64>,
    /// Sorted by ID.
    pub(crate) keyspaces: Vec<Entry>,
    /// Whether the sender's view has a plan.
    pub(crate) has_plan: bool,
    /// Whether the sender has new storage, and may have the view only from its configuration.
    pub(crate) is_configured: bool,
    pub(crate) addresses: Addresses,
}

impl Hello {
    /// The first difference that makes working together unsafe.
    pub(crate) fn conflict(&self, other: &Self, is_same_epoch: bool) -> Option<&'static str> {
        // Store IDs are random, so only rosters of one cluster share any.
        let is_related = self.stores.iter().any(|store| other.stores.contains(store));
        let places_otherwise = |ours: &Entry| {
            let at = other.keyspaces.binary_search_by_key(&ours.keyspace, |theirs| theirs.keyspace);
            at.is_ok_and(|at| other.keyspaces[at].placement != ours.placement)
        };
        if !is_related && !self.stores.is_empty() && !other.stores.is_empty() {
            Some("cluster")
        } else if is_same_epoch && self.view != other.view {
            Some("view")
        } else {
            (is_same_epoch && self.keyspaces.iter().any(places_otherwise)).then_some("strategy")
        }
    }

    /// The first difference that a rolling restart may cause.
    pub(crate) fn difference(&self, other: &Self) -> Option<&'static str> {
        let mode = |entry: &Entry| (entry.keyspace, entry.kind);
        if !self.keyspaces.iter().map(mode).eq(other.keyspaces.iter().map(mode)) {
            Some("keyspaces")
        } else if self.secret.zip(other.secret).is_some_and(|(ours, theirs)| ours != theirs) {
            Some("anti_entropy.secret")
        } else {
            (self.grace != other.grace).then_some("tombstones_after")
        }
    }
}

/// Announces a mark. Its echo also shows that earlier messages on its lane are no longer in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ping {
    pub(crate) boot: BootId,
    pub(crate) sequence: u64,
    pub(crate) urgency: Urgency,
    pub(crate) mark: Option<Mark>,
}
