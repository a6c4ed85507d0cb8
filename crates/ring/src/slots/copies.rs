use std::collections::BinaryHeap;

use super::VACANT;
use super::plan::{Holders, less};
use super::spread::{Shares, Spread};
use crate::Node;
use crate::hash::mix;

/// Assigns the non-primary replicas, and returns their number per slot and their nodes. Prefers zone spread, then
/// balance, then keeping existing replicas.
pub(super) fn level(
    nodes: &[Node],
    zones: Vec<usize>,
    now: &Holders,
    owners: &[u32],
    copies: usize,
) -> (usize, Vec<u32>) {
    let places = copies.min(nodes.iter().filter(|node| node.weight > 0).count()).saturating_sub(1);
    if places == 0 {
        return (0, Vec::new());
    }
    let spread = Spread::new(nodes, zones, places + 1);
    let mut dealt = deal(nodes, &spread, now, owners, places);
    // Rounding and zone limits depend on the current assignment. Repeat until nothing improves, or applying a plan
    // would leave another one to apply.
    for _ in 0..PASSES_MAX {
        if !dealt.better {
            break;
        }
        let now = Holders { owners: owners.to_vec(), others: dealt.others, places };
        dealt = deal(nodes, &spread, &now, owners, places);
    }
    (places, dealt.others)
}

struct Dealt {
    others: Vec<u32>,
    /// Whether the result is closer to the target shares than the previous assignment.
    better: bool,
}

fn deal(nodes: &[Node], spread: &Spread, now: &Holders, owners: &[u32], places: usize) -> Dealt {
    let mut dealer = LineBuilder::new(nodes, spread, now, owners, places);
    let before = if dealer.others.contains(&VACANT) { u64::MAX } else { dealer.excess() };
    if before == 0 {
        return Dealt { others: dealer.others, better: false };
    }
    let kept = dealer.others.clone();
    let stuck = dealer.fill();
    dealer.exchange(&stuck);
    dealer.complete(nodes);
    let better = dealer.excess() < before;
    Dealt { others: if better { dealer.others } else { kept }, better }
}

struct LineBuilder<'a> {
    spread: &'a Spread,
    owners: &'a [u32],
    others: Vec<u32>,
    places: usize,
    /// Each node's target number of replicas.
    targets: Vec<u32>,
    /// Each node's number of replicas above its target.
    surplus: Vec<u32>,
    /// The nodes that must hold every slot.
    everywhere: Vec<bool>,
    /// The nodes below their targets, by zone. Their total deficit equals the vacant and surplus positions.
    short: Vec<Zone>,
}

/// A zone's nodes that are below their targets, largest deficit first.
#[derive(Clone, Default)]
struct Zone {
    /// Whether the zone must hold as many copies of each slot as it can.
    full: bool,
    /// The nodes' total deficit.
    places: u64,
    nodes: BinaryHeap<Short>,
}

/// A node and its deficit. Nodes that must hold every slot come first, because they cannot skip one. Ties rotate, or a
/// node would mostly replicate the slots of the node before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Short {
    everywhere: bool,
    places: u32,
    draw: u64,
    node: u32,
}

impl<'a> LineBuilder<'a> {
    /// Keeps each slot's current holders, unless they exceed the number of copies or their zone's limit.
    fn new(nodes: &[Node], spread: &'a Spread, now: &Holders, owners: &'a [u32], places: usize) -> Self {
        // A former owner stays as a replica if it can.
        let holders = |slot: usize| {
            let former = Some(now.owners[slot]).filter(|former| *former != VACANT);
            let holders = now.others(slot).chain(former);
            holders.filter(move |holder| *holder != owners[slot] && nodes[*holder as usize].weight > 0)
        };
        let mut held = vec![0u32; nodes.len()];
        let mut owned = vec![0u32; nodes.len()];
        for (slot, owner) in owners.iter().enumerate() {
            owned[*owner as usize] += 1;
            holders(slot).for_each(|holder| held[holder as usize] += 1);
        }
        let Shares { targets, everywhere, full } =
            spread.shares(nodes, &held, &owned, owners.len() as u32, places);
        let mut others = Vec::with_capacity(owners.len() * places);
        let mut list = Vec::with_capacity(places + 2);
        let mut kept = Vec::with_capacity(places + 2);
        for (slot, owner) in owners.iter().enumerate() {
            list.clear();
            list.extend(holders(slot));
            // Drop the holders with the largest surplus first.
            list.sort_by_key(|holder| {
                i64::from(held[*holder as usize]) - i64::from(targets[*holder as usize])
            });
            kept.clear();
            kept.push(*owner);
            for holder in &list {
                if kept.len() <= places && spread.admits(kept.iter().copied(), *holder) {
                    kept.push(*holder);
                } else {
                    held[*holder as usize] -= 1;
                }
            }
            let from = others.len();
            others.extend(holders(slot).filter(|holder| kept.contains(holder)));
            others.resize(from + places, VACANT);
        }
        let surplus = less(&held, &targets);
        let short = less(&targets, &held);
        let zones = full.into_iter().map(|full| Zone { full, ..Zone::default() }).collect();
        let mut dealer = Self { spread, owners, others, places, targets, surplus, everywhere, short: zones };
        (0u32..).zip(short).for_each(|(node, short)| dealer.lacks(node, short));
        dealer
    }

    /// Each node's number of replicas.
    fn held(&self) -> Vec<u32> {
        let mut held = vec![0; self.targets.len()];
        for holder in self.others.iter().filter(|holder| **holder != VACANT) {
            held[*holder as usize] += 1;
        }
        held
    }

    /// The total number of replicas above the nodes' targets.
    fn excess(&self) -> u64 {
        less(&self.held(), &self.targets).into_iter().map(u64::from).sum()
    }

    /// The other holders of this position's slot.
    fn beside(&self, place: usize) -> impl Iterator<Item = u32> + Clone + '_ {
        let slot = place / self.places;
        let others = (slot * self.places..(slot + 1) * self.places).filter(move |other| *other != place);
        let others = others.map(|other| self.others[other]).filter(|holder| *holder != VACANT);
        std::iter::once(self.owners[slot]).chain(others)
    }

    /// Whether the node can replace the current holder of this position.
    fn fits(&self, place: usize, node: u32) -> bool {
        self.beside(place).all(|holder| holder != node) && self.spread.admits(self.beside(place), node)
    }

    /// Whether the position is vacant, or its node has a surplus.
    fn opens(&self, place: usize) -> bool {
        self.surplus.get(self.others[place] as usize).is_none_or(|surplus| *surplus > 0)
    }

    /// Assigns the position to another node.
    fn give(&mut self, place: usize, node: u32) {
        let former = std::mem::replace(&mut self.others[place], node);
        if let Some(surplus) = self.surplus.get_mut(former as usize) {
            *surplus -= 1;
        }
    }

    /// Assigns each open position to a node with a deficit, and returns the positions where none fits. Visits the slots
    /// in an order unrelated to their owners, so that one owner's replicas spread over all other nodes.
    fn fill(&mut self) -> Vec<usize> {
        let mut slots: Vec<usize> = (0..self.owners.len()).collect();
        slots.sort_unstable_by_key(|slot| mix(*slot as u64));
        let mut stuck = Vec::new();
        for slot in slots {
            for place in slot * self.places..(slot + 1) * self.places {
                if self.opens(place) {
                    match self.take(Some(place)) {
                        Some(node) => self.give(place, node),
                        None => stuck.push(place),
                    }
                }
            }
        }
        stuck
    }

    /// Records the node's deficit.
    fn lacks(&mut self, node: u32, places: u32) {
        if places > 0 {
            let draw = mix(u64::from(places) << 32 | u64::from(node));
            let zone = &mut self.short[self.spread.zone(node)];
            zone.places += u64::from(places);
            zone.nodes.push(Short { everywhere: self.everywhere[node as usize], places, draw, node });
        }
    }

    /// Picks the node with the largest deficit in the zone with the largest deficit, and decrements it. If a position
    /// is given, the node must fit there.
    fn take(&mut self, place: Option<usize>) -> Option<u32> {
        let mut tried = Vec::new();
        let mut passed = Vec::new();
        loop {
            let open =
                (0..self.short.len()).filter(|zone| self.short[*zone].places > 0 && !tried.contains(zone));
            let zone = open.max_by_key(|zone| (self.short[*zone].full, self.short[*zone].places))?;
            let mut found = self.short[zone].nodes.pop();
            while let Some(short) =
                found.filter(|short| place.is_some_and(|place| !self.fits(place, short.node)))
            {
                passed.push(short);
                // If this node already holds the slot, another in its zone may not.
                let holds = place.is_some_and(|place| self.beside(place).any(|holder| holder == short.node));
                found = if holds { self.short[zone].nodes.pop() } else { None };
            }
            self.short[zone].nodes.extend(passed.drain(..));
            if let Some(Short { places, node, .. }) = found {
                self.short[zone].places -= u64::from(places);
                self.lacks(node, places - 1);
                return Some(node);
            }
            tried.push(zone);
        }
    }

    /// Fills positions where no node with a deficit fits, by a swap: the node takes a position in another slot, whose
    /// holder moves here.
    fn exchange(&mut self, stuck: &[usize]) {
        let places = self.others.len();
        // Each node's search cursor. It makes one pass, except for slots that the node had to leave.
        let mut searched = vec![0; self.surplus.len()];
        let rounds = if self.short.len() > 1 { ZONES_ROUNDS_MAX } else { ROUNDS_MAX };
        let mut looks = places * rounds;
        for place in stuck {
            while self.opens(*place) {
                let Some(node) = self.take(None) else { return };
                // Another may have left this slot meanwhile.
                if self.fits(*place, node) {
                    self.give(*place, node);
                    continue;
                }
                let here = self.others[*place];
                let comes = |holder: u32| holder == VACANT || holder == here || self.fits(*place, holder);
                let from = searched[node as usize];
                let mut all = (from..places).chain(0..from).take(looks);
                let there = all.find(|at| self.fits(*at, node) && comes(self.others[*at]));
                looks -= there.map_or(places.min(looks), |there| (there + places - from) % places);
                let Some(there) = there else { break };
                searched[node as usize] = there;
                let holder = self.others[there];
                if holder == VACANT || holder == here {
                    self.give(there, node);
                } else {
                    self.others[there] = node;
                    self.give(*place, holder);
                }
            }
        }
    }

    /// Fills the remaining vacant positions, because zone spread takes priority over balance.
    fn complete(&mut self, nodes: &[Node]) {
        let mut held = self.held();
        for place in 0..self.others.len() {
            if self.others[place] == VACANT {
                let live = (0u32..).zip(nodes).filter(|(_, node)| node.weight > 0);
                let fits = live.filter(|(at, _)| self.fits(place, *at));
                let least = fits
                    .min_by_key(|(at, node)| (u64::from(held[*at as usize]) << 32) / u64::from(node.weight));
                let (at, _) = least.expect("as many nodes fit into each slot as it has places");
                self.others[place] = at;
                held[at as usize] += 1;
            }
        }
    }
}

/// The limit on passes over the table for all swaps together. Only nodes that hold most slots search far, and those are
/// few.
const ROUNDS_MAX: usize = 64;

/// The same limit when zone constraints can make a search fail.
const ZONES_ROUNDS_MAX: usize = 4;

/// The maximum number of assignment passes. One is nearly always enough.
const PASSES_MAX: usize = 8;
