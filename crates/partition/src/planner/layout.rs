//! The planner's working copy of the placement. Nodes, failure domains and partitions are indices.

use std::collections::{BTreeMap, BTreeSet};

use super::places::{Place, Places};
use super::ranking::Ranking;
use super::{FailureDomain, Node, NodeState, PlanError, Planner, Usage};
use crate::{NodeId, Partition, PartitionId, PartitionMap};

pub(super) struct Layout {
    pub(super) hosts: Vec<Host>,
    pub(super) shards: Vec<Shard>,
    pub(super) domains: usize,
    per_domain_max: usize,
    /// The most replicas of a partition that share their domain with an earlier one.
    repeats_max: usize,
    pub(super) problems: Vec<PlanError>,
    /// Whether all partitions have the same usage. Each then costs 1.
    pub(super) uniform: bool,
    /// The changes so far. None of them takes a node over its capacity.
    pub(super) log: Vec<Shift>,
    /// Whether each shard appears in the log.
    pub(super) touched: Vec<bool>,
    places: Places,
    original: Places,
    mean_cost: u64,
    pub(super) cost_min: u64,
    /// The cost of an empty, idle partition, unless all are alike.
    pub(super) existence: u64,
    /// The lowest and highest weight of the nodes that accept replicas.
    weights: [f64; 2],
    bytes_min: u64,
    /// The nodes that can take a replica, by their level with one more replica of the mean cost.
    targets: Ranking<u64>,
}

pub(super) struct Host {
    pub(super) id: NodeId,
    /// Zero for a node that is to lose its replicas.
    pub(super) weight: u32,
    pub(super) state: NodeState,
    pub(super) domain: usize,
    /// The unused capacity, which is negative if the node is too full.
    pub(super) room: i128,
    pub(super) cost: u64,
    /// The part of `cost` that is due to load.
    pub(super) load: u64,
    pub(super) shards: Vec<u32>,
}

pub(super) struct Shard {
    pub(super) id: PartitionId,
    pub(super) bytes: u64,
    pub(super) cost: u64,
    /// The part of `cost` that is due to load.
    pub(super) load: u64,
    /// Whether the user has pinned it.
    pub(super) pinned: bool,
    /// Whether it is skipped or has no quorum.
    pub(super) frozen: bool,
    /// Whether it may move for the sake of balance or room.
    pub(super) movable: bool,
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
        let mut problems = Vec::new();
        let per_domain_max = per_domain_max(planner, &hosts, &names, &mut problems);
        let open = BTreeSet::from_iter(hosts.iter().filter(|host| host.accepts()).map(|host| host.domain));
        let spread = if planner.per_domain_max.is_some() { 0 } else { open.len() };
        let usage = Vec::from_iter(map.iter().map(|p| planner.usage.get(&p.id).copied().unwrap_or_default()));
        let uniform = usage.iter().all(|other| *other == usage[0]);
        let total =
            |measure: fn(&Usage) -> u64| usage.iter().map(|usage| u128::from(measure(usage))).sum::<u128>();
        let needed = total(|usage| usage.bytes) * planner.replicas as u128;
        let capacity = hosts.iter().filter(|host| host.weight > 0).map(|host| host.room as u128).sum();
        problems.extend((needed > capacity).then_some(PlanError::Capacity { needed, capacity }));
        // With this total, a negligible difference is a twentieth of a node's cost, which is the default
        // tolerance.
        let least =
            |negligible: u64| 20 * u128::from(negligible) * hosts.len() as u128 / planner.replicas as u128;
        let bytes = total(|usage| usage.bytes).max(least(planner.negligible.bytes));
        let load = total(|usage| usage.load).max(least(planner.negligible.load));
        let share = |part: u64, whole: u128| (u128::from(part) * SCALE / whole.max(1)) as u64;
        let replicas_max =
            map.iter().map(|partition| partition.replicas.len()).fold(planner.replicas, Ord::max);
        let weights = hosts.iter().filter(|host| host.accepts()).map(|host| host.weight);
        let weights = [weights.clone().min(), weights.max()].map(|weight| f64::from(weight.unwrap_or(1)));
        let existence = share(1, 16 * usage.len() as u128).max(1);
        let mut layout = Self {
            targets: Ranking::new(hosts.len(), names.len()),
            hosts,
            shards: Vec::with_capacity(usage.len()),
            domains: names.len(),
            per_domain_max,
            repeats_max: planner.replicas.saturating_sub(spread),
            problems,
            uniform,
            log: Vec::new(),
            touched: vec![false; usage.len()],
            places: Places::new(usage.len(), replicas_max),
            original: Places::new(0, 0),
            mean_cost: 0,
            cost_min: 0,
            existence,
            weights,
            bytes_min: usage.iter().map(|usage| usage.bytes).min().unwrap_or(0),
        };
        let ids = Vec::from_iter(layout.hosts.iter().map(|host| host.id));
        for (partition, usage) in map.iter().zip(&usage) {
            let load = if uniform { 0 } else { share(usage.load, load) };
            let cost = if uniform { 1 } else { share(usage.bytes, bytes) + load + existence };
            layout.add(planner, partition, &ids, usage.bytes, (cost, load))?;
        }
        layout.list_shards();
        layout.original = layout.places.clone();
        layout.cost_min = layout.shards.iter().map(|shard| shard.cost).min().unwrap_or(0);
        layout.mean_cost = layout.shards.iter().map(|shard| shard.cost).sum::<u64>() / usage.len() as u64;
        (0..ids.len()).for_each(|host| layout.rank(host));
        Ok(layout)
    }

    fn add(
        &mut self,
        planner: &Planner,
        partition: &Partition,
        ids: &[NodeId],
        bytes: u64,
        (cost, load): (u64, u64),
    ) -> Result<(), PlanError> {
        let id = partition.id;
        let shard = self.shards.len();
        let replicas = partition.replicas.len();
        let pinned = planner.pinned.contains(&id);
        let frozen = planner.skipped.contains(&id);
        self.shards.push(Shard { id, bytes, cost, load, pinned, frozen, movable: false });
        for &node in partition.replicas() {
            // Node IDs are often consecutive.
            let guess = ids.first().map(|first| node.get().wrapping_sub(first.get()) as usize);
            let host = guess
                .filter(|guess| ids.get(*guess) == Some(&node))
                .or_else(|| ids.binary_search(&node).ok());
            self.place(shard, host.ok_or(PlanError::UnknownNode { partition: id, node })?, 0);
        }
        let live = self.holders(shard).filter(|host| self.hosts[*host].answers()).count();
        if live <= if planner.needs_majority { replicas / 2 } else { 0 } {
            self.problems.push(PlanError::NoQuorum { partition: id, live, replicas });
            self.shards[shard].frozen = true;
        }
        self.update_movable(shard);
        Ok(())
    }

    /// Fills the hosts' lists, with one allocation each.
    fn list_shards(&mut self) {
        let mut counts = vec![0; self.hosts.len()];
        for place in self.places.all_mut() {
            place.index = counts[place.host as usize];
            counts[place.host as usize] += 1;
        }
        for (host, count) in self.hosts.iter_mut().zip(counts) {
            host.shards.reserve_exact(count as usize + 8);
        }
        for shard in 0..self.shards.len() {
            self.places.hosts(shard).for_each(|host| self.hosts[host].shards.push(shard as u32));
        }
    }

    pub(super) fn update_movable(&mut self, shard: usize) {
        let waits = self.holders(shard).any(|host| self.hosts[host].state == NodeState::Down);
        let entry = &mut self.shards[shard];
        entry.movable = !(entry.pinned || entry.frozen || waits);
    }

    /// How many of the shard's original replicas answer and are to stay.
    pub(super) fn sound(&self, shard: usize) -> usize {
        self.original(shard)
            .filter(|host| self.hosts[*host].answers() && self.hosts[*host].weight > 0)
            .count()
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
        let places = self.places.of(shard);
        let stays = |place: &&Place| place.domain != u32::MAX && Some(place.host as usize) != from;
        let repeats = || {
            let is_repeat = |(index, place): &(usize, &Place)| {
                stays(place)
                    && places[..*index].iter().filter(stays).any(|other| other.domain == place.domain)
            };
            places.iter().enumerate().filter(is_repeat).count()
        };
        match places.iter().filter(|place| place.domain as usize == domain).filter(stays).count() {
            0 => true,
            others => others < self.per_domain_max && repeats() < self.repeats_max,
        }
    }

    /// Whether `host` could take the smallest replica. Rankings omit other nodes, which each search would
    /// have to skip.
    pub(super) fn has_room(&self, host: usize) -> bool {
        self.hosts[host].accepts() && self.hosts[host].room >= i128::from(self.bytes_min)
    }

    /// Whether `host` may take a replica, if its domain is open.
    pub(super) fn accepts(&self, shard: usize, host: usize) -> bool {
        let entry = &self.hosts[host];
        entry.accepts() && entry.room >= i128::from(self.shards[shard].bytes) && !self.holds(shard, host)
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

    /// No node that has room has a lower level with one more replica of this cost.
    pub(super) fn level_floor(&self, cost: u64) -> f64 {
        let extra = cost as f64 - self.mean_cost as f64;
        (self.lowest_level() + extra / self.weights[usize::from(extra >= 0.0)]) * (1.0 - 1e-12)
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
        self.place(shard, host, self.hosts[host].shards.len() as u32);
        self.hosts[host].shards.push(shard as u32);
    }

    fn place(&mut self, shard: usize, host: usize, index: u32) {
        let entry = &self.shards[shard];
        let holder = &mut self.hosts[host];
        let domain = if holder.weight > 0 { holder.domain as u32 } else { u32::MAX };
        self.places.push(shard, Place { host: host as u32, domain, index });
        holder.cost += entry.cost;
        holder.load += entry.load;
        holder.room -= i128::from(entry.bytes);
    }

    fn detach(&mut self, shard: usize, host: usize) {
        let entry = &self.shards[shard];
        let holder = &mut self.hosts[host];
        let index = self.places.remove(shard, host).index;
        holder.cost -= entry.cost;
        holder.load -= entry.load;
        holder.room += i128::from(entry.bytes);
        holder.shards.swap_remove(index as usize);
        if let Some(&swapped) = holder.shards.get(index as usize) {
            self.places.find(swapped as usize, host).index = index;
        }
    }

    fn rank(&mut self, host: usize) {
        let entry = &self.hosts[host];
        let level = self.has_room(host).then(|| entry.level_with(self.mean_cost).to_bits());
        self.targets.set(host, entry.domain, level);
    }
}

impl Host {
    pub(super) fn answers(&self) -> bool {
        !matches!(self.state, NodeState::Down | NodeState::Dead)
    }

    pub(super) fn accepts(&self) -> bool {
        self.weight > 0 && self.state == NodeState::Up
    }
}

/// The planner minimises the sum of `cost² / weight` over the nodes. A level is the change of that sum per
/// unit of cost moved. Levels are not negative, so their bits have the same order as their values.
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
    let weight = |node: &Node| {
        if matches!(node.state, NodeState::Draining | NodeState::Dead) { 0 } else { node.weight }
    };
    if let Some(node) = nodes.iter().find(|node| located && weight(node) > 0 && node.location.is_none()) {
        return Err(PlanError::NoLocation(node.id));
    }
    let mut numbers = BTreeMap::new();
    let mut names = Vec::new();
    let hosts = nodes.into_iter().map(|node @ Node { id, state, capacity, location, .. }| {
        let (zone, rack) = location.as_ref().map_or(("", ""), |location| (&location.zone, &location.rack));
        let rack = (planner.domain == FailureDomain::Rack).then_some(rack);
        let domain = *numbers.entry((zone, rack)).or_insert_with(|| {
            names.push(rack.map_or_else(|| zone.to_owned(), |rack| format!("{zone}/{rack}")));
            names.len() - 1
        });
        Host {
            id: *id,
            weight: weight(node),
            state: *state,
            domain,
            room: i128::from(*capacity),
            cost: 0,
            load: 0,
            shards: Vec::new(),
        }
    });
    Ok((hosts.collect(), names))
}

fn per_domain_max(
    planner: &Planner,
    hosts: &[Host],
    names: &[String],
    problems: &mut Vec<PlanError>,
) -> usize {
    let replicas = planner.replicas;
    let mut sizes = vec![0; names.len()];
    hosts.iter().filter(|host| host.weight > 0).for_each(|host| sizes[host.domain] += 1);
    let places = |limit: usize| sizes.iter().map(|size| limit.min(*size)).sum::<usize>();
    let lowest = (1..=replicas).find(|limit| places(*limit) >= replicas);
    let limit = planner.per_domain_max.or(lowest).unwrap_or(replicas);
    match lowest {
        None => problems.push(PlanError::TooFewNodes { replicas, nodes: places(replicas) }),
        Some(lowest) if limit < lowest => {
            let domains =
                names.iter().zip(&sizes).filter(|(_, size)| **size > 0).map(|(name, _)| name.clone());
            problems.push(PlanError::TooFewDomains { replicas, limit, domains: domains.collect() });
        }
        Some(_) => {}
    }
    limit
}

/// The cost of all bytes, and of all load. Sums of costs stay exact in an `f64`.
const SCALE: u128 = 1 << 40;
