//! The state machine of the metadata group: the partition map, the nodes, and the Raft group of each range.

pub(crate) mod recovery;
pub(crate) mod sizing;
mod votes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_partition::{Catalog, Operation, Partition, PartitionId, PartitionMap, Step};
use quorate_raft::{ApplyContext, SerdeStateMachine};
use serde::{Deserialize, Serialize};

use self::recovery::{Recoveries, Source};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Metadata {
    /// `None` until `replicas` nodes have joined.
    pub(crate) catalog: Option<Catalog>,
    /// The first node sets it, and [`Command::Resize`] changes it.
    pub(crate) replicas: usize,
    /// Each node that has ever joined, by ID.
    pub(crate) nodes: BTreeMap<u64, Member>,
    /// It includes the right halves of unfinished splits.
    pub(crate) groups: BTreeMap<PartitionId, Group>,
    pub(crate) last_id: u64,
    /// The highest application version that a range has committed.
    pub(crate) version: u32,
    /// The groups of unfinished splits that start from their parents' state.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) in_place: BTreeSet<u64>,
    #[serde(default, skip_serializing_if = "Recoveries::is_empty")]
    pub(crate) recoveries: Recoveries,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restore: Option<Restore>,
    /// Whether the cluster was created for a restore that has not begun. It serves no call meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_restore: bool,
}

/// The restore of a backup into a new cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Restore {
    pub(crate) backup: u64,
    /// The keys at which the backup's ranges start. The cluster splits there, and nowhere else.
    pub(crate) starts: BTreeSet<Bytes>,
    pub(crate) is_finished: bool,
    /// The Raft instances of the metadata groups whose clients may follow this cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lineage: Vec<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) address: String,
    pub(crate) zone: String,
    /// Its current process incarnation.
    pub(crate) boot: u64,
    pub(crate) state: State,
    pub(crate) health: Health,
    /// The application version of its program.
    pub(crate) version: u32,
    /// The groups in which it has had no vote for a while, as after the loss of its disk.
    pub(crate) without_vote: BTreeSet<u64>,
    /// Whether it takes no replica after its last one is gone. The drains in older logs do not ensure that.
    pub(crate) is_closing: bool,
    /// How long the coordinators have found it silent. An older snapshot may lack this and the later fields, so
    /// `apply` must not read them.
    #[serde(default)]
    pub(crate) silence: Duration,
    /// Whether it has joined a running cluster, and waits for repairs before it is healthy.
    #[serde(default)]
    pub(crate) is_new: bool,
    /// The voters of each group that it leads, although the listed nodes have no majority. The map can list a
    /// node that never got a vote.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) voters: BTreeMap<u64, BTreeSet<u64>>,
    /// The `size` of its `Cluster`, if the number of replicas may follow that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) size: Option<usize>,
    /// Whether it gives its replicas away before a planned stop. Unlike a drain, that ends with the process.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_leaving: bool,
    /// Whether a `Cluster` removes it once it has no replica, for its silence or for an operator. It may
    /// return, and its record then shows that its replicas were this cluster's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_forgotten: bool,
}

/// What the operator wants of a node, in the order in which the node passes through it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum State {
    Active,
    Draining,
    /// It has no replicas and has left the metadata group.
    Removed,
}

/// What the coordinator has observed of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Health {
    Up,
    Down,
    Dead,
}

/// The Raft group of a range. Group and replica IDs are never reused.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) id: u64,
    /// The one process that may bootstrap it. `None` once the group is ready to hold keys.
    pub(crate) bootstrapper: Option<Process>,
    /// The replica ID on each node, which names the replica's storage.
    pub(crate) replicas: BTreeMap<u64, u64>,
}

/// One process incarnation of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) node: u64,
    pub(crate) boot: u64,
}

/// Applying one twice is harmless.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Registers a node, or a new process of it.
    Join {
        node: u64,
        address: String,
        zone: String,
        boot: u64,
        replicas: usize,
        version: u32,
        #[serde(default)]
        is_new: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        size: Option<usize>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_leaving: bool,
    },
    Observe {
        node: u64,
        health: Health,
        #[serde(default)]
        silence: Duration,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_forgotten: bool,
    },
    /// Records what a node says of its replicas.
    Report {
        node: u64,
        replicas: Replicas,
    },
    Drain {
        node: u64,
        is_closing: bool,
    },
    /// Records that a drained node has left.
    Remove {
        node: u64,
    },
    /// Records that a new group has its initial voters.
    Ready {
        group: u64,
    },
    Catalog(quorate_partition::Command),
    Recovery(recovery::Command),
    /// Begins a restore, adds to its starts, or finishes it.
    Restore(Restore),
    /// Changes the number of replicas, if it is still `from`.
    Resize {
        from: usize,
        to: usize,
    },
}

/// The state of one node's replicas.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Replicas {
    /// As in [`Member`].
    pub(crate) without_vote: BTreeSet<u64>,
    /// The highest application version that one of their groups has committed.
    pub(crate) version: u32,
    /// As in [`Member`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) voters: BTreeMap<u64, BTreeSet<u64>>,
}

/// Why a command had no effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("node {0} is not in the cluster")]
    UnknownNode(u64),
    #[error("node {0} was drained and cannot return; start an empty node with a new ID")]
    Removed(u64),
    #[error(
        "draining node {node} would leave fewer than {replicas} nodes that answer; add or restart a node first"
    )]
    TooFewNodes { node: u64, replicas: usize },
    #[error("`replicas` is {ours} on this node, but the cluster was formed with {theirs}")]
    OtherReplicas { ours: usize, theirs: usize },
    #[error(
        "a remote drain needs `Config::remote_admin` on the servers, and a credential with `administer` access"
    )]
    Forbidden,
    #[error("another change came first")]
    Stale,
    #[error("{}", recovery::NOT_EMPTY)]
    NotEmpty,
    #[error("the cluster was restored from another backup; restore into a new one")]
    OtherBackup,
}

impl Member {
    pub(crate) fn new(address: String, boot: u64, state: State) -> Self {
        let (zone, version, without_vote, is_closing, silence, is_new, voters) = Default::default();
        Self {
            address,
            zone,
            boot,
            state,
            health: Health::Up,
            version,
            without_vote,
            is_closing,
            silence,
            is_new,
            voters,
            size: None,
            is_leaving: false,
            is_forgotten: false,
        }
    }

    /// Whether it keeps its replicas.
    pub(crate) fn stays(&self) -> bool {
        self.state == State::Active && self.health != Health::Dead
    }
}

impl SerdeStateMachine for Metadata {
    type Command = Command;
    type Response = Result<(), Rejection>;

    /// A managed server declares [`RESIZE_VERSION`] instead.
    const APPLICATION_VERSION: u32 = RECOVERY_VERSION;

    fn required_version(command: &Command) -> u32 {
        match command {
            Command::Recovery(_) | Command::Restore(_) => RECOVERY_VERSION,
            Command::Resize { .. } => RESIZE_VERSION,
            _ => 0,
        }
    }

    fn apply(&mut self, command: Command, context: &ApplyContext) -> Result<(), Rejection> {
        match command {
            Command::Join { node, address, zone, boot, replicas, version, is_new, size, is_leaving } => {
                let active = Member::new(address, boot, State::Active);
                let member = Member { zone, version, is_new, size, is_leaving, ..active };
                self.join(node, member, replicas)?;
            }
            Command::Report { node, replicas } => {
                let member = self.member(node)?;
                member.without_vote = replicas.without_vote;
                member.voters = replicas.voters;
                self.version = self.version.max(replicas.version);
            }
            Command::Observe { node, health, silence, is_forgotten } => {
                self.observe(node, health)?;
                let member = self.member(node)?;
                member.silence = silence;
                member.is_forgotten = is_forgotten;
            }
            Command::Drain { node, is_closing } => {
                self.drain(node)?;
                self.member(node)?.is_closing |= is_closing;
            }
            Command::Remove { node } => self.member(node)?.state = State::Removed,
            Command::Ready { group } => {
                self.groups
                    .values_mut()
                    .find(|other| other.id == group)
                    .ok_or(Rejection::Stale)?
                    .bootstrapper = None;
            }
            Command::Catalog(command) => {
                self.catalog
                    .as_mut()
                    .ok_or(Rejection::Stale)?
                    .apply(&command)
                    .map_err(|_| Rejection::Stale)?;
            }
            Command::Recovery(command) => self.recover(command)?,
            Command::Restore(restore) => self.record_restore(restore)?,
            Command::Resize { from, to } if from == self.replicas => self.replicas = to,
            Command::Resize { .. } => return Err(Rejection::Stale),
        }
        if context.application_version() >= 1 {
            self.randomize_ids();
        }
        self.assign_groups(context.application_version() >= 1);
        Ok(())
    }
}

impl Metadata {
    pub(crate) fn map(&self) -> Option<&PartitionMap> {
        self.catalog.as_ref().map(Catalog::map)
    }

    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.catalog.iter().flat_map(Catalog::steps).map(|(_, step)| step)
    }

    pub(crate) fn answers(&self, node: impl Into<NodeId>) -> bool {
        self.nodes
            .get(&node.into().get())
            .is_some_and(|it| it.health == Health::Up && it.state != State::Removed)
    }

    pub(crate) fn stays(&self, node: impl Into<NodeId>) -> bool {
        self.nodes.get(&node.into().get()).is_some_and(Member::stays)
    }

    /// Whether some range would refuse it as a member.
    pub(crate) fn is_outdated(&self, node: impl Into<NodeId>) -> bool {
        self.nodes.get(&node.into().get()).is_some_and(|member| member.version < self.version)
    }

    /// Whether too few of the nodes that stay have a replica of the range, or could take one.
    pub(crate) fn lacks_nodes_for(&self, range: &Partition) -> bool {
        let is_usable = |node: &NodeId| {
            self.stays(*node) && (range.replicas().contains(node) || !self.is_outdated(*node))
        };
        self.nodes.keys().copied().map(NodeId::new).filter(is_usable).count() < self.replicas
    }

    /// The lowest application version among the programs of a group's nodes.
    pub(crate) fn lowest_version(&self, group: &Group) -> u32 {
        group.replicas.keys().map(|node| self.nodes[node].version).min().unwrap_or(0)
    }

    /// The restore that has begun and is not finished.
    pub(crate) fn running_restore(&self) -> Option<&Restore> {
        self.restore.as_ref().filter(|restore| !restore.is_finished)
    }

    /// The nodes that are neither removed nor forgotten.
    pub(crate) fn present_nodes(&self) -> impl Iterator<Item = (u64, &Member)> {
        let nodes = self.nodes.iter().map(|(node, member)| (*node, member));
        nodes.filter(|(node, member)| member.state != State::Removed && !self.is_forgotten(*node))
    }

    /// The address of each present node, and whether it answers.
    pub(crate) fn directory(&self) -> BTreeMap<u64, (String, bool)> {
        let entry = |(node, member): (u64, &Member)| (node, (member.address.clone(), self.answers(node)));
        self.present_nodes().map(entry).collect()
    }

    /// Whether a `Cluster` has removed the node, and the node has not returned.
    pub(crate) fn is_forgotten(&self, node: u64) -> bool {
        // A recovered range lists its lost nodes until the planner has replaced them, which must know them.
        let is_listed = |range: &Partition| range.replicas().contains(&node.into());
        self.nodes.get(&node).is_some_and(|member| member.is_forgotten && member.state == State::Active)
            && self.replicas_on(node) == 0
            && !self.map().is_some_and(|map| map.iter().any(is_listed))
    }

    /// Whether the first range has been ready to hold keys.
    pub(crate) fn has_formed(&self) -> bool {
        let Some(map) = self.map() else { return false };
        self.groups[&map.lookup(b"").id()].bootstrapper.is_none() || !self.recoveries.ranges.is_empty()
    }

    /// Whether the number of replicas is set for this node. A lone node may still correct it.
    pub(crate) fn is_formed_beside(&self, node: u64) -> bool {
        self.catalog.is_some() || self.nodes.keys().any(|other| *other != node)
    }

    pub(crate) fn replicas_on(&self, node: u64) -> usize {
        self.groups.values().filter(|group| group.replicas.contains_key(&node)).count()
    }

    pub(crate) fn is_drained(&self, node: u64) -> bool {
        self.nodes.get(&node).is_some_and(|member| member.state != State::Active)
            && self.replicas_on(node) == 0
    }

    /// The nodes that must vote before a new group is ready. Those that count as dead are left out, if the
    /// others are a majority.
    pub(crate) fn initial_voters(&self, nodes: impl Iterator<Item = u64> + Clone) -> Vec<u64> {
        majority(nodes.clone(), |node| self.stays(node) || self.answers(node))
            .unwrap_or_else(|| nodes.collect())
    }

    fn member(&mut self, node: u64) -> Result<&mut Member, Rejection> {
        self.nodes.get_mut(&node).ok_or(Rejection::UnknownNode(node))
    }

    fn observe(&mut self, node: u64, health: Health) -> Result<(), Rejection> {
        let previous = std::mem::replace(&mut self.member(node)?.health, health);
        // A group without keys may have lost the majority of its initial voters, while its range has one.
        if (previous == Health::Dead) != (health == Health::Dead) {
            self.groups
                .retain(|_, group| group.bootstrapper.is_none() || !group.replicas.contains_key(&node));
        }
        Ok(())
    }

    fn record_restore(&mut self, new: Restore) -> Result<(), Rejection> {
        let catalog = self.catalog.as_ref().ok_or(Rejection::Stale)?;
        let splits = || catalog.plan().operations().iter().any(|it| matches!(it, Operation::Split { .. }));
        match &mut self.restore {
            Some(old) if old.backup != new.backup => return Err(Rejection::OtherBackup),
            Some(old) if old.is_finished => {}
            Some(old) if !new.is_finished => old.starts.extend(new.starts),
            None if catalog.map().len() > 1 || splits() => return Err(Rejection::NotEmpty),
            restore => {
                *restore = Some(new);
                self.awaits_restore = false;
            }
        }
        Ok(())
    }

    fn join(&mut self, node: u64, mut member: Member, replicas: usize) -> Result<(), Rejection> {
        if let Some(old) = self.nodes.get(&node) {
            member.state = old.state;
            member.health = old.health;
            member.is_closing = old.is_closing;
            member.silence = old.silence;
        }
        if member.state == State::Removed {
            return Err(Rejection::Removed(node));
        }
        if replicas != self.replicas && self.is_formed_beside(node) {
            return Err(Rejection::OtherReplicas { ours: replicas, theirs: self.replicas });
        }
        self.replicas = replicas;
        self.nodes.insert(node, member);
        let active =
            Vec::from_iter(self.nodes.iter().filter(|(_, it)| it.state == State::Active).map(|(id, _)| *id));
        if self.catalog.is_none() && active.len() == replicas {
            self.catalog = PartitionMap::ranges(active).ok().map(Catalog::new);
        }
        Ok(())
    }

    fn drain(&mut self, node: u64) -> Result<(), Rejection> {
        let others = self
            .nodes
            .iter()
            .filter(|(id, it)| **id != node && it.stays() && it.health == Health::Up)
            .count();
        let is_needed = others < self.replicas && (self.stays(node) || self.replicas_on(node) > 0);
        let replicas = self.replicas;
        let member = self.member(node)?;
        if member.state == State::Active && is_needed {
            return Err(Rejection::TooFewNodes { node, replicas });
        }
        member.state = member.state.max(State::Draining);
        Ok(())
    }

    /// Gives each range a group, and each of its nodes a replica. Drops the others.
    fn assign_groups(&mut self, splits_in_place: bool) {
        // A drained node leaves the metadata group at once, but an earlier plan may still name it.
        let closed = self.nodes.iter().filter(|(node, member)| member.is_closing && self.is_drained(**node));
        let closed = BTreeSet::from_iter(closed.map(|(node, _)| *node));
        let mut previous = std::mem::take(&mut self.groups);
        let placement = self.placement();
        self.prune_recoveries(&placement);
        let was_in_place = std::mem::take(&mut self.in_place);
        for (partition, mut nodes) in placement {
            let had = |node: &u64| previous.get(&partition).is_some_and(|it| it.replicas.contains_key(node));
            nodes.retain(|node| {
                !self.recoveries.is_excused(partition, *node) || self.answers(*node) || had(node)
            });
            let is_splitting = self.map().is_some_and(|map| map.get(partition).is_none());
            let mut in_place = false;
            let staying = majority(nodes.iter().copied(), |node| self.stays(node));
            let voters = staying.unwrap_or_else(|| self.initial_voters(nodes.iter().copied()));
            let able =
                Vec::from_iter(voters.iter().map(|&node| Process { node, boot: self.nodes[&node].boot }));
            // A group whose bootstrapper has restarted or is leaving holds no keys yet, so a new one can
            // replace it.
            let kept = previous
                .remove(&partition)
                .filter(|old| old.bootstrapper.is_none_or(|it| able.contains(&it)));
            let mut group = kept.unwrap_or_else(|| {
                in_place = splits_in_place && is_splitting && self.recoveries.source(partition).is_none();
                let bootstrapper = (!in_place).then(|| able[partition.get() as usize % able.len()]);
                Group { id: self.next_id(), bootstrapper, replicas: BTreeMap::new() }
            });
            if in_place || (is_splitting && was_in_place.contains(&group.id)) {
                self.in_place.insert(group.id);
            }
            group.replicas.retain(|node, _| nodes.contains(node));
            // A recovery that starts a group anew has just taken its nodes' replicas, so a draining one looks
            // drained.
            let is_anew = matches!(self.recoveries.source(partition), Some(Source::Salvage | Source::Empty));
            for &node in nodes.iter().filter(|node| is_anew || !closed.contains(node)) {
                group.replicas.entry(node).or_insert_with(|| self.next_id());
            }
            self.groups.insert(partition, group);
        }
    }

    /// The nodes of each range. A replica exists from the start of its addition to the end of its removal.
    fn placement(&self) -> BTreeMap<PartitionId, BTreeSet<u64>> {
        let mut placement = BTreeMap::<_, BTreeSet<_>>::new();
        let mut place = |partition: &Partition, extra: Option<_>| {
            let nodes = partition.replicas().iter().chain(extra).map(|node| node.get());
            placement.entry(partition.id()).or_default().extend(nodes);
        };
        self.map().into_iter().flat_map(PartitionMap::iter).for_each(|partition| place(partition, None));
        for step in self.steps() {
            match step {
                Step::AddReplica { partition, node } | Step::RemoveReplica { partition, node } => {
                    place(partition, Some(node))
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

/// From this version on, ranges split in place, and can be restored and recovered.
pub(crate) const RECOVERY_VERSION: u32 = 1;
/// From this version on, the number of replicas can change.
pub(crate) const RESIZE_VERSION: u32 = 2;

/// The nodes for which `holds` is true, if they are a majority.
fn majority(nodes: impl Iterator<Item = u64> + Clone, holds: impl Fn(u64) -> bool) -> Option<Vec<u64>> {
    Some(Vec::from_iter(nodes.clone().filter(|node| holds(*node))))
        .filter(|chosen| 2 * chosen.len() > nodes.count())
}
