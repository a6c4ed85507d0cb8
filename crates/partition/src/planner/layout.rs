//! The planner's working copy of the placement. Nodes, failure domains and partitions are indices.

use std::collections::BTreeMap;

use super::places::{Place, Places};
use super::ranking::Ranking;
use super::{FailureDomain, Node, PlanError, Planner};
use crate::{NodeId, PartitionId, PartitionMap};

pub(super) struct Layout {
    pub(super) hosts: Vec<Host>,
    pub(super) shards: Vec<Shard>,
    pub(super) domains: usize,
    pub(super) per_domain_max: usize,
    /// Whether all partitions have the same usage. Each then costs 1.
    pub(super) uniform: bool,
    /// The changes so far. None of them takes a node over its capacity.
    pub(super) log: Vec<Shift>,
    /// Whether each shard appears in the log.
    pub(super) touched: Vec<bool>,
    places: Places,
    original: Places,
    mean_cost: u64,
    bytes_min: u64,
    /// The nodes that can take a replica, by their level with one more replica of the mean cost.
    targets: Ranking<u64>,
}

pub(super) struct Host {
    pub(super) id: NodeId,
    pub(super) weight: u32,
    pub(super) domain: usize,
    /// The unused capacity, which is negative if the node is too full.
    pub(super) room: i128,
    pub(super) cost: u64,
    pub(super) shards: Vec<usize>,
}

pub(super) struct Shard {
    pub(super) id: PartitionId,
    pub(super) bytes: u64,
    pub(super) cost: u64,
    pub(super) pinned: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Shift {
    pub(super) shard: usize,
    pub(super) from: Option<usize>,
    pub(super) to: Option<usize>,
}

impl Layout {
    pub(super) fn new(planner: &Planner, map: &PartitionMap) -> Result<Self, PlanError> {
        let (hosts, names) = hosts(planner)?;
        let per_domain_max = per_domain_max(planner, &hosts, &names)?;
        let usage = Vec::from_iter(map.iter().map(|p| planner.usage.get(&p.id).copied().unwrap_or_default()));
        let uniform = usage.iter().all(|other| *other == usage[0]);
        let bytes: u128 = usage.iter().map(|usage| u128::from(usage.bytes)).sum();
        let load: u128 = usage.iter().map(|usage| u128::from(usage.load)).sum();
        let needed = bytes * planner.replicas as u128;
        let capacity = hosts.iter().filter(|host| host.weight > 0).map(|host| host.room as u128).sum();
        if needed > capacity {
            return Err(PlanError::Capacity { needed, capacity });
        }
        let share = |part: u64, whole: u128| (u128::from(part) * SCALE / whole.max(1)) as u64;
        let replicas_max =
            map.iter().map(|partition| partition.replicas.len()).fold(planner.replicas, Ord::max);
        let mut layout = Self {
            targets: Ranking::new(hosts.len(), names.len()),
            hosts,
            shards: Vec::with_capacity(usage.len()),
            domains: names.len(),
            per_domain_max,
            uniform,
            log: Vec::new(),
            touched: vec![false; usage.len()],
            places: Places::new(usage.len(), replicas_max),
            original: Places::new(0, 0),
            mean_cost: 0,
            bytes_min: usage.iter().map(|usage| usage.bytes).min().unwrap_or(0),
        };
        let ids = Vec::from_iter(layout.hosts.iter().map(|host| host.id));
        let existence = share(1, 16 * usage.len() as u128).max(1);
        for (shard, (partition, usage)) in map.iter().zip(&usage).enumerate() {
            let id = partition.id;
            let cost =
                if uniform { 1 } else { share(usage.bytes, bytes) + share(usage.load, load) + existence };
            layout.shards.push(Shard { id, bytes: usage.bytes, cost, pinned: planner.pinned.contains(&id) });
            for &node in partition.replicas() {
                let host =
                    ids.binary_search(&node).map_err(|_| PlanError::UnknownNode { partition: id, node })?;
                layout.attach(shard, host);
            }
        }
        layout.original = layout.places.clone();
        layout.mean_cost = layout.shards.iter().map(|shard| shard.cost).sum::<u64>() / usage.len() as u64;
        (0..ids.len()).for_each(|host| layout.rank(host));
        Ok(layout)
    }

    pub(super) fn holders(&self, shard: usize) -> impl ExactSizeIterator<Item = usize> + '_ {
        self.places.hosts(shard)
    }

    /// The holders before planning.
    pub(super) fn original(&self, shard: usize) -> impl Iterator<Item = usize> + '_ {
        self.original.hosts(shard)
    }

    pub(super) fn holds(&self, shard: usize, host: usize) -> bool {
        self.holders(shard).any(|other| other == host)
    }

    pub(super) fn held(&self, shard: usize, host: usize) -> bool {
        self.original(shard).any(|other| other == host)
    }

    /// Whether `domain` may take the replica that leaves `from`.
    pub(super) fn is_open(&self, shard: usize, domain: usize, from: Option<usize>) -> bool {
        let stays = |place: &&Place| place.domain as usize == domain && Some(place.host as usize) != from;
        self.places.of(shard).iter().filter(stays).count() < self.per_domain_max
    }

    /// Whether `host` could take the smallest replica. Rankings omit other nodes, which each search would have to skip.
    pub(super) fn has_room(&self, host: usize) -> bool {
        self.hosts[host].weight > 0 && self.hosts[host].room >= i128::from(self.bytes_min)
    }

    /// Whether `host` may take a replica, if its domain is open.
    pub(super) fn accepts(&self, shard: usize, host: usize) -> bool {
        self.hosts[host].room >= i128::from(self.shards[shard].bytes) && !self.holds(shard, host)
    }

    /// The least loaded node that may take the replica that leaves `from`.
    pub(super) fn target(&self, shard: usize, from: Option<usize>) -> Option<usize> {
        self.targets.find(
            u64::MAX,
            |domain| self.is_open(shard, domain, from),
            |host| self.accepts(shard, host),
        )
    }

    /// The level of the least loaded node with one more replica of the mean cost.
    pub(super) fn lowest_level(&self) -> f64 {
        self.targets.first().map_or(f64::INFINITY, |(bits, _)| f64::from_bits(bits))
    }

    /// Orders nodes by how much they gain from losing a replica of the mean cost.
    pub(super) fn pressure(&self, host: usize) -> u64 {
        self.hosts[host].level_without(self.mean_cost).to_bits()
    }

    pub(super) fn shift(&mut self, shift: Shift) {
        let Shift { shard, from, to } = shift;
        from.into_iter().for_each(|host| self.detach(shard, host));
        to.into_iter().for_each(|host| self.attach(shard, host));
        from.into_iter().chain(to).for_each(|host| self.rank(host));
        self.touched[shard] = true;
        self.log.push(shift);
    }

    fn attach(&mut self, shard: usize, host: usize) {
        let (entry, holder) = (&self.shards[shard], &mut self.hosts[host]);
        let domain = if holder.weight > 0 { holder.domain as u32 } else { u32::MAX };
        self.places.push(shard, Place { host: host as u32, domain, index: holder.shards.len() as u32 });
        holder.shards.push(shard);
        holder.cost += entry.cost;
        holder.room -= i128::from(entry.bytes);
    }

    fn detach(&mut self, shard: usize, host: usize) {
        let (entry, holder) = (&self.shards[shard], &mut self.hosts[host]);
        let index = self.places.remove(shard, host).index;
        holder.cost -= entry.cost;
        holder.room += i128::from(entry.bytes);
        holder.shards.swap_remove(index as usize);
        if let Some(&swapped) = holder.shards.get(index as usize) {
            self.places.find(swapped, host).index = index;
        }
    }

    fn rank(&mut self, host: usize) {
        let entry = &self.hosts[host];
        let level = self.has_room(host).then(|| entry.level_with(self.mean_cost).to_bits());
        self.targets.set(host, entry.domain, level);
    }
}

/// The planner minimises the sum of `cost² / weight` over the nodes. A level is the change of that sum per unit of cost
/// moved. Levels are not negative, so their bits have the same order as their values.
impl Host {
    pub(super) fn level_with(&self, cost: u64) -> f64 {
        (2 * self.cost + cost) as f64 / f64::from(self.weight)
    }

    pub(super) fn level_without(&self, cost: u64) -> f64 {
        (2 * self.cost).saturating_sub(cost) as f64 / f64::from(self.weight)
    }
}

/// The nodes in ID order, and the names of their failure domains.
fn hosts(planner: &Planner) -> Result<(Vec<Host>, Vec<String>), PlanError> {
    let mut nodes = Vec::from_iter(&planner.nodes);
    nodes.sort_unstable_by_key(|node| node.id);
    if let Some(pair) = nodes.windows(2).find(|pair| pair[0].id == pair[1].id) {
        return Err(PlanError::DuplicateNode(pair[0].id));
    }
    let located = nodes.iter().any(|node| node.location.is_some());
    if let Some(node) = nodes.iter().find(|node| located && node.weight > 0 && node.location.is_none()) {
        return Err(PlanError::NoLocation(node.id));
    }
    let (mut numbers, mut names) = (BTreeMap::new(), Vec::new());
    let hosts = nodes.into_iter().map(|Node { id, weight, capacity, location }| {
        let (zone, rack) = location.as_ref().map_or(("", ""), |location| (&location.zone, &location.rack));
        let rack = (planner.domain == FailureDomain::Rack).then_some(rack);
        let domain = *numbers.entry((zone, rack)).or_insert_with(|| {
            names.push(rack.map_or_else(|| zone.to_owned(), |rack| format!("{zone}/{rack}")));
            names.len() - 1
        });
        Host { id: *id, weight: *weight, domain, room: i128::from(*capacity), cost: 0, shards: Vec::new() }
    });
    Ok((hosts.collect(), names))
}

fn per_domain_max(planner: &Planner, hosts: &[Host], names: &[String]) -> Result<usize, PlanError> {
    let replicas = planner.replicas;
    let mut sizes = vec![0; names.len()];
    hosts.iter().filter(|host| host.weight > 0).for_each(|host| sizes[host.domain] += 1);
    let places = |limit: usize| sizes.iter().map(|size| limit.min(*size)).sum::<usize>();
    let lowest = (1..=replicas).find(|limit| places(*limit) >= replicas);
    let lowest = lowest.ok_or(PlanError::TooFewNodes { replicas, nodes: places(replicas) })?;
    match planner.per_domain_max.unwrap_or(lowest) {
        limit if limit < lowest => {
            let domains =
                names.iter().zip(&sizes).filter(|(_, size)| **size > 0).map(|(name, _)| name.clone());
            Err(PlanError::TooFewDomains { replicas, limit, domains: domains.collect() })
        }
        limit => Ok(limit),
    }
}

/// The cost of all bytes, and of all load. Sums of costs stay exact in an `f64`.
const SCALE: u128 = 1 << 40;
