//! Plans the non-primary replicas of a slot table.
//!
//! Each slot has `per_slot` *positions* for them. A pass keeps the current holders where it can. It then
//! gives the open positions to nodes below their targets (`fill`), swaps where no such node fits
//! (`exchange`), and fills what is left regardless of balance (`complete`).

use std::collections::BinaryHeap;

use super::VACANT;
use super::plan::{Holders, difference};
use super::spread::{Shares, Spread};
use crate::Node;
use crate::hash::mix;

/// Assigns the non-primary replicas, and returns their number per slot and their nodes. Prefers zone spread,
/// then balance, then keeping existing replicas.
pub(super) fn balance(
    nodes: &[Node],
    zones: Vec<usize>,
    current: &Holders,
    owners: &[u32],
    copies: usize,
) -> (usize, Vec<u32>) {
    let per_slot = copies.min(nodes.iter().filter(|node| node.weight > 0).count()).saturating_sub(1);
    if per_slot == 0 {
        return (0, Vec::new());
    }
    let spread = Spread::new(nodes, zones, per_slot + 1);
    let mut assignment = assign(nodes, &spread, current, owners, per_slot);
    // Rounding and zone limits depend on the current assignment. Repeat until nothing improves, or applying a
    // plan would leave another one to apply.
    for _ in 0..PASSES_MAX {
        if !assignment.better {
            break;
        }
        let current = Holders { owners: owners.to_vec(), others: assignment.others, per_slot };
        assignment = assign(nodes, &spread, &current, owners, per_slot);
    }
    (per_slot, assignment.others)
}

struct Assignment {
    others: Vec<u32>,
    /// Whether the result is closer to the target shares than the previous assignment.
    better: bool,
}

fn assign(nodes: &[Node], spread: &Spread, current: &Holders, owners: &[u32], per_slot: usize) -> Assignment {
    let mut assigner = Assigner::new(nodes, spread, current, owners, per_slot);
    let before = if assigner.others.contains(&VACANT) { u64::MAX } else { assigner.excess() };
    if before == 0 {
        return Assignment { others: assigner.others, better: false };
    }
    let kept = assigner.others.clone();
    let stuck = assigner.fill();
    assigner.exchange(&stuck);
    assigner.complete(nodes);
    let better = assigner.excess() < before;
    Assignment { others: if better { assigner.others } else { kept }, better }
}

struct Assigner<'a> {
    spread: &'a Spread,
    owners: &'a [u32],
    others: Vec<u32>,
    per_slot: usize,
    /// Each node's target number of replicas.
    targets: Vec<u32>,
    /// Each node's number of replicas above its target.
    surplus: Vec<u32>,
    /// The nodes that must hold every slot.
    everywhere: Vec<bool>,
    /// The nodes below their targets, by zone. Their total deficit equals the vacant and surplus positions.
    deficits: Vec<Zone>,
}

/// A zone's nodes that are below their targets, largest deficit first.
#[derive(Clone, Default)]
struct Zone {
    /// Whether the zone must hold as many copies of each slot as it can.
    full: bool,
    /// The nodes' total deficit.
    missing: u64,
    nodes: BinaryHeap<Deficit>,
}

/// A node and its deficit. Nodes that must hold every slot come first, because they cannot skip one. Ties
/// rotate, or a node would mostly replicate the slots of the node before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Deficit {
    everywhere: bool,
    missing: u32,
    tie_breaker: u64,
    node: u32,
}

impl<'a> Assigner<'a> {
    /// Keeps each slot's current holders, unless they exceed the number of copies or their zone's limit.
    fn new(
        nodes: &[Node],
        spread: &'a Spread,
        current: &Holders,
        owners: &'a [u32],
        per_slot: usize,
    ) -> Self {
        // A former owner stays as a replica if it can.
        let holders = |slot: usize| {
            let former = Some(current.owners[slot]).filter(|former| *former != VACANT);
            let holders = current.others(slot).chain(former);
            holders.filter(move |holder| *holder != owners[slot] && nodes[*holder as usize].weight > 0)
        };
        let mut held = vec![0u32; nodes.len()];
        let mut owned = vec![0u32; nodes.len()];
        for (slot, owner) in owners.iter().enumerate() {
            owned[*owner as usize] += 1;
            for holder in holders(slot) {
                held[holder as usize] += 1;
            }
        }
        let Shares { targets, everywhere, full } =
            spread.shares(nodes, &held, &owned, owners.len() as u32, per_slot);
        let mut others = Vec::with_capacity(owners.len() * per_slot);
        let mut list = Vec::with_capacity(per_slot + 2);
        let mut kept = Vec::with_capacity(per_slot + 2);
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
                if kept.len() <= per_slot && spread.admits(kept.iter().copied(), *holder) {
                    kept.push(*holder);
                } else {
                    held[*holder as usize] -= 1;
                }
            }
            let from = others.len();
            others.extend(holders(slot).filter(|holder| kept.contains(holder)));
            others.resize(from + per_slot, VACANT);
        }
        let surplus = difference(&held, &targets);
        let short = difference(&targets, &held);
        let zones = full.into_iter().map(|full| Zone { full, ..Zone::default() }).collect();
        let mut assigner =
            Self { spread, owners, others, per_slot, targets, surplus, everywhere, deficits: zones };
        for (node, missing) in (0u32..).zip(short) {
            assigner.add_deficit(node, missing);
        }
        assigner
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
        difference(&self.held(), &self.targets).into_iter().map(u64::from).sum()
    }

    /// The other holders of this position's slot.
    fn other_holders(&self, position: usize) -> impl Iterator<Item = u32> + Clone + '_ {
        let slot = position / self.per_slot;
        let others =
            (slot * self.per_slot..(slot + 1) * self.per_slot).filter(move |other| *other != position);
        let others = others.map(|other| self.others[other]).filter(|holder| *holder != VACANT);
        std::iter::once(self.owners[slot]).chain(others)
    }

    /// Whether the node can replace the current holder of this position.
    fn fits(&self, position: usize, node: u32) -> bool {
        self.other_holders(position).all(|holder| holder != node)
            && self.spread.admits(self.other_holders(position), node)
    }

    /// Whether the position is vacant, or its node has a surplus.
    fn is_open(&self, position: usize) -> bool {
        self.surplus.get(self.others[position] as usize).is_none_or(|surplus| *surplus > 0)
    }

    /// Assigns the position to another node.
    fn give(&mut self, position: usize, node: u32) {
        let former = std::mem::replace(&mut self.others[position], node);
        if let Some(surplus) = self.surplus.get_mut(former as usize) {
            *surplus -= 1;
        }
    }

    /// Assigns each open position to a node with a deficit, and returns the positions where none fits. Visits
    /// the slots in an order unrelated to their owners, so that one owner's replicas spread over all other
    /// nodes.
    fn fill(&mut self) -> Vec<usize> {
        let mut slots: Vec<usize> = (0..self.owners.len()).collect();
        slots.sort_unstable_by_key(|slot| mix(*slot as u64));
        let mut stuck = Vec::new();
        for slot in slots {
            for position in slot * self.per_slot..(slot + 1) * self.per_slot {
                if self.is_open(position) {
                    match self.take(Some(position)) {
                        Some(node) => self.give(position, node),
                        None => stuck.push(position),
                    }
                }
            }
        }
        stuck
    }

    /// Records the node's deficit.
    fn add_deficit(&mut self, node: u32, missing: u32) {
        if missing > 0 {
            let tie_breaker = mix(u64::from(missing) << 32 | u64::from(node));
            let zone = &mut self.deficits[self.spread.zone(node)];
            zone.missing += u64::from(missing);
            zone.nodes.push(Deficit {
                everywhere: self.everywhere[node as usize],
                missing,
                tie_breaker,
                node,
            });
        }
    }

    /// Picks the node with the largest deficit in the zone with the largest deficit, and decrements it. If a
    /// position is given, the node must fit there.
    fn take(&mut self, position: Option<usize>) -> Option<u32> {
        let mut tried = Vec::new();
        let mut passed = Vec::new();
        loop {
            let open = (0..self.deficits.len())
                .filter(|zone| self.deficits[*zone].missing > 0 && !tried.contains(zone));
            let zone = open.max_by_key(|zone| (self.deficits[*zone].full, self.deficits[*zone].missing))?;
            let mut found = self.deficits[zone].nodes.pop();
            while let (Some(candidate), Some(position)) = (found, position) {
                if self.fits(position, candidate.node) {
                    break;
                }
                passed.push(candidate);
                // If this node already holds the slot, another in its zone may fit. Otherwise the zone itself
                // is at its limit.
                let holds = self.other_holders(position).any(|holder| holder == candidate.node);
                found = if holds { self.deficits[zone].nodes.pop() } else { None };
            }
            self.deficits[zone].nodes.extend(passed.drain(..));
            if let Some(Deficit { missing, node, .. }) = found {
                self.deficits[zone].missing -= u64::from(missing);
                self.add_deficit(node, missing - 1);
                return Some(node);
            }
            tried.push(zone);
        }
    }

    /// Fills positions where no node with a deficit fits, by a swap: the node takes a position in another
    /// slot, whose holder moves here.
    fn exchange(&mut self, stuck: &[usize]) {
        let positions = self.others.len();
        // Each node's search cursor. It makes one pass, except for slots that the node had to leave.
        let mut searched = vec![0; self.surplus.len()];
        let rounds = if self.deficits.len() > 1 { ZONES_ROUNDS_MAX } else { ROUNDS_MAX };
        let mut steps_left = positions * rounds;
        for position in stuck {
            while self.is_open(*position) {
                let Some(node) = self.take(None) else { return };
                // An earlier swap may have made room in this slot.
                if self.fits(*position, node) {
                    self.give(*position, node);
                    continue;
                }
                let here = self.others[*position];
                let can_move_here =
                    |holder: u32| holder == VACANT || holder == here || self.fits(*position, holder);
                let from = searched[node as usize];
                let mut all = (from..positions).chain(0..from).take(steps_left);
                let there = all.find(|at| self.fits(*at, node) && can_move_here(self.others[*at]));
                let Some(there) = there else {
                    steps_left -= positions.min(steps_left);
                    break;
                };
                steps_left -= (there + positions - from) % positions;
                searched[node as usize] = there;
                let holder = self.others[there];
                if holder == VACANT || holder == here {
                    self.give(there, node);
                } else {
                    self.others[there] = node;
                    self.give(*position, holder);
                }
            }
        }
    }

    /// Fills the remaining vacant positions, because zone spread takes priority over balance.
    fn complete(&mut self, nodes: &[Node]) {
        let mut held = self.held();
        for position in 0..self.others.len() {
            if self.others[position] == VACANT {
                let live = (0u32..).zip(nodes).filter(|(_, node)| node.weight > 0);
                let fits = live.filter(|(at, _)| self.fits(position, *at));
                let least = fits
                    .min_by_key(|(at, node)| (u64::from(held[*at as usize]) << 32) / u64::from(node.weight));
                let (at, _) = least.expect("a slot has no more positions than nodes that fit");
                self.others[position] = at;
                held[at as usize] += 1;
            }
        }
    }
}

/// The limit on passes over the table for all swaps together. Only nodes that hold most slots search far, and
/// those are few.
const ROUNDS_MAX: usize = 64;

/// The same limit when zone constraints can make a search fail.
const ZONES_ROUNDS_MAX: usize = 4;

/// The maximum number of assignment passes. One is nearly always enough.
const PASSES_MAX: usize = 8;
