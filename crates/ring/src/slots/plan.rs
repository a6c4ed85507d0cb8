//! Plans the moves between two memberships, and balances the primaries.

use std::cmp::Reverse;

use quorate_core::NodeId;

use super::{Slots, VACANT, copies};
use crate::{Error, Node};

/// A change to one slot's replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotMove {
    /// The slot number.
    pub slot: u32,
    /// The current replicas, primary first. Empty if the slot is unassigned.
    pub before: Vec<NodeId>,
    /// The new replicas, primary first. Empty if no node has a positive weight.
    pub after: Vec<NodeId>,
}

impl SlotMove {
    /// The nodes that must receive the slot's data before the move. Empty if existing replicas only change
    /// roles.
    pub fn gained(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.after.iter().copied().filter(|node| !self.before.contains(node))
    }

    /// The nodes that may delete the slot's data after the move.
    pub fn lost(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.before.iter().copied().filter(|node| !self.after.contains(node))
    }
}

/// A rebalancing plan for [`Slots`], with the fewest changes of primary and close to the least data copied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotPlan {
    nodes: Vec<Node>,
    moves: Vec<SlotMove>,
    epoch: u64,
    /// The digest of the table that it was made for: two tables may have one epoch.
    pub(super) table: u64,
}

impl SlotPlan {
    /// The moves, in slot order.
    pub fn moves(&self) -> &[SlotMove] {
        &self.moves
    }

    /// The target membership, in ID order.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The epoch of the table that it was made for.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Plans the change from a table to these nodes, which are in ID order.
    pub(super) fn new(table: &Slots, nodes: Vec<Node>) -> Result<Self, Error> {
        let zones = nodes.iter().map(|node| table.zone(node.id)).collect::<Result<Vec<_>, _>>()?;
        let current = Holders::of(table, &nodes);
        let owners = balance_primaries(&nodes, &current);
        let (per_slot, others) = copies::balance(&nodes, zones, &current, &owners, table.copies as usize);
        let mut moves = Vec::new();
        let mut after = Vec::with_capacity(per_slot + 1);
        for (at, owner) in owners.iter().enumerate() {
            let holders = std::iter::once(owner).chain(&others[at * per_slot..(at + 1) * per_slot]);
            after.clear();
            after.extend(holders.filter_map(|holder| nodes.get(*holder as usize)).map(|node| node.id));
            let slot = at as u32;
            if !table.holders(slot).eq(after.iter().copied()) {
                moves.push(SlotMove { slot, before: table.holders(slot).collect(), after: after.clone() });
            }
        }
        Ok(Self { nodes, moves, epoch: table.epoch, table: table.digest() })
    }
}

/// Each slot's current holders, as indices into a plan's nodes. Nodes outside the plan are [`VACANT`].
pub(super) struct Holders {
    pub(super) owners: Vec<u32>,
    /// The non-primary replicas, with a fixed number of positions per slot.
    pub(super) others: Vec<u32>,
    pub(super) per_slot: usize,
}

impl Holders {
    fn of(table: &Slots, nodes: &[Node]) -> Self {
        let number =
            |id: &NodeId| nodes.binary_search_by_key(id, |node| node.id).map_or(VACANT, |at| at as u32);
        let numbers: Vec<u32> = table.ids.iter().map(number).collect();
        let numbered = |old: &Vec<u32>| {
            old.iter().map(|old| numbers.get(*old as usize).copied().unwrap_or(VACANT)).collect()
        };
        Self {
            owners: numbered(&table.owners),
            others: numbered(&table.replicas),
            per_slot: table.copies as usize - 1,
        }
    }

    /// The slot's non-primary replicas.
    pub(super) fn others(&self, slot: usize) -> impl Iterator<Item = u32> + '_ {
        let others = &self.others[slot * self.per_slot..(slot + 1) * self.per_slot];
        others.iter().copied().filter(|holder| *holder != VACANT)
    }
}

/// Balances the primaries with the fewest changes. Promotes an existing replica that is below its target
/// where possible. Other slots move lowest first, to nodes in ID order.
fn balance_primaries(nodes: &[Node], current: &Holders) -> Vec<u32> {
    let mut owners = current.owners.clone();
    let mut held = vec![0u32; nodes.len()];
    for owner in owners.iter().filter(|owner| **owner != VACANT) {
        held[*owner as usize] += 1;
    }
    let weights: Vec<u64> = nodes.iter().map(|node| u64::from(node.weight)).collect();
    let targets = targets(&weights, &held, owners.len() as u64, &vec![owners.len() as u32; nodes.len()]);
    let mut surplus = difference(&held, &targets);
    let mut deficit = difference(&targets, &held);
    // Whether a slot may leave its owner: it has none, or the owner has a surplus, which this then reduces.
    let mut try_release = |owner: u32| match surplus.get_mut(owner as usize) {
        None => true,
        Some(0) => false,
        Some(surplus) => {
            *surplus -= 1;
            true
        }
    };
    for (slot, owner) in owners.iter_mut().enumerate() {
        let Some(successor) = current.others(slot).find(|holder| deficit[*holder as usize] > 0) else {
            continue;
        };
        if try_release(*owner) {
            deficit[successor as usize] -= 1;
            *owner = successor;
        }
    }
    let mut successors =
        (0u32..).zip(&deficit).flat_map(|(node, deficit)| std::iter::repeat_n(node, *deficit as usize));
    for owner in &mut owners {
        if try_release(*owner) {
            *owner = successors.next().unwrap_or(VACANT);
        }
    }
    owners
}

/// The element-wise saturating difference.
pub(super) fn difference(from: &[u32], take: &[u32]) -> Vec<u32> {
    from.iter().zip(take).map(|(from, take)| from.saturating_sub(*take)).collect()
}

/// Apportions `total` by weight, capped by `room`. Shares round down. The remainder goes first to those that
/// already hold more (which saves a move), then by largest fraction, then by lowest index.
pub(super) fn targets(weights: &[u64], held: &[u32], mut total: u64, room: &[u32]) -> Vec<u32> {
    let mut targets = vec![0u32; weights.len()];
    let mut open: Vec<usize> = (0..weights.len()).filter(|at| weights[*at] > 0).collect();
    let share = |at: usize, total: u64| u128::from(weights[at]) * u128::from(total);
    // Cap each share that exceeds its room. That raises the other shares, so repeat until all fit.
    let sum = loop {
        let sum: u128 = open.iter().map(|at| u128::from(weights[*at])).sum();
        let all = total;
        let count = open.len();
        open.retain(|at| {
            let fits = share(*at, all) <= u128::from(room[*at]) * sum;
            if !fits {
                targets[*at] = room[*at];
                total -= u64::from(room[*at]);
            }
            fits
        });
        if open.len() == count {
            break sum;
        }
    };
    for at in &open {
        targets[*at] = (share(*at, total) / sum) as u32;
    }
    let left = total - open.iter().map(|at| u64::from(targets[*at])).sum::<u64>();
    open.retain(|at| share(*at, total) % sum > 0);
    open.sort_by_key(|at| (held[*at] <= targets[*at], Reverse(share(*at, total) % sum), *at));
    for at in open.into_iter().take(left as usize) {
        targets[at] += 1;
    }
    targets
}
