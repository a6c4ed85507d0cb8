//! What the metadata records of forced recoveries.
//!
//! A recovered copy can lack its range's latest splits and merges, and recovered metadata can lack those of
//! any range. So each such range is marked until its log has taken the keys that the map gives it.

mod steps;

use std::collections::{BTreeMap, BTreeSet};

use quorate_partition::PartitionId;
use serde::{Deserialize, Serialize};

use crate::types::span::Span;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Recoveries {
    /// Raft's ID of the latest forced recovery of the metadata group.
    metadata: Option<u64>,
    /// The IDs that version 1 and each such recovery have skipped: those after the first, up to the second.
    skipped: Vec<(u64, u64)>,
    /// Whether the ranges that were lost with the metadata group's majority have yet to be recovered.
    pub(crate) needs_survey: bool,
    pub(crate) ranges: BTreeMap<PartitionId, Recovery>,
    /// The nodes that the map lists for a recovered range, but that have no vote in it yet. They get a
    /// replica once they answer.
    pub(crate) excused: BTreeMap<PartitionId, BTreeSet<u64>>,
    /// Their former replicas, by node. They keep those while they are excused, in case the recovered copy is
    /// lost too.
    spares: BTreeMap<PartitionId, BTreeMap<u64, Spare>>,
    /// The ranges that hold keys of later ones, in case those have no copy. They neither split nor merge
    /// until all ranges serve.
    pub(crate) salvaged: BTreeSet<PartitionId>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
struct Spare {
    group: u64,
    replica: u64,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Recovery {
    generation: u64,
    /// `None` if the range has kept its group.
    pub(crate) source: Option<Source>,
}

/// Gives a range the keys that the map lists for it, after a forced recovery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Assumption {
    /// The recovery's generation, and the range's epoch in the map. It fences repeated and delayed ones.
    pub(crate) stamp: (u64, u64),
    pub(crate) keys: Span,
    /// The epoch of a running split or merge, which the range may have applied already.
    pub(crate) handover: Option<u64>,
    pub(crate) source: Option<Source>,
}

/// What a range's new group starts from.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Source {
    /// The replica or the spare on this node, without the command at index `skip`.
    Copy {
        node: u64,
        is_spare: bool,
        skip: Option<u64>,
    },
    /// What an earlier range's copy had of its keys, because it has missed their split.
    Salvage,
    Empty,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Records a forced recovery of the metadata group.
    Metadata(u64),
    Surveyed,
    /// Replaces this group of a range.
    Range {
        range: PartitionId,
        group: u64,
        source: Source,
    },
    /// Records that a range's log has applied the [`Assumption`] with this stamp.
    Settled {
        range: PartitionId,
        stamp: (u64, u64),
        has_salvage: bool,
    },
    /// Records that a range has deleted its salvage.
    Discarded(PartitionId),
    /// Records that an excused node votes in this group.
    Rejoined {
        range: PartitionId,
        group: u64,
        node: u64,
    },
    /// Gives up the stuck removal of a replica that its range cannot do without. A late one is harmless,
    /// because the removal is planned again.
    KeepLast(PartitionId),
}

impl Recoveries {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn source(&self, range: PartitionId) -> Option<Source> {
        self.ranges.get(&range)?.source
    }

    pub(crate) fn is_excused(&self, range: PartitionId, node: u64) -> bool {
        self.excused.get(&range).is_some_and(|nodes| nodes.contains(&node))
    }

    pub(crate) fn range_of_spare(&self, replica: u64) -> Option<PartitionId> {
        self.spares
            .iter()
            .find(|(_, spares)| spares.values().any(|it| it.replica == replica))
            .map(|(range, _)| *range)
    }

    pub(crate) fn group_of_spare(&self, range: PartitionId, node: u64) -> Option<u64> {
        Some(self.spares.get(&range)?.get(&node)?.group)
    }

    pub(crate) fn involves(&self, range: PartitionId) -> bool {
        self.ranges.contains_key(&range)
            || self.excused.contains_key(&range)
            || self.salvaged.contains(&range)
    }
}

pub(crate) fn no_copy(range: PartitionId) -> String {
    format!(
        "no node that answers has a copy of {range}; recover the ranges before it, restart a node with its disk, restore a \
         backup, or start a node empty and abandon the range"
    )
}

pub(crate) const NOT_EMPTY: &str =
    "the cluster has had commands; restore into a new one with `Config::await_restore`";
