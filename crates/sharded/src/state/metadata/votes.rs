//! Which nodes vote in a range, and whether those that answer are a majority.

use std::collections::BTreeSet;

use quorate_partition::{Partition, PartitionId, Step};

use super::Metadata;

impl Metadata {
    pub(crate) fn has_majority(&self, partition: &Partition) -> bool {
        self.spare_votes(partition).is_some()
    }

    /// How many votes a range has beyond a majority, if it has one.
    pub(crate) fn spare_votes(&self, partition: &Partition) -> Option<usize> {
        self.surplus(partition.id(), &self.voters(partition))
    }

    /// The nodes that count towards a range's majority.
    pub(crate) fn voters(&self, partition: &Partition) -> BTreeSet<u64> {
        self.reported_voters(partition.id()).cloned().unwrap_or_else(|| self.listed_voters(partition))
    }

    /// What a leader that answers has said of its group.
    pub(crate) fn reported_voters(&self, range: PartitionId) -> Option<&BTreeSet<u64>> {
        let group = self.groups.get(&range)?;
        let mut nodes = group.replicas.keys().filter(|node| self.answers(**node));
        nodes.find_map(|node| self.nodes[node].voters.get(&group.id))
    }

    /// Whether a range seems to have no majority, unless its leader reports other voters.
    pub(crate) fn needs_reported_voters(&self, partition: &Partition) -> bool {
        self.surplus(partition.id(), &self.listed_voters(partition)).is_none()
    }

    /// A range that would have no majority after the removal of a replica, but has one with it or has no
    /// other copy.
    pub(crate) fn doomed_range(&self) -> Option<PartitionId> {
        self.steps().find_map(|step| {
            let Step::RemoveReplica { partition, node } = step else { return None };
            let current = self.map()?.get(partition.id()).filter(|it| it.replicas().contains(node))?;
            let voters = self.voters(current);
            let others = partition.replicas().iter().map(|it| it.get());
            // A node that answers can get its vote with the removal, unless that is overdue.
            let group = self.groups[&partition.id()].id;
            let may_join = |it: &u64| self.answers(*it) && !self.nodes[it].without_vote.contains(&group);
            let rest = BTreeSet::from_iter(others.filter(|it| voters.contains(it) || may_join(it)));
            let is_lost = 2 * rest.iter().filter(|it| self.answers(**it)).count() <= rest.len();
            (is_lost && (rest.is_empty() || self.has_majority(current))).then_some(partition.id())
        })
    }

    /// The voters according to the map. A node whose removal is stuck may still be one.
    fn listed_voters(&self, partition: &Partition) -> BTreeSet<u64> {
        let is_stuck = self.catalog.iter().flat_map(|it| it.stuck()).any(|id| id == partition.id());
        let leaving = self.steps().take_while(|_| is_stuck).find_map(|step| match step {
            Step::RemoveReplica { partition: other, node } if other.id() == partition.id() => Some(node),
            _ => None,
        });
        let nodes = partition.replicas().iter().chain(leaving).map(|node| node.get());
        nodes.filter(|node| !self.recoveries.is_excused(partition.id(), *node)).collect()
    }

    fn surplus(&self, range: PartitionId, voters: &BTreeSet<u64>) -> Option<usize> {
        let group = self.groups[&range].id;
        let votes = |node: &&u64| self.answers(**node) && !self.nodes[node].without_vote.contains(&group);
        voters.iter().filter(votes).count().checked_sub(voters.len() / 2 + 1)
    }
}
