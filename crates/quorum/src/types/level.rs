//! Consistency levels.

mod analysis;
mod shape;

pub use analysis::Levels;
pub use shape::Shape;

use crate::types::view::Zone;

/// A consistency level: how many replicas of a key must answer for an operation to succeed.
///
/// Levels are strict: each replica counts once, and fallback nodes count only for [`Sloppy`] writes. During a
/// membership change, both the old and the new replicas must meet the level. [`Levels`] computes what a read
/// level and a write level guarantee together.
#[doc(alias("consistency level", "ConsistencyLevel", "tunable consistency"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Level {
    /// This many replicas, at least one. If the key has fewer replicas, the operation fails as unavailable.
    AtLeast(u8),
    /// A majority: `n / 2 + 1` of `n` replicas.
    Quorum,
    /// All replicas.
    All,
    /// This many replicas in the coordinator's zone.
    LocalAtLeast(u8),
    /// A majority of the replicas in the coordinator's zone.
    LocalQuorum,
    /// A majority in each zone that has replicas.
    EachQuorum,
}

impl Level {
    /// Any one replica.
    pub const ONE: Self = Self::AtLeast(1);
    /// Any two replicas.
    pub const TWO: Self = Self::AtLeast(2);
    /// Any three replicas.
    pub const THREE: Self = Self::AtLeast(3);
    /// A majority of the replicas.
    pub const QUORUM: Self = Self::Quorum;
    /// All replicas.
    pub const ALL: Self = Self::All;
    /// Any one replica in the coordinator's zone.
    pub const LOCAL_ONE: Self = Self::LocalAtLeast(1);
    /// A majority of the replicas in the coordinator's zone.
    pub const LOCAL_QUORUM: Self = Self::LocalQuorum;
    /// A majority in each zone that has replicas.
    pub const EACH_QUORUM: Self = Self::EachQuorum;

    /// The replies required of this many replicas, or `None` if that depends on their zones.
    pub(crate) fn needed_of(self, owners: usize) -> Option<usize> {
        match self {
            Self::AtLeast(count) => Some(usize::from(count.max(1))),
            Self::Quorum => Some(owners / 2 + 1),
            Self::All => Some(owners.max(1)),
            Self::LocalAtLeast(_) | Self::LocalQuorum | Self::EachQuorum => None,
        }
    }

    /// Whether the level counts only replicas in the coordinator's zone.
    pub(crate) fn is_local(self) -> bool {
        matches!(self, Self::LocalAtLeast(_) | Self::LocalQuorum)
    }

    /// Returns the replies required from replicas placed as `shape`, for a coordinator in zone `local`.
    pub fn demands(self, shape: &Shape, local: Zone) -> Vec<Demand> {
        let all = usize::from(shape.owners());
        let here = usize::from(shape.owners_in(local));
        let one = |zone, owners: usize, needed: usize| vec![Demand { zone, owners, needed }];
        match self {
            Self::AtLeast(_) | Self::Quorum | Self::All => {
                let demand = |needed| Demand { zone: None, owners: all, needed };
                self.needed_of(all).map(demand).into_iter().collect()
            }
            Self::LocalAtLeast(count) => one(Some(local), here, usize::from(count.max(1))),
            Self::LocalQuorum => one(Some(local), here, here / 2 + 1),
            Self::EachQuorum => shape
                .zones()
                .map(|(zone, owners)| {
                    let owners = usize::from(owners);
                    Demand { zone: Some(zone), owners, needed: owners / 2 + 1 }
                })
                .collect(),
        }
    }
}

/// One requirement of a consistency level: a number of replies, overall or from one zone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Demand {
    /// The zone; `None` for all.
    pub zone: Option<Zone>,
    /// The number of replicas.
    pub owners: usize,
    /// How many of them must answer.
    pub needed: usize,
}

/// A sloppy quorum: how many nodes must accept a write, whether or not they are replicas of the key.
///
/// A fallback node stores the write as a hint and delivers it when the replica returns. Reads at any
/// [`Level`] do not see hints. The write's result reports how many true replicas hold it.
///
/// A write that exists only as hints is lost if the hints are lost or
/// [expire](crate::config::HintLimits::life). A `Store` keeps hints in its storage, and counts expired ones
/// in [`Progress`](crate::status::Progress).
#[doc(alias = "sloppy quorum")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Sloppy {
    /// The number of nodes, from 1 to the replication factor.
    pub nodes: u8,
}
