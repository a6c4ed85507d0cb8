use std::collections::BinaryHeap;

use super::NOBODY;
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
    for _ in 0..DEALS_MAX {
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
    /// Whether it is nearer to the shares than what was there.
    better: bool,
}

fn deal(nodes: &[Node], spread: &Spread, now: &Holders, owners: &[u32], places: usize) -> Dealt {
    let mut dealer = Dealer::new(nodes, spread, now, owners, places);
    let before = if dealer.others.contains(&NOBODY) { u64::MAX } else { dealer.excess() };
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

struct Dealer<'a> {
    spread: &'a Spread,
    owners: &'a [u32],
    others: Vec<u32>,
    places: usize,
    /// How many places each node is to have.
    targets: Vec<u32>,
    /// How many places each node has too many.
    surplus: Vec<u32>,
    /// Which nodes are to hold every slot.
    everywhere: Vec<bool>,
    /// The nodes that have too few, by zone. Together they lack as many places as are vacant or too many.
    short: Vec<Zone>,
}

/// The nodes of a zone that have too few, the shortest first.
#[derive(Clone, Default)]
struct Zone {
    /// Whether it is to have as much of every slot as it can.
    full: bool,
    /// How many places they lack together.
    places: u64,
    nodes: BinaryHeap<Short>,
}

/// A node that lacks so many places. Those that are to be everywhere come first, since no slot may pass them by. Of equally short ones
/// another comes first each time, or one would mostly stand in for the node before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Short {
    everywhere: bool,
    places: u32,
    draw: u64,
    node: u32,
}

impl<'a> Dealer<'a> {
    /// Those who hold a slot now keep it, unless there are more of them than places, or than their zone can have.
    fn new(nodes: &[Node], spread: &'a Spread, now: &Holders, owners: &'a [u32], places: usize) -> Self {
        // A former owner stays as a replica if it can.
        let holders = |slot: usize| {
            let former = Some(now.owners[slot]).filter(|former| *former != NOBODY);
            let holders = now.others(slot).chain(former);
            holders.filter(move |holder| *holder != owners[slot] && nodes[*holder as usize].weight > 0)
        };
        let (mut held, mut owned) = (vec![0u32; nodes.len()], vec![0u32; nodes.len()]);
        for (slot, owner) in owners.iter().enumerate() {
            owned[*owner as usize] += 1;
            holders(slot).for_each(|holder| held[holder as usize] += 1);
        }
        let Shares { targets, everywhere, full } =
            spread.shares(nodes, &held, &owned, owners.len() as u32, places);
        let mut others = Vec::with_capacity(owners.len() * places);
        let (mut list, mut kept) = (Vec::with_capacity(places + 2), Vec::with_capacity(places + 2));
        for (slot, owner) in owners.iter().enumerate() {
            list.clear();
            list.extend(holders(slot));
            // Those with the most too many go first.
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
            others.resize(from + places, NOBODY);
        }
        let (surplus, short) = (less(&held, &targets), less(&targets, &held));
        let zones = full.into_iter().map(|full| Zone { full, ..Zone::default() }).collect();
        let mut dealer = Self { spread, owners, others, places, targets, surplus, everywhere, short: zones };
        (0u32..).zip(short).for_each(|(node, short)| dealer.lacks(node, short));
        dealer
    }

    /// How many places each node has.
    fn held(&self) -> Vec<u32> {
        let mut held = vec![0; self.targets.len()];
        for holder in self.others.iter().filter(|holder| **holder != NOBODY) {
            held[*holder as usize] += 1;
        }
        held
    }

    /// How many places nodes have above their targets.
    fn excess(&self) -> u64 {
        less(&self.held(), &self.targets).into_iter().map(u64::from).sum()
    }

    /// Who holds the slot of this place, but for who has the place.
    fn beside(&self, place: usize) -> impl Iterator<Item = u32> + Clone + '_ {
        let slot = place / self.places;
        let others = (slot * self.places..(slot + 1) * self.places).filter(move |other| *other != place);
        let others = others.map(|other| self.others[other]).filter(|holder| *holder != NOBODY);
        std::iter::once(self.owners[slot]).chain(others)
    }

    /// Whether the node can replace the current holder of this place.
    fn fits(&self, place: usize, node: u32) -> bool {
        self.beside(place).all(|holder| holder != node) && self.spread.admits(self.beside(place), node)
    }

    /// Whether the place is vacant, or its node has too many.
    fn opens(&self, place: usize) -> bool {
        self.surplus.get(self.others[place] as usize).is_none_or(|surplus| *surplus > 0)
    }

    /// Gives the place to another node.
    fn give(&mut self, place: usize, node: u32) {
        let former = std::mem::replace(&mut self.others[place], node);
        if let Some(surplus) = self.surplus.get_mut(former as usize) {
            *surplus -= 1;
        }
    }

    /// Gives each place that opens to a short node that fits there, and returns those for which there was none.
    /// The slots come in an order that has nothing to do with their owners, so that those of one are spread over all others.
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

    /// Notes how many places the node lacks.
    fn lacks(&mut self, node: u32, places: u32) {
        if places > 0 {
            let draw = mix(u64::from(places) << 32 | u64::from(node));
            let zone = &mut self.short[self.spread.zone(node)];
            zone.places += u64::from(places);
            zone.nodes.push(Short { everywhere: self.everywhere[node as usize], places, draw, node });
        }
    }

    /// A node that lacks a place less then: of the zone that lacks the most, the shortest. If a place is given it fits there.
    fn take(&mut self, place: Option<usize>) -> Option<u32> {
        let (mut tried, mut passed) = (Vec::new(), Vec::new());
        loop {
            let open =
                (0..self.short.len()).filter(|zone| self.short[*zone].places > 0 && !tried.contains(zone));
            let zone = open.max_by_key(|zone| (self.short[*zone].full, self.short[*zone].places))?;
            let mut found = self.short[zone].nodes.pop();
            while let Some(short) =
                found.filter(|short| place.is_some_and(|place| !self.fits(place, short.node)))
            {
                passed.push(short);
                // One that holds the slot already may have neighbours that don't.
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

    /// Settles places where no short node fits. The node takes a place in another slot, whose holder comes here.
    fn exchange(&mut self, stuck: &[usize]) {
        let places = self.others.len();
        // Where each node's search went to: it goes round once, but for slots that the node has had to leave.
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
                let comes = |holder: u32| holder == NOBODY || holder == here || self.fits(*place, holder);
                let from = searched[node as usize];
                let mut all = (from..places).chain(0..from).take(looks);
                let there = all.find(|at| self.fits(*at, node) && comes(self.others[*at]));
                looks -= there.map_or(places.min(looks), |there| (there + places - from) % places);
                let Some(there) = there else { break };
                searched[node as usize] = there;
                let holder = self.others[there];
                if holder == NOBODY || holder == here {
                    self.give(there, node);
                } else {
                    self.others[there] = node;
                    self.give(*place, holder);
                }
            }
        }
    }

    /// Fills places that are vacant still, because zones come before the nodes' balance.
    fn complete(&mut self, nodes: &[Node]) {
        let mut held = self.held();
        for place in 0..self.others.len() {
            if self.others[place] == NOBODY {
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

/// How often exchanges look through the whole table, all together. They take fewer: only nodes that hold most slots look far, and
/// there can't be many.
const ROUNDS_MAX: usize = 64;

/// The same where zones can make a search vain.
const ZONES_ROUNDS_MAX: usize = 4;

/// How often copies are dealt again. Once is nearly always enough.
const DEALS_MAX: usize = 8;
