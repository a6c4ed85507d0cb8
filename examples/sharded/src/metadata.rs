//! The state machine of the metadata group: the partition map, the nodes, and the Raft group of each range.

use std::collections::{BTreeMap, BTreeSet};

use quorate_partition::{Catalog, PartitionMap, Step};
use serde::{Deserialize, Serialize};

use crate::protocol::Encoded;

/// The number of replicas of each range.
pub const REPLICAS: usize = 3;

/// The cluster's metadata.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Metadata {
    catalog: Option<Encoded<Catalog>>,
    /// Each node that has ever joined, by ID.
    pub nodes: BTreeMap<u64, Member>,
    /// The Raft group of each range, by partition ID. It includes the right halves of unfinished splits.
    pub groups: BTreeMap<u64, Group>,
    last_id: u64,
}

/// A node of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Where it listens.
    pub address: String,
    /// Its current process incarnation.
    pub boot: u64,
    /// Whether it may hold replicas.
    pub state: State,
}

/// A node's states, in the order in which it passes through them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum State {
    /// It gets its share of the replicas.
    Active,
    /// Its replicas are moving away.
    Draining,
    /// It has no replicas and has left the metadata group.
    Removed,
}

/// The Raft group of a range. Group and replica IDs are never reused.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Group {
    /// Its channel on the transport.
    pub id: u64,
    /// The one process that may bootstrap it. `None` once the group is ready to hold keys.
    pub seed: Option<Seed>,
    /// The replica ID on each node, which names the replica's storage.
    pub replicas: BTreeMap<u64, u64>,
}

/// One process incarnation of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seed {
    /// The node's ID.
    pub node: u64,
    /// The incarnation.
    pub boot: u64,
}

/// An entry of the metadata group's log. Applying one twice is harmless.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Command {
    /// Registers a node, or a new process of it.
    Join { node: u64, address: String, boot: u64 },
    /// Starts to empty a node.
    Drain { node: u64 },
    /// Records that a drained node has left.
    Remove { node: u64 },
    /// Records that a new group has all its voters.
    Ready { group: u64 },
    /// Submits a plan or records its progress.
    Catalog(Encoded<quorate_partition::Command>),
}

/// Why the metadata group rejected a command. It had no effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Rejection {
    #[error("node {0} is not in the cluster")]
    UnknownNode(u64),
    #[error("node {0} was drained and cannot return; start an empty node with a new ID")]
    Removed(u64),
    #[error("draining node {0} would leave fewer than {REPLICAS} nodes; add a node first")]
    TooFewNodes(u64),
    #[error("another change came first")]
    Stale,
}

impl Metadata {
    /// The map and the current plan. `None` until [`REPLICAS`] nodes have joined.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.catalog.as_ref().map(|catalog| &catalog.0)
    }

    /// The IDs of the active nodes.
    pub fn active(&self) -> impl Iterator<Item = u64> {
        self.nodes.keys().copied().filter(|node| self.is_active(*node))
    }

    pub(crate) fn is_active(&self, node: u64) -> bool {
        self.nodes.get(&node).is_some_and(|member| member.state == State::Active)
    }

    /// The address of each node that has not been removed.
    pub(crate) fn addresses(&self) -> BTreeMap<u64, String> {
        let present = self.nodes.iter().filter(|(_, member)| member.state != State::Removed);
        present.map(|(node, member)| (*node, member.address.clone())).collect()
    }

    /// How many replicas the node holds.
    pub fn replicas_on(&self, node: u64) -> usize {
        self.groups.values().filter(|group| group.replicas.contains_key(&node)).count()
    }

    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.catalog().into_iter().flat_map(Catalog::steps).map(|(_, step)| step)
    }

    /// The nodes that must vote before a new group is ready. A draining node may be dead, so it is left out if the
    /// others are a majority.
    pub(crate) fn initial_voters(&self, nodes: impl Iterator<Item = u64> + Clone) -> Vec<u64> {
        let active = Vec::from_iter(nodes.clone().filter(|node| self.is_active(*node)));
        if 2 * active.len() > nodes.clone().count() { active } else { nodes.collect() }
    }

    pub(crate) fn apply(&mut self, command: Command) -> Result<(), Rejection> {
        match command {
            Command::Join { node, address, boot } => self.join(node, address, boot)?,
            Command::Drain { node } => {
                if self.is_active(node) && self.active().count() <= REPLICAS {
                    return Err(Rejection::TooFewNodes(node));
                }
                self.advance(node, State::Draining)?;
            }
            Command::Remove { node } => self.advance(node, State::Removed)?,
            Command::Ready { group } => {
                self.groups.values_mut().find(|other| other.id == group).ok_or(Rejection::Stale)?.seed = None;
            }
            Command::Catalog(Encoded(command)) => {
                let Encoded(catalog) = self.catalog.as_mut().ok_or(Rejection::Stale)?;
                catalog.apply(&command).map_err(|_| Rejection::Stale)?;
            }
        }
        self.assign_groups();
        Ok(())
    }

    fn join(&mut self, node: u64, address: String, boot: u64) -> Result<(), Rejection> {
        let state = self.nodes.get(&node).map_or(State::Active, |member| member.state);
        if state == State::Removed {
            return Err(Rejection::Removed(node));
        }
        self.nodes.insert(node, Member { address, boot, state });
        if self.catalog.is_none() && self.nodes.len() == REPLICAS {
            self.catalog = PartitionMap::ranges(self.active()).ok().map(|map| Encoded(Catalog::new(map)));
        }
        Ok(())
    }

    fn advance(&mut self, node: u64, state: State) -> Result<(), Rejection> {
        let member = self.nodes.get_mut(&node).ok_or(Rejection::UnknownNode(node))?;
        member.state = member.state.max(state);
        Ok(())
    }

    /// Gives each range a group, and each of its nodes a replica. Drops the others.
    fn assign_groups(&mut self) {
        let mut previous = std::mem::take(&mut self.groups);
        for (partition, nodes) in self.placement() {
            let voters = self.initial_voters(nodes.iter().copied());
            let seeds =
                Vec::from_iter(voters.iter().map(|&node| Seed { node, boot: self.nodes[&node].boot }));
            // A group whose seed has restarted or is leaving holds no keys yet, so a new one can replace it.
            let kept =
                previous.remove(&partition).filter(|old| old.seed.is_none_or(|it| seeds.contains(&it)));
            let mut group = kept.unwrap_or_else(|| {
                let seed = seeds[partition as usize % seeds.len()];
                Group { id: self.next_id(), seed: Some(seed), replicas: BTreeMap::new() }
            });
            group.replicas.retain(|node, _| nodes.contains(node));
            for node in nodes {
                group.replicas.entry(node).or_insert_with(|| self.next_id());
            }
            self.groups.insert(partition, group);
        }
    }

    /// The nodes of each range. A replica exists from the start of its addition to the end of its removal.
    fn placement(&self) -> BTreeMap<u64, BTreeSet<u64>> {
        let mut placement = BTreeMap::<_, BTreeSet<_>>::new();
        let mut place = |partition: &quorate_partition::Partition, extra: Option<_>| {
            let nodes = partition.replicas().iter().chain(extra).map(|node| node.get());
            placement.entry(partition.id().get()).or_default().extend(nodes);
        };
        self.catalog().into_iter().flat_map(|catalog| catalog.map().iter()).for_each(|it| place(it, None));
        for step in self.steps() {
            match step {
                Step::AddReplica { partition, node } | Step::RemoveReplica { partition, node } => {
                    place(partition, Some(node));
                }
                Step::Split { right, .. } => place(right, None),
                _ => {}
            }
        }
        placement
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}
