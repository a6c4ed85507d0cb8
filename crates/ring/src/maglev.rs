//! Maglev hashing.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use quorate_core::{InvalidConfig, NodeId};

use crate::encoding::{Kind, digest};
use crate::hash::{KeyHash, PlacementId, below, mix, node_seed};
use crate::node::sorted;
use crate::{Error, Node, Placement};

/// Maglev hashing: one table lookup and near-perfect balance, at the cost of extra key movement.
///
/// Implements section 3.4 of Eisenbud et al. 2016, "Maglev: a fast and reliable software network load
/// balancer". A change also moves some keys between unchanged nodes: adding one node to 100 moves 1.55 times
/// the minimum with the default table. Use it where a moved key costs only a cache miss.
///
/// The table size is independent of the node count, because resizing would remap almost all keys.
///
/// ```
/// use quorate_ring::Maglev;
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let maglev = Maglev::new([1, 2, 3])?;
/// assert!(maglev.owner(b"key").is_some());
/// # Ok(())
/// # }
/// ```
///
/// # Placement specification
///
/// [`PlacementId`] defines `below`, `mix` and a node's seed `s`. The table has `m` entries.
///
/// - A node probes from `below(s, m)` in steps of `below(mix(s), m - 1) + 1` and takes the first free entry
///   on each turn.
/// - Its turn `k`, counted from 1, is in round `ceil(k · heaviest / weight)`. Within a round, nodes go in ID
///   order.
/// - A key hash `h` maps to entry `below(h, m)`. Replicas come from the following entries, wrapping around.
#[derive(Clone, Debug)]
pub struct Maglev {
    table: Vec<u16>,
    /// The nodes with a non-zero weight, in ID order.
    live: Vec<Node>,
}

impl Maglev {
    /// Creates a table of [`TABLE_SIZE`](Self::TABLE_SIZE) entries. The order of `nodes` does not matter.
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateNode`], or [`Error::TooManyNodes`] above 65,535.
    pub fn new<N: Into<Node>>(nodes: impl IntoIterator<Item = N>) -> Result<Self, Error> {
        Self::with_table(Self::TABLE_SIZE, nodes)
    }

    /// Creates a table of `size` entries, a prime from 3 to 16,777,213. All processes must use the same size.
    /// With at least 100 entries per node, a change moves up to about twice the minimum.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for an invalid size, [`Error::TooManyNodes`] if nodes outnumber entries, or the
    /// errors of [`new`](Self::new).
    pub fn with_table<N: Into<Node>>(size: u32, nodes: impl IntoIterator<Item = N>) -> Result<Self, Error> {
        if !(3..=SIZE_MAX).contains(&size) || !is_prime(size) {
            return Err(InvalidConfig::new("size", size, "a prime of 3 to 16,777,213").into());
        }
        let live: Vec<Node> = sorted(nodes)?.into_iter().filter(|node| node.weight > 0).collect();
        let max = usize::from(u16::MAX).min(size as usize);
        if live.len() > max {
            return Err(Error::TooManyNodes { nodes: live.len(), max });
        }
        Ok(Self { table: fill(size, &live), live })
    }

    /// Returns the key's node, or `None` if no node has a positive weight.
    #[inline]
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.owner_of(KeyHash::of(key))
    }

    /// Like [`owner`](Self::owner), for a precomputed hash.
    #[inline]
    pub fn owner_of(&self, hash: KeyHash) -> Option<NodeId> {
        let entry = self.table.get(below(hash.get(), self.table.len() as u32) as usize)?;
        self.live.get(usize::from(*entry)).map(|node| node.id)
    }

    /// Returns up to `count` distinct nodes, starting at the key's table entry.
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        Placement::owners(self, key, count)
    }

    /// Like [`owners`](Self::owners), but takes a precomputed hash and appends to `owners`.
    pub fn owners_of_into(&self, hash: KeyHash, count: usize, owners: &mut Vec<NodeId>) {
        let start = below(hash.get(), self.table.len() as u32) as usize;
        let count = count.min(self.live.len());
        let mut seen = vec![false; self.live.len()];
        let (before, from) = self.table.split_at(start.min(self.table.len()));
        let entries = from.iter().chain(before).map(|entry| usize::from(*entry));
        // With very unequal weights a node may have no entry: it comes last.
        let nodes = entries.chain(0..self.live.len());
        let new = nodes.filter(|node| !std::mem::replace(&mut seen[*node], true));
        owners.extend(new.take(count).map(|node| self.live[node].id));
    }

    /// A fingerprint that processes can compare to check that they agree; see [`PlacementId`]. Ignores nodes
    /// of weight 0.
    pub fn digest(&self) -> u64 {
        digest(Kind::Maglev, PlacementId::V1, self.table.len() as u32, self.live.iter().copied())
    }

    /// The number of table entries of each node with a positive weight, in ID order.
    pub fn entries(&self) -> Vec<(NodeId, u32)> {
        let mut counts = vec![0; self.live.len()];
        for entry in &self.table {
            counts[usize::from(*entry)] += 1;
        }
        self.live.iter().map(|node| node.id).zip(counts).collect()
    }

    /// The default table size, from the paper.
    pub const TABLE_SIZE: u32 = 65_537;
}

impl Placement for Maglev {
    #[inline]
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        Maglev::owner(self, key)
    }

    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        self.owners_of_into(KeyHash::of(key), count, owners);
    }

    fn len(&self) -> usize {
        self.live.len()
    }
}

/// The nodes take turns, in ID order, to claim the next free entry of their own permutation of the table. A
/// node lighter than the heaviest skips turns in proportion: it takes its entry `k` in round
/// `ceil(k · heaviest / weight)`.
fn fill(size: u32, live: &[Node]) -> Vec<u16> {
    struct Turn {
        next: u32,
        skip: u32,
        taken: u64,
    }
    let Some(heaviest) = live.iter().map(|node| u64::from(node.weight)).max() else { return Vec::new() };
    let mut turns: Vec<Turn> = live
        .iter()
        .map(|node| {
            let seed = node_seed(node.id);
            Turn { next: below(seed, size), skip: below(mix(seed), size - 1) + 1, taken: 0 }
        })
        .collect();
    // At most 2²⁴ entries times 2³² of weight: no overflow.
    let due = |node: usize, taken: u64| ((taken + 1) * heaviest).div_ceil(u64::from(live[node].weight));
    // Ordered by round and then by node index, so skipped rounds cost nothing.
    let mut queue: BinaryHeap<Reverse<(u64, usize)>> =
        (0..live.len()).map(|node| Reverse((due(node, 0), node))).collect();
    let mut table = vec![FREE; size as usize];
    for _ in 0..size {
        let Some(mut first) = queue.peek_mut() else { break };
        let Reverse((_, node)) = *first;
        let turn = &mut turns[node];
        while table[turn.next as usize] != FREE {
            turn.next = step(turn.next, turn.skip, size);
        }
        table[turn.next as usize] = node as u16;
        turn.taken += 1;
        *first = Reverse((due(node, turn.taken), node));
    }
    table
}

fn step(next: u32, skip: u32, size: u32) -> u32 {
    let next = next + skip;
    if next >= size { next - size } else { next }
}

pub(crate) fn is_prime(number: u32) -> bool {
    number >= 2
        && (2..).take_while(|divisor| divisor * divisor <= number).all(|divisor| number % divisor != 0)
}

/// No node has this number: there are at most 65,535.
const FREE: u16 = u16::MAX;

const SIZE_MAX: u32 = 16_777_213;
