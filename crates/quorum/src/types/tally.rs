//! Quorum counting: decides whether the replicas that have answered meet a consistency level.
//!
//! A read sees a write only if their quorums intersect. Each rule here keeps a quorum from being smaller than
//! it seems.

use quorate_core::{NodeId, StoreId};

use crate::types::level::{Level, Shape};
use crate::types::message::Epoch;
use crate::types::view::{Member, Owners, View, Zone};

/// Counts the acknowledgements of one round of one operation.
///
/// An acknowledgement names a store, an epoch and an attempt, and each store counts once. A level needs as
/// many hosts as replicas, or all hosts if there are fewer. During a membership change, both the old and the
/// new replicas must meet it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    epoch: Epoch,
    attempt: u32,
    /// The level that the parts were built for; `None` if they must be rebuilt.
    level: Option<Level>,
    parts: Vec<Part>,
    acknowledged: Vec<(NodeId, StoreId)>,
}

/// A demand, and the replicas that count toward it.
#[derive(Clone, Debug)]
struct Part {
    needed: usize,
    /// The number of hosts required.
    hosts: usize,
    /// Whether any replicas share a host.
    has_shared_hosts: bool,
    owners: Vec<Member>,
    /// Whether it concerns the new replicas of a change.
    is_next: bool,
}

/// How far a demand is from being met.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Shortfall {
    /// The number of replicas that count.
    pub(crate) have: usize,
    /// The number required.
    pub(crate) needed: usize,
}

impl Tally {
    pub(crate) fn new(owners: &Owners, level: Level, local: Zone, epoch: Epoch, attempt: u32) -> Self {
        let mut parts = Vec::with_capacity(1);
        // During a membership change there are two sets. A quorum of both intersects the quorums before and
        // after the change.
        for (at, set) in owners.sets().enumerate() {
            let is_next = at > 0;
            if let Some(needed) = level.needed_of(set.len()) {
                parts.push(Part::new(needed, set.to_vec(), is_next));
                continue;
            }
            let demands = level.demands(&Shape::new(set.iter().map(|member| (member.zone, 1))), local);
            if demands.is_empty() {
                // Without replicas there are no zones, so the level cannot be met.
                parts.push(Part::new(1, Vec::new(), is_next));
            }
            parts.extend(demands.into_iter().map(|demand| {
                let counts = |member: &&Member| demand.zone.is_none_or(|zone| member.zone == zone);
                Part::new(demand.needed, set.iter().filter(counts).copied().collect(), is_next)
            }));
        }
        Self { epoch, attempt, level: Some(level), parts, acknowledged: Vec::new() }
    }

    /// Reuses the tally for a new round with the same replicas, if the level is the same.
    pub(crate) fn again(mut self, level: Level, epoch: Epoch, attempt: u32) -> Option<Self> {
        self.acknowledged.clear();
        (self.level == Some(level)).then_some(Self { epoch, attempt, ..self })
    }

    /// Forces a rebuild, because the replicas have changed.
    pub(crate) fn forget_owners(&mut self) {
        self.level = None;
    }

    /// Counts an acknowledgement. Returns `false` for a duplicate, or one of another epoch or attempt.
    pub(crate) fn acknowledge(&mut self, node: NodeId, store: StoreId, epoch: Epoch, attempt: u32) -> bool {
        if epoch != self.epoch || attempt != self.attempt {
            return false;
        }
        if self.acknowledged.iter().any(|(known, its)| *known == node || *its == store) {
            return false;
        }
        self.acknowledged.push((node, store));
        true
    }

    /// Discounts an answer that turned out to be unusable.
    pub(crate) fn withdraw(&mut self, node: NodeId) {
        self.acknowledged.retain(|(known, _)| *known != node);
    }

    /// Counts what an earlier round of the same epoch has counted.
    pub(crate) fn carry(&mut self, node: NodeId, earlier: &Self) {
        if earlier.epoch != self.epoch {
            return;
        }
        if let Some((_, store)) = earlier.acknowledged.iter().find(|(known, _)| *known == node) {
            self.acknowledge(node, *store, self.epoch, self.attempt);
        }
    }

    /// Whether the node has acknowledged.
    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.acknowledged.iter().any(|(known, _)| *known == node)
    }

    pub(crate) fn is_met(&self) -> bool {
        self.shortfall(|node| self.has(node)).is_none()
    }

    /// How far the level is from being met by the nodes of which `counts` is true; `None` if it is met.
    pub(crate) fn shortfall(&self, counts: impl Fn(NodeId) -> bool) -> Option<Shortfall> {
        let shorts = self.parts.iter().filter_map(|part| part.shortfall(&counts));
        shorts.max_by_key(|short| short.needed - short.have)
    }

    /// The acknowledgements received and required, in the replica set that lacks the most.
    pub(crate) fn standing(&self) -> Shortfall {
        self.shortfall(|node| self.has(node)).unwrap_or_else(|| {
            let needed = self.parts.iter().filter(|part| !part.is_next).map(|part| part.needed).sum();
            Shortfall { have: self.acknowledged.len(), needed }
        })
    }

    /// The number of nodes that have acknowledged.
    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    /// Sizes the level by the view's replication factor, so that a strategy that finds too few replicas (a
    /// drained ring node or zone) cannot shrink a quorum. Levels that count by zone have no such factor.
    pub(crate) fn sized_for(mut self, view: &View, next_replicas: u8) -> Self {
        for part in &mut self.parts {
            let members = match &view.next {
                Some(next) if part.is_next => next,
                _ => &view.members,
            };
            let replicas = members.len().min(if part.is_next { next_replicas } else { view.replicas }.into());
            if let Some(needed) =
                self.level.and_then(|level| level.needed_of(replicas)).filter(|needed| *needed > part.needed)
            {
                *part = Part::new(needed, std::mem::take(&mut part.owners), part.is_next);
            }
        }
        self
    }
}

impl Part {
    fn new(needed: usize, owners: Vec<Member>, is_next: bool) -> Self {
        let hosts = hosts(&owners, |_| true);
        Self { needed, hosts: hosts.min(needed), has_shared_hosts: hosts < owners.len(), owners, is_next }
    }

    fn shortfall(&self, counts: impl Fn(NodeId) -> bool) -> Option<Shortfall> {
        if self.has_shared_hosts {
            let on_hosts = hosts(&self.owners, &counts);
            if on_hosts < self.hosts {
                return Some(Shortfall { have: on_hosts, needed: self.needed });
            }
        }
        let have = self.owners.iter().filter(|member| counts(member.node)).count();
        (have < self.needed).then_some(Shortfall { have, needed: self.needed })
    }
}

/// The number of hosts among the replicas for which `counts` is true.
fn hosts(owners: &[Member], counts: impl Fn(NodeId) -> bool) -> usize {
    let is_first = |(at, member): &(usize, &Member)| {
        let before = &owners[..*at];
        counts(member.node) && !before.iter().any(|other| other.host == member.host && counts(other.node))
    };
    owners.iter().enumerate().filter(is_first).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: u64, host: u64, zone: u32) -> Member {
        Member { node: NodeId::new(node), host, zone: Zone::new(zone) }
    }

    fn owners(nodes: &[u64]) -> Owners {
        let current = nodes.iter().map(|node| Member::new(NodeId::new(*node))).collect();
        Owners { current, next: None }
    }

    const EPOCH: Epoch = Epoch { view: 1, roster: 0 };

    fn store(id: u64) -> StoreId {
        StoreId::new(u128::from(id))
    }

    fn tally(owners: &Owners, level: Level) -> Tally {
        Tally::new(owners, level, Zone::new(0), EPOCH, 1)
    }

    #[test]
    fn a_duplicate_acknowledgement_counts_once() {
        let mut tally = tally(&owners(&[1, 2, 3]), Level::QUORUM);
        assert!(tally.acknowledge(NodeId::new(1), store(1), EPOCH, 1));
        assert!(!tally.acknowledge(NodeId::new(1), store(1), EPOCH, 1));
        assert!(!tally.acknowledge(NodeId::new(1), store(9), EPOCH, 1));
        assert!(!tally.acknowledge(NodeId::new(2), store(1), EPOCH, 1), "one store under two names");
        assert!(!tally.is_met());
        assert!(tally.acknowledge(NodeId::new(2), store(2), EPOCH, 1));
        assert!(tally.is_met());
    }

    #[test]
    fn another_epoch_or_attempt_does_not_count() {
        let mut tally = tally(&owners(&[1, 2, 3]), Level::QUORUM);
        assert!(!tally.acknowledge(NodeId::new(1), store(1), EPOCH, 0));
        assert!(!tally.acknowledge(NodeId::new(1), store(1), Epoch { view: 2, roster: 0 }, 1));
        assert!(!tally.acknowledge(NodeId::new(1), store(1), Epoch { view: 1, roster: 5 }, 1));
        assert_eq!(tally.acknowledged(), 0);
    }

    #[test]
    fn two_nodes_on_one_machine_count_once() {
        let current = vec![member(1, 7, 0), member(2, 7, 0), member(3, 8, 0)];
        let mut tally = tally(&Owners { current, next: None }, Level::QUORUM);
        tally.acknowledge(NodeId::new(1), store(1), EPOCH, 1);
        tally.acknowledge(NodeId::new(2), store(2), EPOCH, 1);
        assert!(!tally.is_met());
        tally.acknowledge(NodeId::new(3), store(3), EPOCH, 1);
        assert!(tally.is_met());
    }

    #[test]
    fn all_replicas_suffice_on_any_number_of_hosts() {
        let current = vec![member(1, 7, 0), member(2, 7, 0), member(3, 8, 0)];
        let mut tally = tally(&Owners { current, next: None }, Level::ALL);
        tally.acknowledge(NodeId::new(1), store(1), EPOCH, 1);
        tally.acknowledge(NodeId::new(3), store(3), EPOCH, 1);
        assert_eq!(tally.standing(), Shortfall { have: 2, needed: 3 });
        tally.acknowledge(NodeId::new(2), store(2), EPOCH, 1);
        assert!(tally.is_met());
    }

    #[test]
    fn a_change_needs_the_level_among_old_and_new() {
        let mut both = owners(&[1, 2, 3]);
        both.next = Some(owners(&[3, 4, 5]).current);
        let mut tally = tally(&both, Level::QUORUM);
        for node in [1, 2] {
            tally.acknowledge(NodeId::new(node), store(node), EPOCH, 1);
        }
        assert!(!tally.is_met(), "the old quorum alone");
        tally.acknowledge(NodeId::new(3), store(3), EPOCH, 1);
        tally.acknowledge(NodeId::new(4), store(4), EPOCH, 1);
        assert!(tally.is_met());
    }

    #[test]
    fn each_zone_is_counted_separately() {
        let current = vec![member(1, 1, 1), member(2, 2, 1), member(3, 3, 2), member(4, 4, 2)];
        let owners = Owners { current, next: None };
        let mut tally = tally(&owners, Level::EACH_QUORUM);
        for node in [1, 2, 3] {
            tally.acknowledge(NodeId::new(node), store(node), EPOCH, 1);
        }
        assert!(!tally.is_met());
        assert_eq!(tally.standing(), Shortfall { have: 1, needed: 2 });
        tally.acknowledge(NodeId::new(4), store(4), EPOCH, 1);
        assert!(tally.is_met());
        let local = Tally::new(&owners, Level::LOCAL_ONE, Zone::new(3), EPOCH, 1);
        assert!(local.shortfall(|_| true).is_some(), "a zone without owners meets nothing");
    }
}
