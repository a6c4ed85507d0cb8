//! The limits that zones put on a slot's replicas, and the nodes' target shares within those limits.

use super::plan::targets;
use crate::Node;
use crate::topology::rounds;

/// How each slot's copies are spread over zones: round-robin among the zones that have nodes left. The last
/// round may be partial.
pub(super) struct Spread {
    /// The zone of each node.
    zones: Vec<usize>,
    /// The number of full rounds.
    rounds: usize,
    /// The number of copies in the partial round.
    last: usize,
    /// The nodes with a weight in each zone.
    live: Vec<Vec<usize>>,
}

/// The nodes' target numbers of non-primary replicas.
pub(super) struct Shares {
    pub(super) targets: Vec<u32>,
    /// The nodes that must hold every slot.
    pub(super) everywhere: Vec<bool>,
    /// The zones that must hold as many copies of each slot as they can.
    pub(super) full: Vec<bool>,
}

impl Spread {
    /// Creates the spread of the copies over these nodes, whose zones are numbered from 0.
    pub(super) fn new(nodes: &[Node], zones: Vec<usize>, copies: usize) -> Self {
        let mut live = vec![Vec::new(); zones.iter().max().map_or(0, |zone| zone + 1)];
        for (at, zone) in zones.iter().enumerate().filter(|(at, _)| nodes[*at].weight > 0) {
            live[*zone].push(at);
        }
        let larger = |than: usize| live.iter().filter(|nodes| nodes.len() > than).count();
        let (rounds, last) = rounds(&(0..copies).map(larger).collect::<Vec<_>>(), copies);
        Self { zones, rounds, last, live }
    }

    /// Whether the node's zone can take one more copy of a slot that has these holders.
    pub(super) fn admits(&self, holders: impl Iterator<Item = u32> + Clone, node: u32) -> bool {
        if self.live.len() == 1 {
            return true;
        }
        let zone = |node: u32| self.zones[node as usize];
        let held = |of: usize| holders.clone().filter(|holder| zone(*holder) == of).count();
        let has = held(zone(node));
        // Zones that hold one more than the others count once for each copy.
        let last = || holders.clone().filter(|holder| held(zone(*holder)) > self.rounds).count();
        has < self.rounds || (has == self.rounds && last() < self.last * (self.rounds + 1))
    }

    /// Apportions each slot's `per_slot` non-primary replicas by weight: first to zones, then to the nodes in
    /// each.
    pub(super) fn shares(
        &self,
        nodes: &[Node],
        held: &[u32],
        owned: &[u32],
        slots: u32,
        per_slot: usize,
    ) -> Shares {
        let sum = |of: &[u32]| -> Vec<u32> {
            self.live.iter().map(|zone| zone.iter().map(|at| of[*at]).sum()).collect()
        };
        let zones_held = sum(held);
        let zones_owned = sum(owned);
        let within = |copies: usize| -> Vec<u32> {
            let all = self.live.iter().map(|zone| slots * zone.len().min(copies) as u32);
            all.zip(&zones_owned).map(|(all, owned)| all.saturating_sub(*owned)).collect()
        };
        let floor = within(self.rounds);
        let room = within(self.rounds + usize::from(self.last > 0));
        let weights =
            |zone: &Vec<usize>| zone.iter().map(|at| u64::from(nodes[*at].weight)).collect::<Vec<_>>();
        let mut open: Vec<u64> = self.live.iter().map(|zone| weights(zone).iter().sum()).collect();
        let mut left = u64::from(slots) * per_slot as u64;
        let mut zones = vec![0; open.len()];
        // A zone whose weighted share is below its minimum gets the minimum, and the others share the rest.
        loop {
            let shares = targets(&open, &zones_held, left, &room);
            let small = (0..open.len()).filter(|zone| open[*zone] > 0 && shares[*zone] < floor[*zone]);
            let small: Vec<usize> = small.collect();
            if small.is_empty() {
                for zone in (0..open.len()).filter(|zone| open[*zone] > 0) {
                    zones[zone] = shares[zone];
                }
                break;
            }
            for zone in small {
                zones[zone] = floor[zone];
                open[zone] = 0;
                left -= u64::from(floor[zone]);
            }
        }
        let mut all = vec![0; nodes.len()];
        let mut everywhere = vec![false; nodes.len()];
        for (zone, members) in self.live.iter().enumerate() {
            let of = |all: &[u32]| members.iter().map(|at| all[*at]).collect::<Vec<_>>();
            let rooms: Vec<u32> = of(owned).into_iter().map(|owned| slots - owned).collect();
            let own = targets(&weights(members), &of(held), u64::from(zones[zone]), &rooms);
            for ((at, target), most) in members.iter().zip(own).zip(rooms) {
                all[*at] = target;
                everywhere[*at] = target == most;
            }
        }
        let full = zones.iter().zip(&room).map(|(share, room)| share == room).collect();
        Shares { targets: all, everywhere, full }
    }

    pub(super) fn zone(&self, node: u32) -> usize {
        self.zones[node as usize]
    }
}
