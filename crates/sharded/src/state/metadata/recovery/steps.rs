//! How the metadata carries out and records a forced recovery.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_partition::{Partition, PartitionId, Step};

use super::{Assumption, Command, Recoveries, Recovery, Source, Spare};
use crate::state::metadata::{Group, Health, Metadata, Rejection};
use crate::types::span::Span;

impl Metadata {
    /// False for a replica of another cluster, or one that was added after the copy from which the metadata
    /// was recovered.
    pub(crate) fn may_have_placed(&self, id: u64, node: u64) -> bool {
        let has_other_use =
            |group: &Group| group.id == id || group.replicas.iter().any(|it| *it.0 != node && *it.1 == id);
        id <= self.last_id
            && self.recoveries.skipped.iter().all(|(after, last)| id <= *after || id > *last)
            && !self.groups.values().any(has_other_use)
    }

    /// Moves the next ID to a random place, once, so that two clusters do not issue the same ones.
    pub(in crate::state::metadata) fn randomize_ids(&mut self) {
        if let Some(member) = self.nodes.values().next().filter(|_| self.recoveries.skipped.is_empty()) {
            // The upper 30 bits of a multiplicative hash.
            self.skip_ids(member.boot.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 34);
        }
    }

    fn skip_ids(&mut self, count: u64) {
        self.recoveries.skipped.push((self.last_id, self.last_id + count));
        self.last_id += count;
    }

    /// What a marked range must apply before any step.
    pub(crate) fn assumption(&self, range: PartitionId) -> Option<Assumption> {
        let recovery = self.recoveries.ranges.get(&range)?;
        let partition = self.map()?.get(range)?;
        let handover = self.steps().find_map(|step| match step {
            Step::Split { left, .. } if left.id() == range => Some(left.epoch()),
            Step::Merge { merged, right } if [merged.id(), right.id()].contains(&range) => {
                Some(merged.epoch())
            }
            _ => None,
        });
        Some(Assumption {
            stamp: (recovery.generation, partition.epoch()),
            keys: Span::of(partition),
            handover,
            source: recovery.source,
        })
    }

    /// The first key of a range, and the ranges whose salvage may have its keys, the nearest first.
    pub(crate) fn salvage_holders(&self, range: PartitionId) -> Option<(Bytes, Vec<PartitionId>)> {
        let map = self.map()?;
        let start = self.map()?.get(range)?.start();
        let earlier = map.iter().take_while(|it| it.start() < start);
        let able = earlier.filter(|it| self.recoveries.involves(it.id()) && self.has_majority(it));
        let mut holders = Vec::from_iter(able.map(Partition::id));
        holders.reverse();
        Some((Bytes::copy_from_slice(start), holders))
    }

    pub(in crate::state::metadata) fn recover(&mut self, command: Command) -> Result<(), Rejection> {
        match command {
            Command::Metadata(id) if self.recoveries.metadata == Some(id) => {}
            Command::Metadata(id) => {
                // The lost entries may have used the next IDs, and another recovery those after its own gap.
                self.skip_ids(LOST_IDS_MAX + id % (16 * LOST_IDS_MAX));
                self.recoveries.metadata = Some(id);
                self.recoveries.needs_survey = true;
                for &range in self.groups.keys() {
                    // The group of a recovered copy may have grown since, so the survey decides again.
                    let source =
                        self.recoveries.source(range).filter(|it| !matches!(it, Source::Copy { .. }));
                    self.recoveries.ranges.insert(range, Recovery { generation: self.last_id, source });
                }
            }
            Command::Surveyed => self.recoveries.needs_survey = false,
            Command::Range { range, group, source } => self.replace_group(range, group, source)?,
            Command::Rejoined { range, group, node } => {
                self.groups.get(&range).filter(|it| it.id == group).ok_or(Rejection::Stale)?;
                self.recoveries.excused.entry(range).or_default().remove(&node);
            }
            Command::KeepLast(range) => {
                let is_done = self.catalog.as_mut().is_some_and(|it| it.abandon_removal(range));
                is_done.then_some(()).ok_or(Rejection::Stale)?;
            }
            Command::Discarded(range) => _ = self.recoveries.salvaged.remove(&range),
            Command::Settled { range, stamp, has_salvage } => {
                if self.assumption(range).is_some_and(|it| it.stamp == stamp && it.handover.is_none()) {
                    self.recoveries.ranges.remove(&range);
                    self.recoveries.salvaged.extend(has_salvage.then_some(range));
                }
            }
        }
        Ok(())
    }

    /// The new group ID keeps the old replicas away from the recovered one.
    fn replace_group(&mut self, range: PartitionId, old: u64, source: Source) -> Result<(), Rejection> {
        let mut group = self.groups.get(&range).filter(|it| it.id == old).ok_or(Rejection::Stale)?.clone();
        let silent = BTreeSet::from_iter(group.replicas.keys().copied().filter(|node| !self.answers(*node)));
        let mut spares = self.recoveries.spares.get(&range).cloned().unwrap_or_default();
        let is_possible = match source {
            Source::Copy { node, is_spare, .. } => {
                let has_copy =
                    group.replicas.contains_key(&node) && (!is_spare || spares.contains_key(&node));
                has_copy && !silent.contains(&node)
            }
            Source::Salvage | Source::Empty => silent.len() < group.replicas.len(),
        };
        if !is_possible {
            return Err(Rejection::Stale);
        }
        for node in &silent {
            self.observe(*node, Health::Dead)?;
        }
        self.groups.remove(&range);
        group.id = self.next_id();
        let excused = self.recoveries.excused.entry(range).or_default();
        for &node in group.replicas.keys() {
            match source {
                Source::Copy { node: kept, .. } if node == kept => excused.remove(&node),
                Source::Salvage | Source::Empty if !silent.contains(&node) => excused.remove(&node),
                _ => excused.insert(node),
            };
        }
        self.recoveries.ranges.insert(range, Recovery { generation: group.id, source: Some(source) });
        for (&node, &replica) in &group.replicas {
            spares.entry(node).or_insert(Spare { group: old, replica });
        }
        if let Source::Copy { node, is_spare, .. } = source {
            let kept = if is_spare { spares[&node].replica } else { group.replicas[&node] };
            group.replicas = [(node, kept)].into();
            self.groups.insert(range, group);
        }
        self.recoveries.spares.insert(range, spares);
        Ok(())
    }

    /// Forgets the ranges that are gone, and the excuses of nodes that were replaced.
    pub(in crate::state::metadata) fn prune_recoveries(
        &mut self,
        placement: &BTreeMap<PartitionId, BTreeSet<u64>>,
    ) {
        self.recoveries.ranges.retain(|range, _| placement.contains_key(range));
        self.recoveries.salvaged.retain(|range| placement.contains_key(range));
        self.recoveries.excused.retain(|range, excused| {
            let Some(nodes) = placement.get(range) else { return false };
            excused.retain(|node| nodes.contains(node));
            !excused.is_empty()
        });
        let Recoveries { spares, excused, .. } = &mut self.recoveries;
        spares.retain(|range, spares| {
            spares.retain(|node, _| excused.get(range).is_some_and(|nodes| nodes.contains(node)));
            !spares.is_empty()
        });
    }
}

const LOST_IDS_MAX: u64 = 1 << 20;
