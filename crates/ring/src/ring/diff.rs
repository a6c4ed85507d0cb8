//! Finds the hash ranges whose owners differ between two rings.

use quorate_core::NodeId;

use super::{Ring, SLOT_MASK};
use crate::hash::KeyHash;

mod codec;

/// The hash ranges that change owner between two rings. See [`diff`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Diff {
    /// The old ring's epoch.
    pub from_epoch: u64,
    /// The new ring's epoch.
    pub to_epoch: u64,
    /// The moved ranges, sorted and disjoint. Adjacent ranges with the same source and destination are
    /// merged, except across the wrap-around.
    pub moves: Vec<Moved>,
}

/// A range of key hashes that changes owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moved {
    /// The first hash.
    pub start: KeyHash,
    /// The last hash, inclusive. It must not be below `start`.
    pub end: KeyHash,
    /// The old owner, or `None` if the old ring is empty.
    pub from: Option<NodeId>,
    /// The new owner, or `None` if the new ring is empty.
    pub to: Option<NodeId>,
}

/// A range of key hashes whose set of replicas changes: see [`diff_owners`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaMove {
    /// The first hash.
    pub start: KeyHash,
    /// The last hash, inclusive. It must not be below `start`.
    pub end: KeyHash,
    /// The old replicas, primary first.
    pub before: Vec<NodeId>,
    /// The new replicas, primary first.
    pub after: Vec<NodeId>,
}

impl Diff {
    /// The exact number of hashes that change owner, out of 2⁶⁴.
    pub fn width(&self) -> u128 {
        self.moves.iter().map(Moved::width).sum()
    }

    /// The fraction of the keyspace that changes owner, from 0 to 1.
    pub fn share(&self) -> f64 {
        share(self.width())
    }
}

impl Moved {
    /// The number of hashes in the range.
    pub fn width(&self) -> u128 {
        width(self.start, self.end)
    }

    /// The range's fraction of the keyspace, from 0 to 1.
    pub fn share(&self) -> f64 {
        share(self.width())
    }

    /// Whether a key with this hash is in the range.
    pub fn contains(&self, hash: KeyHash) -> bool {
        self.start <= hash && hash <= self.end
    }
}

impl ReplicaMove {
    /// The nodes that must receive the range's data.
    pub fn gained(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.after.iter().copied().filter(|node| !self.before.contains(node))
    }

    /// The nodes that may delete the range's data after the new replicas have it.
    pub fn lost(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.before.iter().copied().filter(|node| !self.after.contains(node))
    }

    /// The number of hashes in the range.
    pub fn width(&self) -> u128 {
        width(self.start, self.end)
    }

    /// The range's fraction of the keyspace, from 0 to 1.
    pub fn share(&self) -> f64 {
        share(self.width())
    }
}

/// Returns the exact hash ranges that change owner between two rings. Linear in their virtual nodes.
///
/// ```
/// use quorate_ring::movement::diff;
/// use quorate_ring::{NodeId, Ring};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let before = Ring::new([1, 2, 3])?;
/// let change = diff(&before, &before.with(4)?);
/// assert!(change.moves.iter().all(|moved| moved.to == Some(NodeId::new(4))));
/// assert!((change.share() - 0.25).abs() < 0.05);
/// # Ok(())
/// # }
/// ```
///
/// The picture, from the `ring_picture` example, shows a fifth node joining a ring with 12 virtual nodes per
/// node, compared with `hash % n`. Black marks the keys that move.
///
#[doc = include_str!("../../docs/ring_picture.svg")]
pub fn diff(before: &Ring, after: &Ring) -> Diff {
    let mut moves: Vec<Moved> = Vec::new();
    ranges(before, after, |start, end| {
        // Neither ring has a point in the range before its last hash.
        let from = before.owner_of(end);
        let to = after.owner_of(end);
        if from == to {
            return;
        }
        match moves.last_mut() {
            Some(last) if last.from == from && last.to == to && adjoin(last.end, start) => last.end = end,
            _ => moves.push(Moved { start, end, from, to }),
        }
    });
    Diff { from_epoch: before.epoch(), to_epoch: after.epoch(), moves }
}

/// Returns the exact hash ranges whose set of `count` replicas changes, ignoring order.
///
/// Use it to decide what a replicated store must copy and may delete. Costs two ring walks per virtual node
/// of either ring.
///
/// ```
/// use quorate_ring::movement::diff_owners;
/// use quorate_ring::{NodeId, Ring};
///
/// let before = Ring::new([1, 2, 3])?;
/// for range in diff_owners(&before, &before.with(4)?, 2) {
///     assert!(range.gained().eq([NodeId::new(4)]));
///     assert_eq!(range.lost().count(), 1);
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("rebalance"))]
pub fn diff_owners(before: &Ring, after: &Ring, count: usize) -> Vec<ReplicaMove> {
    let owners = |ring: &Ring, hash| ring.walk(hash).take(count).collect();
    replica_moves(before, after, |hash| owners(before, hash), |hash| owners(after, hash))
}

/// The ranges whose set of owners changes. The owners must depend only on the first point at or after a hash.
pub(crate) fn replica_moves(
    before: &Ring,
    after: &Ring,
    old_owners: impl Fn(KeyHash) -> Vec<NodeId>,
    new_owners: impl Fn(KeyHash) -> Vec<NodeId>,
) -> Vec<ReplicaMove> {
    let mut moves: Vec<ReplicaMove> = Vec::new();
    ranges(before, after, |start, end| {
        let old = old_owners(end);
        let new = new_owners(end);
        if old.len() == new.len() && old.iter().all(|node| new.contains(node)) {
            return;
        }
        match moves.last_mut() {
            Some(last) if last.before == old && last.after == new && adjoin(last.end, start) => {
                last.end = end;
            }
            _ => moves.push(ReplicaMove { start, end, before: old, after: new }),
        }
    });
    moves
}

/// Visits the ranges between the points of both rings, in order. They cover the whole hash space.
fn ranges(before: &Ring, after: &Ring, mut visit: impl FnMut(KeyHash, KeyHash)) {
    let mut old = before.snapshot.lines.iter().peekable();
    let mut new = after.snapshot.lines.iter().peekable();
    let mut start = 0;
    loop {
        let next = |point: Option<&u64>| point.map_or(u64::MAX, |point| point | SLOT_MASK);
        let end = next(old.peek()).min(next(new.peek()));
        visit(KeyHash::new(start), KeyHash::new(end));
        let Some(following) = end.checked_add(1) else { return };
        start = following;
        // Several points may lie at one position.
        while old.next_if(|point| point | SLOT_MASK == end).is_some() {}
        while new.next_if(|point| point | SLOT_MASK == end).is_some() {}
    }
}

fn adjoin(end: KeyHash, start: KeyHash) -> bool {
    end.get().checked_add(1) == Some(start.get())
}

fn width(start: KeyHash, end: KeyHash) -> u128 {
    u128::from(end.get()) - u128::from(start.get()) + 1
}

/// For display only: no placement depends on it.
fn share(width: u128) -> f64 {
    width as f64 / (1u128 << 64) as f64
}
