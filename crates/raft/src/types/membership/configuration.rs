//! The replicated configuration, and the quorums that it defines.
//!
//! A vote belongs to a node on one store, because a node on a new disk has forgotten what it has promised.
//! During joint consensus, a quorum is a majority of the old voters and a majority of the new ones. It thus
//! overlaps each quorum of the configurations before and after it (Raft, section 6).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{NodeId, StoreId};

use crate::types::entry::{Index, Membership};
use crate::types::identity::Instance;
use crate::types::node_map::NodeMap;

/// The replicated cluster configuration. It takes effect when it is appended (Raft, section 6).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Configuration {
    /// `None` in an empty log and in an entry of format 1. No store has a vote under such a configuration.
    pub(crate) instance: Option<Instance>,
    /// The index of the entry that holds this configuration.
    pub(crate) version: Index,
    pub(crate) members: NodeMap<MemberRecord>,
    pub(crate) voters: Voters,
    /// The previous voters during joint consensus, otherwise empty.
    pub(crate) outgoing: Voters,
    /// The members' stores at the conversion from format 1, by which an interrupted one is resumed.
    pub(crate) format_1_stores: Voters,
    /// Tokens of the latest accepted changes, oldest first. A caller finds its own here.
    pub(crate) changes: Vec<u64>,
    /// The instances that a restore or forced recovery replaced.
    pub(crate) predecessors: Vec<Instance>,
    /// `None` before format 2.1.
    pub(crate) revision: Option<Revision>,
}

/// What format 2.1 adds to a configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Revision {
    /// The entry that moved the cluster to format 2.1, or zero if it began there.
    pub(crate) since: Index,
    /// The application version that all members have reached.
    pub(crate) application: u32,
}

/// Each voter with the only store that may vote for it. A voter without a store counts as down.
pub(crate) type Voters = NodeMap<Option<StoreId>>;

/// Each voter with its recorded address, which may be empty.
pub(crate) type VoterAddresses = BTreeMap<NodeId, String>;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct MemberRecord {
    pub(crate) address: String,
    /// A membership change set the address, so it overrides `Config::addresses`.
    pub(crate) address_is_explicit: bool,
    /// The application's opaque value from the bootstrap `Membership`.
    pub(crate) metadata: Bytes,
    pub(crate) goal: Goal,
    /// The token of the change that set `goal`, until the leader carries it out.
    pub(crate) pending: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Goal {
    #[default]
    Voter = 0,
    Learner = 1,
    Removed = 2,
}

impl Configuration {
    pub(crate) fn voter_addresses(&self) -> VoterAddresses {
        let address = |node| self.members.get(node).map(|member| member.address.clone()).unwrap_or_default();
        self.voters.keys().map(|node| (*node, address(*node))).collect()
    }

    /// These voters, without an instance and without stores.
    pub(crate) fn of_voters(membership: &Membership) -> Self {
        let record =
            |metadata: &Bytes| MemberRecord { metadata: metadata.clone(), ..MemberRecord::default() };
        Self {
            members: membership.voters.iter().map(|(node, metadata)| (*node, record(metadata))).collect(),
            voters: membership.voters.keys().map(|node| (*node, None)).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn has_instance(&self) -> bool {
        self.instance.is_some()
    }

    pub(crate) fn application_version(&self) -> u32 {
        self.revision.map_or(0, |revision| revision.application)
    }

    pub(crate) fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether this store is in any voter set.
    pub(crate) fn has_vote(&self, node: NodeId, store: StoreId) -> bool {
        self.binds(&self.voters, node, store) || self.binds(&self.outgoing, node, store)
    }

    /// Whether a voter set has this node on another store.
    pub(crate) fn is_replaced(&self, node: NodeId, store: StoreId) -> bool {
        [&self.voters, &self.outgoing]
            .into_iter()
            .any(|set| set.contains(node) && !self.binds(set, node, store))
    }

    /// Whether this store is known to have no vote.
    pub(crate) fn excludes(&self, node: NodeId, store: StoreId) -> bool {
        self.has_instance() && !self.has_vote(node, store)
    }

    /// Whether this store is in every voter set.
    pub(crate) fn is_full_voter(&self, node: NodeId, store: StoreId) -> bool {
        self.binds(&self.voters, node, store) && (!self.is_joint() || self.binds(&self.outgoing, node, store))
    }

    pub(crate) fn binds(&self, voters: &Voters, node: NodeId, store: StoreId) -> bool {
        voters.get(node).is_some_and(|bound| accepts(*bound, store))
    }

    /// The highest value that a majority of each voter set has reached.
    pub(crate) fn quorum_value(&self, reached: impl Fn(NodeId) -> Option<(StoreId, u64)>) -> u64 {
        let majority = |voters: &Voters| {
            // This runs at each acknowledgement, so groups of a usual size do not allocate.
            let mut few = [0; 9];
            let mut many = Vec::new();
            let values = few.get_mut(..voters.len()).unwrap_or_else(|| {
                many.resize(voters.len(), 0);
                &mut many
            });
            for (value, (node, bound)) in values.iter_mut().zip(voters.iter()) {
                let counted = reached(*node).filter(|(store, _)| accepts(*bound, *store));
                *value = counted.map_or(0, |(_, value)| value);
            }
            values.sort_unstable_by(|a, b| b.cmp(a));
            values.get(voters.len() / 2).copied().unwrap_or(0)
        };
        let incoming = majority(&self.voters);
        if self.is_joint() { incoming.min(majority(&self.outgoing)) } else { incoming }
    }

    /// By how many voters these stores exceed a quorum.
    pub(crate) fn surplus(&self, store: impl Fn(NodeId) -> Option<StoreId>) -> usize {
        let surplus = |voters: &Voters| {
            let counts =
                |node: &&NodeId| store(**node).is_some_and(|store| self.binds(voters, **node, store));
            voters.keys().filter(counts).count().saturating_sub(voters.len() / 2 + 1)
        };
        [&self.voters, &self.outgoing]
            .into_iter()
            .filter(|set| !set.is_empty())
            .map(surplus)
            .min()
            .unwrap_or(0)
    }

    pub(crate) fn has_quorum(&self, agrees: impl Fn(NodeId) -> Option<StoreId>) -> bool {
        self.quorum_value(|node| Some((agrees(node)?, 1))) == 1
    }
}

/// Whether `store` is the one that may vote for a voter.
fn accepts(bound: Option<StoreId>, store: StoreId) -> bool {
    bound == Some(store)
}
