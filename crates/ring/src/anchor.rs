//! AnchorHash. The fields' docs give their letters in the paper.

use std::collections::BTreeMap;

use quorate_core::{InvalidConfig, NodeId};

use crate::encoding::{Kind, Reader, Writer};
use crate::hash::{KeyHash, PlacementId, below};
use crate::node::sorted;
use crate::{Error, Node, Placement, distinct};

/// AnchorHash: consistent hashing with minimal movement, arbitrary removal and near-constant lookup time.
///
/// Implements algorithm 3 of Mendelson, Vargaftik, Barabash, Lorenz, Keslassy and Orda 2020, "AnchorHash: a
/// scalable consistent hash". The capacity is fixed and nodes have no weights. A lookup takes
/// `1 + ln(capacity / nodes)` expected steps, so a capacity of twice the node count is cheap.
///
/// Placement depends on history. Processes agree only if they apply the same changes in the same order, or
/// share the state through [`encode`](Self::encode).
///
/// ```
/// use quorate_ring::{Anchor, NodeId};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let mut anchor = Anchor::new(8, [1, 2, 3])?;
/// let owner = anchor.owner(b"key").expect("three nodes");
/// anchor.remove(owner)?;
/// assert_ne!(anchor.owner(b"key"), Some(owner));
/// anchor.add(owner)?;
/// assert_eq!(anchor.owner(b"key"), Some(owner));
/// # Ok(())
/// # }
/// ```
///
/// # Placement specification
///
/// These rules are part of [`PlacementId::V1`]; [`PlacementId`] defines `below` and `mix`.
///
/// - A key hash `h` starts at bucket `below(h, capacity)`.
/// - A removed bucket `b` replaces `h` with the XOR of the two halves of the 128-bit product
///   `(h ^ (b + 1) · 0x9e3779b97f4a7c15) · 0xd6e8feb86659fd93`, and the lookup continues as in the paper.
/// - The initial nodes take the buckets from 0 in ID order. The rest count as removed, highest first. A
///   joining node takes the most recently removed bucket.
/// - Replicas are the owners of successive hashes `mix(h + 0x9e3779b97f4a7c15)`. After 32 consecutive
///   repeats, the remaining nodes follow in ID order.
#[doc(alias("AnchorHash"))]
#[derive(Clone, Debug)]
pub struct Anchor {
    buckets: Vec<Bucket>,
    /// The paper's `W`, which starts with the working buckets.
    working: Vec<u32>,
    /// `L`: each bucket's index in `working`.
    position: Vec<u32>,
    /// `R`: the stack of removed buckets.
    removed: Vec<u32>,
    /// The node of each working bucket.
    ids: Vec<NodeId>,
    members: BTreeMap<NodeId, u32>,
    epoch: u64,
}

#[derive(Clone, Copy, Debug)]
struct Bucket {
    /// `A`: 0 for a working bucket, or else the number of working buckets just after its removal.
    after: u32,
    /// `K`: the bucket that replaced it.
    successor: u32,
}

impl Anchor {
    /// Creates a placement with room for `capacity` nodes. The order of `nodes` does not matter.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if `capacity` is outside 1 to 2²⁴, [`Error::TooManyNodes`] if the nodes exceed it,
    /// or [`Error::DuplicateNode`].
    pub fn new<N: Into<NodeId>>(capacity: u32, nodes: impl IntoIterator<Item = N>) -> Result<Self, Error> {
        let nodes = sorted(nodes.into_iter().map(|id| Node::from(id.into())))?;
        let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
        let mut anchor = Self::blank(capacity, ids.len())?;
        anchor.ids[..ids.len()].copy_from_slice(&ids);
        anchor.members = ids.into_iter().zip(0..).collect();
        Ok(anchor)
    }

    /// Creates an anchor whose first `nodes` buckets work. The others count as removed, from the last one
    /// down.
    fn blank(capacity: u32, nodes: usize) -> Result<Self, Error> {
        if !(1..=CAPACITY_MAX).contains(&capacity) {
            return Err(InvalidConfig::new("capacity", capacity, "1 to 2^24").into());
        }
        if nodes > capacity as usize {
            return Err(Error::TooManyNodes { nodes, max: capacity as usize });
        }
        let all: Vec<u32> = (0..capacity).collect();
        Ok(Self {
            buckets: all
                .iter()
                .map(|bucket| Bucket {
                    after: if (*bucket as usize) < nodes { 0 } else { *bucket },
                    successor: *bucket,
                })
                .collect(),
            position: all.clone(),
            removed: all[nodes..].iter().rev().copied().collect(),
            working: all,
            ids: vec![NodeId::default(); capacity as usize],
            members: BTreeMap::new(),
            epoch: 0,
        })
    }

    /// Returns the key's node, or `None` if there are no nodes.
    #[inline]
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.owner_of(KeyHash::of(key))
    }

    /// Like [`owner`](Self::owner), for a precomputed hash.
    #[inline]
    pub fn owner_of(&self, hash: KeyHash) -> Option<NodeId> {
        // With no nodes, the last removed bucket has `after == 0` and would look like a working one.
        if self.members.is_empty() {
            return None;
        }
        let mut hash = hash.get();
        let mut at = below(hash, self.buckets.len() as u32);
        let mut after = self.buckets[at as usize].after;
        // Whether a bucket works is unpredictable, so the first hops are computed without branches. They
        // apply only if the bucket is removed and its target outlived it.
        for _ in 0..HOPS {
            let rehashed = rehash(hash, at);
            let next = below(rehashed, after);
            let bucket = self.buckets[next as usize];
            let takes_hop = bucket.after < after;
            hash = choose(takes_hop, rehashed, hash);
            at = choose(takes_hop, u64::from(next), u64::from(at)) as u32;
            after = choose(takes_hop, u64::from(bucket.after), u64::from(after)) as u32;
        }
        if after != 0 {
            at = self.follow(hash, at);
        }
        Some(self.ids[at as usize])
    }

    /// Finishes a lookup after the branchless hops, by following the hash to a working bucket.
    #[cold]
    #[inline(never)]
    fn follow(&self, mut hash: u64, mut at: u32) -> u32 {
        loop {
            let after = self.buckets[at as usize].after;
            if after == 0 {
                return at;
            }
            hash = rehash(hash, at);
            at = below(hash, after);
            while self.buckets[at as usize].after >= after {
                at = self.buckets[at as usize].successor;
            }
        }
    }

    /// Returns up to `count` distinct nodes for the key, primary first.
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        Placement::owners(self, key, count)
    }

    /// Like [`owners`](Self::owners), but takes a precomputed hash and appends to `owners`.
    pub fn owners_of_into(&self, hash: KeyHash, count: usize, owners: &mut Vec<NodeId>) {
        let count = count.min(self.members.len());
        distinct::draw(hash, count, owners, |hash| self.owner_of(hash), self.nodes());
    }

    /// Adds a node. Keys move only to that node.
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateNode`] if it is a member, or [`Error::TooManyNodes`] at capacity.
    pub fn add(&mut self, node: impl Into<NodeId>) -> Result<(), Error> {
        let node = node.into();
        if self.members.contains_key(&node) {
            return Err(Error::DuplicateNode(node));
        }
        let count = self.members.len();
        let Some(bucket) = self.removed.pop() else {
            return Err(Error::TooManyNodes { nodes: count + 1, max: count });
        };
        let position = self.position[bucket as usize];
        self.buckets[bucket as usize] = Bucket { after: 0, successor: bucket };
        self.position[self.working[count] as usize] = count as u32;
        self.working[position as usize] = bucket;
        self.ids[bucket as usize] = node;
        self.members.insert(node, bucket);
        self.epoch = self.epoch.saturating_add(1);
        Ok(())
    }

    /// Removes a node. Only its keys move, spreading over the remaining nodes.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`] if it is not a member.
    pub fn remove(&mut self, node: NodeId) -> Result<(), Error> {
        let bucket = self.members.remove(&node).ok_or(Error::UnknownNode(node))?;
        self.vacate(bucket, self.members.len());
        self.epoch = self.epoch.saturating_add(1);
        Ok(())
    }

    /// Removes a working bucket, which leaves `left` working.
    fn vacate(&mut self, bucket: u32, left: usize) {
        let position = self.position[bucket as usize];
        let last = self.working[left];
        self.removed.push(bucket);
        self.buckets[bucket as usize] = Bucket { after: left as u32, successor: last };
        self.working[position as usize] = last;
        self.position[last as usize] = position;
    }

    /// The number of changes applied.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The maximum number of nodes.
    pub fn capacity(&self) -> u32 {
        self.buckets.len() as u32
    }

    /// The nodes in the order of their ids.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = NodeId> + '_ {
        self.members.keys().copied()
    }

    /// Encodes the nodes and the removal history.
    ///
    /// Uses the framing of [`Ring::encode`](crate::Ring::encode) with the magic `QA`. The body holds the
    /// epoch, the capacity, the counted list of removed buckets in removal order, and the node IDs in bucket
    /// order.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(Kind::Anchor, PlacementId::V1);
        writer.number(self.epoch);
        writer.number(self.buckets.len() as u64);
        writer.number(self.removed.len() as u64);
        for bucket in &self.removed {
            writer.number(u64::from(*bucket));
        }
        let by_bucket: BTreeMap<u32, NodeId> =
            self.members.iter().map(|(id, bucket)| (*bucket, *id)).collect();
        for id in by_bucket.values() {
            writer.number(id.get());
        }
        writer.finish()
    }

    /// Decodes the output of [`encode`](Self::encode). Memory is bounded for untrusted input: a bucket takes
    /// at least one input byte and at most 60 bytes of memory.
    ///
    /// # Errors
    ///
    /// [`Error::Encoding`] for corrupt input, an unknown version or an impossible history,
    /// [`Error::DuplicateNode`], or [`Error::Config`] for a capacity of 0.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let (mut reader, _) = Reader::open(bytes, Kind::Anchor)?;
        let epoch = reader.number()?;
        // Each bucket takes at least a byte, so the input's length bounds the allocation.
        let capacity = reader.count(1, CAPACITY_MAX as usize)?;
        let removed = reader.count(1, CAPACITY_MAX as usize)?;
        if removed > capacity {
            return Err(reader.error("more removed buckets than buckets"));
        }
        let mut anchor = Self::blank(capacity as u32, capacity)?;
        let mut gone = vec![false; capacity];
        for left in (capacity - removed..capacity).rev() {
            let bucket = reader.number_u32()?;
            match gone.get_mut(bucket as usize) {
                Some(gone) if !*gone => *gone = true,
                _ => return Err(reader.error("a removed bucket is out of range or listed twice")),
            }
            anchor.vacate(bucket, left);
        }
        for bucket in (0..capacity).filter(|bucket| !gone[*bucket]) {
            let id = NodeId::new(reader.number()?);
            anchor.ids[bucket] = id;
            if anchor.members.insert(id, bucket as u32).is_some() {
                return Err(Error::DuplicateNode(id));
            }
        }
        reader.finish()?;
        anchor.epoch = epoch;
        Ok(anchor)
    }
}

impl Placement for Anchor {
    #[inline]
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        Anchor::owner(self, key)
    }

    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        self.owners_of_into(KeyHash::of(key), count, owners);
    }

    fn len(&self) -> usize {
        self.members.len()
    }
}

/// The hash that redirects a key from a removed bucket. It is one folded multiplication, because it is on a
/// chain of dependent loads. Frozen as part of [`PlacementId::V1`].
#[inline]
fn rehash(hash: u64, bucket: u32) -> u64 {
    let salted = hash ^ (u64::from(bucket) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let product = u128::from(salted) * u128::from(0xd6e8_feb8_6659_fd93u64);
    product as u64 ^ (product >> 64) as u64
}

/// Returns `one` if `first` is true, and `other` otherwise, without a branch.
#[inline]
fn choose(first: bool, one: u64, other: u64) -> u64 {
    other ^ ((one ^ other) & 0u64.wrapping_sub(u64::from(first)))
}

/// The number of branchless hops. At a capacity of twice the nodes, five lookups in six end within two.
const HOPS: usize = 2;

const CAPACITY_MAX: u32 = 1 << 24;
