//! Picks replicas from a ring walk, so that they spread over zones and racks.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_core::{InvalidConfig, NodeId};

use crate::Error;

/// A node's failure domains: a zone and a rack within it.
#[doc(alias("failure domain"))]
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(deny_unknown_fields))]
pub struct Location {
    /// The datacenter, region or availability zone.
    pub zone: String,
    /// The rack. Rack names are local to their zone.
    pub rack: String,
}

impl Location {
    /// Creates a location.
    pub fn new(zone: impl Into<String>, rack: impl Into<String>) -> Self {
        Self { zone: zone.into(), rack: rack.into() }
    }
}

/// The zones and racks of a ring's nodes. Picks replicas from a ring walk that yields node indices.
#[derive(Clone, Debug)]
pub(crate) struct Topology {
    /// By node index.
    places: Vec<Place>,
    zones: Vec<Zone>,
    /// How many racks there are in all zones.
    racks: usize,
    /// The number of nodes that can own keys.
    nodes: usize,
    /// Entry `i` is the number of zones with more than `i` nodes.
    larger: Vec<usize>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Place {
    node: NodeId,
    zone: u32,
    rack: u32,
}

#[derive(Clone, Debug)]
struct Zone {
    name: String,
    racks: usize,
    /// The number of nodes that can own keys.
    nodes: usize,
}

/// A zone's part in one lookup: the first node of each rack, and then the nodes that were skipped.
#[derive(Clone)]
struct Quota {
    /// The zone's rank in the result.
    order: usize,
    /// The rounds that are left for the first node of a rack, and for further nodes.
    new_racks: Range<usize>,
    repeated_racks: Range<usize>,
}

struct Picked {
    order: usize,
    round: usize,
    node: NodeId,
}

impl Topology {
    /// Builds the topology of these nodes, which can own keys, with their indices. Ignores the locations of
    /// other nodes.
    pub(crate) fn new(
        nodes: impl Iterator<Item = (usize, NodeId)>,
        places: impl IntoIterator<Item = (NodeId, Location)>,
    ) -> Result<Self, Error> {
        let mut located = BTreeMap::new();
        for (node, location) in places {
            if located.insert(node, location).is_some() {
                return Err(Error::DuplicateNode(node));
            }
        }
        let mut topology =
            Self { places: Vec::new(), zones: Vec::new(), racks: 0, nodes: 0, larger: Vec::new() };
        let mut zone_numbers: BTreeMap<String, usize> = BTreeMap::new();
        let mut rack_numbers: BTreeMap<(usize, String), usize> = BTreeMap::new();
        for (number, id) in nodes {
            let Location { zone, rack } = located.remove(&id).ok_or(Error::NoZone(id))?;
            let next = topology.zones.len();
            let at = *zone_numbers.entry(zone.clone()).or_insert(next);
            if at == next {
                topology.zones.push(Zone { name: zone, racks: 0, nodes: 0 });
            }
            let rack = *rack_numbers.entry((at, rack)).or_insert(topology.racks);
            topology.put(number, Place { node: id, zone: at as u32, rack: rack as u32 });
        }
        Ok(topology)
    }

    fn put(&mut self, number: usize, place: Place) {
        let zone = &mut self.zones[place.zone as usize];
        if place.rack as usize == self.racks {
            self.racks += 1;
            zone.racks += 1;
        }
        if zone.nodes == self.larger.len() {
            self.larger.push(0);
        }
        self.larger[zone.nodes] += 1;
        zone.nodes += 1;
        self.nodes += 1;
        if self.places.len() <= number {
            self.places.resize(number + 1, Place::default());
        }
        self.places[number] = place;
    }

    /// The number of nodes that can own keys.
    pub(crate) fn len(&self) -> usize {
        self.nodes
    }

    /// The number of the zone's nodes that can own keys.
    pub(crate) fn nodes_in(&self, name: &str) -> usize {
        self.zones.iter().find(|zone| zone.name == name).map_or(0, |zone| zone.nodes)
    }

    /// Picks the replicas round-robin from the zones that have nodes left, in the order in which the walk
    /// reaches them.
    pub(crate) fn spread(&self, walk: impl Iterator<Item = usize>, count: usize) -> Vec<NodeId> {
        let count = count.min(self.nodes);
        // A full round takes a node from each zone that has one left. The last round takes from the zones
        // reached first.
        let (rounds, mut last) = rounds(&self.larger, count);
        let mut zones_reached = 0;
        let mut picked = self.pick(walk, count, |zone| {
            let more = usize::from(last > 0 && zone.nodes > rounds);
            last -= more;
            zones_reached += 1;
            (zones_reached, zone.nodes.min(rounds) + more)
        });
        picked.sort_unstable_by_key(|picked| (picked.round, picked.order));
        picked.into_iter().map(|picked| picked.node).collect()
    }

    /// Picks the requested number of replicas from each zone, in the given order, limited to the zone's
    /// nodes.
    pub(crate) fn within(
        &self,
        walk: impl Iterator<Item = usize>,
        counts: &[(&str, usize)],
    ) -> Result<Vec<NodeId>, Error> {
        let mut total = 0;
        for (at, (name, count)) in counts.iter().enumerate() {
            if counts[..at].iter().any(|(other, _)| other == name) {
                return Err(InvalidConfig::new("counts", name, "each zone once").into());
            }
            total += self.nodes_in(name).min(*count);
        }
        let mut picked = self.pick(walk, total, |zone| {
            let at = counts.iter().position(|(name, _)| zone.name == *name);
            at.map_or((0, 0), |at| (at, zone.nodes.min(counts[at].1)))
        });
        picked.sort_unstable_by_key(|picked| (picked.order, picked.round));
        Ok(picked.into_iter().map(|picked| picked.node).collect())
    }

    /// Picks each zone's quota: the first node of each rack, then the skipped nodes. A zone's rank and quota
    /// are requested when the walk first reaches it. The walk ends as soon as all replicas are found.
    fn pick(
        &self,
        mut walk: impl Iterator<Item = usize>,
        count: usize,
        mut quota: impl FnMut(&Zone) -> (usize, usize),
    ) -> Vec<Picked> {
        let mut quotas: Vec<Option<Quota>> = vec![None; self.zones.len()];
        let mut racks = vec![false; self.racks];
        let mut picked = Vec::with_capacity(count);
        while picked.len() < count {
            let Some(number) = walk.next() else { break };
            let place = self.places[number];
            let quota = quotas[place.zone as usize].get_or_insert_with(|| {
                let zone = &self.zones[place.zone as usize];
                let (order, quota) = quota(zone);
                let new_racks = quota.min(zone.racks);
                Quota { order, new_racks: 0..new_racks, repeated_racks: new_racks..quota }
            });
            let first = !std::mem::replace(&mut racks[place.rack as usize], true);
            let round = if first { quota.new_racks.next() } else { quota.repeated_racks.next() };
            if let Some(round) = round {
                picked.push(Picked { order: quota.order, round, node: place.node });
            }
        }
        picked
    }
}

/// The number of full round-robin rounds for this many replicas, and the remainder. Entry `i` of the input is
/// the number of zones with more than `i` nodes.
pub(crate) fn rounds(larger: &[usize], mut count: usize) -> (usize, usize) {
    let mut full_rounds = 0;
    for &zones in larger {
        if zones == 0 || zones > count {
            break;
        }
        count -= zones;
        full_rounds += 1;
    }
    (full_rounds, count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn walks_end_as_soon_as_the_replicas_are_found() {
        // Two large zones alternate, and the walk reaches the third zone's only node last.
        let zone = |node: u64| if node == 999 { "lone" } else { ["east", "west"][node as usize % 2] };
        let nodes = || (0..1000).map(|node| (node as usize, NodeId::new(node)));
        let places = nodes().map(|(_, node)| (node, Location::new(zone(node.get()), "rack")));
        let topology = Topology::new(nodes(), places).expect("all are located");
        for (count, steps) in [(0, 0), (1, 1), (2, 2), (3, 1000)] {
            let mut taken = 0;
            let owners = topology.spread((0..1000).inspect(|_| taken += 1), count);
            assert_eq!((owners.len(), taken), (count, steps));
        }
    }
}
