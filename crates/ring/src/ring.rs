//! The consistent hash ring.
//!
//! A virtual node, or *point*, is packed into a `u64`: 40 bits of position above the 24-bit *slot* of its
//! node. `lines` stores the points, `build` creates a ring, `merge` updates one, and `walk` and `diff` read
//! it in order.

use std::sync::Arc;

use quorate_core::NodeId;

use crate::encoding::{Kind, digest};
use crate::hash::{KeyHash, PlacementId};
use crate::node::{changed, sorted};
use crate::{Change, Error, Node, Placement};

mod build;
mod codec;
mod diff;
mod lines;
mod merge;
mod walk;

pub(crate) use diff::replica_moves;
pub use diff::{Diff, Moved, ReplicaMove, diff, diff_owners};
pub use walk::Walk;

use lines::Lines;

/// A consistent hash ring with weighted virtual nodes.
///
/// A node has [`RingConfig::points_per_weight`] virtual nodes (*points*) per unit of weight. A key belongs to
/// the first one at or after its hash, wrapping around. Their positions depend only on the node's ID, so
/// adding, removing or reweighting a node moves keys only to or from that node. See Karger et al. 1997,
/// "Consistent hashing and random trees", sections 3 and 4, and Chord (Stoica et al. 2001).
///
/// A ring is immutable. Updates return a new ring, and clones share one snapshot.
///
/// ```
/// use quorate_ring::{NodeId, Ring};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let ring = Ring::new([1, 2, 3])?;
/// let joined = ring.with(4)?;
/// let moved = |key: &[u8]| ring.owner(key) != joined.owner(key);
/// assert!((0..1000u32).all(|key| {
///     let key = key.to_be_bytes();
///     !moved(&key) || joined.owner(&key) == Some(NodeId::new(4))
/// }));
/// # Ok(())
/// # }
/// ```
///
/// # Costs
///
/// A lookup hashes the key and searches one cache line with SIMD, or two above 65,536 nodes. A virtual node
/// uses 15 to 16 bytes. An update copies the table and hashes only the changed virtual nodes. It rebuilds the
/// ring if more than half of them change, or to reclaim the entries of many removed nodes.
#[doc(alias("consistent hashing", "hash ring"))]
#[derive(Clone)]
pub struct Ring {
    snapshot: Arc<Snapshot>,
    epoch: u64,
}

/// The virtual node count and hash version of a [`Ring`]. All processes must use the same values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
pub struct RingConfig {
    /// Virtual nodes per unit of weight, from 1 to 65,536. Default: 160.
    ///
    /// More virtual nodes improve balance but cost memory and build time. With `n` of them, a node's share
    /// has a relative standard deviation of about `1 / √n`: 8% for 160, 3% for 1,024 and 1.25% for
    /// [`EVEN`](Self::EVEN). Use a small value with large weights, such as 87 and 100.
    #[doc(alias("virtual node", "virtual nodes", "vnode", "num_tokens"))]
    pub points_per_weight: u32,
    /// The version of the hash functions.
    pub placement: PlacementId,
}

impl RingConfig {
    /// 6,400 virtual nodes per unit of weight, for shares within 5% of the ideal. That is four standard
    /// deviations, which about one node in 15,000 exceeds.
    ///
    /// A unit of weight uses 100 kB, and the total weight is limited to 5,242. From a total of 656, use
    /// [`Ring::decode_within`] instead of [`Ring::decode`].
    ///
    /// ```
    /// use quorate_ring::movement::diff;
    /// use quorate_ring::{Ring, RingConfig};
    /// # fn main() -> Result<(), quorate_ring::Error> {
    /// let ring = Ring::with_config(RingConfig::EVEN, 1..=9)?;
    /// let moved = diff(&ring, &ring.with(10)?).share();
    /// assert!((0.095..0.105).contains(&moved));
    /// # Ok(())
    /// # }
    /// ```
    pub const EVEN: Self = Self { points_per_weight: 6_400, placement: PlacementId::V1 };
}

impl Default for RingConfig {
    fn default() -> Self {
        Self { points_per_weight: 160, placement: PlacementId::V1 }
    }
}

pub(crate) struct Snapshot {
    config: RingConfig,
    /// In ID order.
    members: Vec<Member>,
    /// The node ID in each slot. A node keeps its slot, so that an update need not touch other nodes' points.
    ids: Vec<NodeId>,
    /// The slots of removed nodes.
    free: Vec<u32>,
    /// Position and slot of each point, in order of (position, node id).
    lines: Lines,
    /// How many members have points.
    live: usize,
}

/// A node and its slot in `ids`.
#[derive(Clone, Copy)]
pub(crate) struct Member {
    pub(crate) node: Node,
    pub(crate) slot: u32,
}

impl Ring {
    /// Creates a ring at epoch 0 with the default configuration. The order of `nodes` does not matter.
    ///
    /// ```
    /// use quorate_ring::Ring;
    ///
    /// let ring = Ring::new([1, 2, 3])?;
    /// assert_eq!(ring, Ring::new([3, 1, 2])?);
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateNode`], [`Error::TooManyNodes`] above [`NODES_MAX`](crate::NODES_MAX), or
    /// [`Error::TooManyPoints`] above [`POINTS_MAX`](crate::POINTS_MAX).
    pub fn new<N: Into<Node>>(nodes: impl IntoIterator<Item = N>) -> Result<Self, Error> {
        Self::with_config(RingConfig::default(), nodes)
    }

    /// Returns the key's node, or `None` if no node has a positive weight.
    ///
    /// ```
    /// use quorate_ring::Ring;
    ///
    /// let ring = Ring::new([1, 2, 3])?;
    /// let node = ring.owner(b"user:42").expect("the ring has nodes");
    /// println!("user:42 is on node {node}");
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    #[inline]
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.owner_of(KeyHash::of(key))
    }

    /// Returns the key's preference list: up to `count` distinct nodes in ring order, primary first.
    ///
    /// ```
    /// use quorate_ring::Ring;
    ///
    /// let ring = Ring::new([1, 2, 3, 4, 5])?;
    /// let replicas = ring.owners(b"user:42", 3);
    /// assert_eq!(replicas.len(), 3);
    /// assert_eq!(ring.owner(b"user:42"), Some(replicas[0]));
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    #[doc(alias("preference list"))]
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        Placement::owners(self, key, count)
    }

    /// Returns a ring at the next epoch with `node` added or reweighted.
    ///
    /// # Errors
    ///
    /// The errors of [`update`](Self::update).
    #[doc(alias("add_node"))]
    pub fn with(&self, node: impl Into<Node>) -> Result<Self, Error> {
        self.update(&[Change::Set(node.into())])
    }

    /// Returns a ring at the next epoch without `node`.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`] if it is not a member.
    #[doc(alias("remove_node"))]
    pub fn without(&self, node: NodeId) -> Result<Self, Error> {
        self.update(&[Change::Remove(node)])
    }

    /// Returns a ring at the next epoch with `changes` applied in order. The table is [copied](Ring#costs)
    /// once, or shared if nothing changes.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`] if a change removes a non-member, or the errors of [`new`](Self::new).
    ///
    /// # Example
    ///
    /// ```
    /// use quorate_ring::{Change, Node, NodeId, Ring};
    ///
    /// let changes = [Change::Remove(NodeId::new(1)), Change::Set(Node::new(NodeId::new(3), 2))];
    /// let ring = Ring::new([1, 2])?.update(&changes)?;
    /// assert_eq!(ring, Ring::new([(2, 1), (3, 2)])?);
    /// assert_eq!(ring.epoch(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn update(&self, changes: &[Change]) -> Result<Self, Error> {
        let epoch = self.epoch.saturating_add(1);
        let before: Vec<Node> = self.nodes().collect();
        let after = changed(&before, changes)?;
        if after == before {
            return Ok(self.at_epoch(epoch));
        }
        Ok(Self::at(epoch, self.snapshot.update(&before, after)?))
    }

    /// Creates a ring at epoch 0 with `config`.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a field is out of range, or the errors of [`new`](Self::new).
    pub fn with_config<N: Into<Node>>(
        config: RingConfig,
        nodes: impl IntoIterator<Item = N>,
    ) -> Result<Self, Error> {
        Ok(Self::at(0, Snapshot::build(config, sorted(nodes)?)?))
    }

    /// Like [`owner`](Self::owner), for a precomputed hash.
    #[inline]
    pub fn owner_of(&self, hash: KeyHash) -> Option<NodeId> {
        self.snapshot.ids.get(self.slot_of(hash)?).copied()
    }

    /// The owner's slot: see [`Ring::live`].
    #[inline]
    pub(crate) fn slot_of(&self, hash: KeyHash) -> Option<usize> {
        self.snapshot.slot(hash.get())
    }

    /// Like [`owners`](Self::owners), but takes a precomputed hash and appends to `owners`.
    pub fn owners_of_into(&self, hash: KeyHash, count: usize, owners: &mut Vec<NodeId>) {
        owners.extend(self.walk(hash).take(count));
    }

    /// Iterates over the distinct nodes in ring order, starting at `hash`. Use it to fail over when the owner
    /// is down.
    ///
    /// Visiting all of `n` equally weighted nodes takes about `n ln n` steps, and at most one per virtual
    /// node.
    ///
    /// ```
    /// use quorate_ring::hashing::KeyHash;
    /// use quorate_ring::Ring;
    ///
    /// let ring = Ring::new([1, 2, 3])?;
    /// let owners = ring.owners(b"key", 2);
    /// let down = owners[0];
    /// assert_eq!(ring.walk(KeyHash::of(b"key")).find(|node| *node != down), Some(owners[1]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn walk(&self, hash: KeyHash) -> Walk<'_> {
        Walk::new(&self.snapshot, hash)
    }

    /// Returns a clone with the given epoch, for callers that version their configuration themselves.
    pub fn at_epoch(&self, epoch: u64) -> Self {
        Self { snapshot: Arc::clone(&self.snapshot), epoch }
    }

    /// The ring's version number. Each update increments it, and [`at_epoch`](Self::at_epoch) sets it.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The ring's configuration.
    pub fn config(&self) -> RingConfig {
        self.snapshot.config
    }

    /// A fingerprint that processes can compare to check that they agree; see [`PlacementId`]. Ignores the
    /// epoch and nodes of weight 0.
    pub fn digest(&self) -> u64 {
        digest(Kind::Ring, self.config().placement, self.config().points_per_weight, self.nodes())
    }

    /// The members in ID order, including those of weight 0.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = Node> + '_ {
        self.snapshot.members.iter().map(|member| member.node)
    }

    /// The number of members with a positive weight.
    pub fn len(&self) -> usize {
        self.snapshot.live
    }

    /// Whether no member has a positive weight.
    pub fn is_empty(&self) -> bool {
        self.snapshot.live == 0
    }

    /// Iterates over the virtual nodes in ring order, as the last hash of each range and its owner. Hashes
    /// after the last one belong to the first.
    pub fn points(&self) -> impl ExactSizeIterator<Item = (KeyHash, NodeId)> + '_ {
        self.snapshot.lines.iter().map(|point| (KeyHash::new(point | SLOT_MASK), self.snapshot.id(point)))
    }

    /// Each member's exact number of key hashes, in ID order. They sum to 2⁶⁴ unless the ring is empty.
    /// Linear in the virtual nodes.
    pub fn shares(&self) -> Vec<(NodeId, u128)> {
        self.snapshot.shares()
    }

    /// The ring's heap usage in bytes.
    pub fn memory(&self) -> usize {
        self.snapshot.memory()
    }

    /// Encodes the epoch, configuration and members, in about 20 bytes plus 2 to 4 per node with consecutive
    /// IDs.
    ///
    /// The format is stable:
    ///
    /// 1. A header: the magic `QR`, a version byte and the little-endian [`PlacementId::code`].
    /// 2. A body of LEB128 numbers: the epoch, `points_per_weight`, the node count, then each node's ID delta
    ///    and weight in ID order.
    /// 3. The little-endian xxh3-64 of the preceding bytes.
    ///
    /// ```
    /// use quorate_ring::Ring;
    ///
    /// let ring = Ring::new([1, 2, 3])?;
    /// assert_eq!(Ring::decode(&ring.encode())?, ring);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes the output of [`encode`](Self::encode), with at most
    /// [`DECODED_POINTS_MAX`](Self::DECODED_POINTS_MAX) virtual nodes.
    ///
    /// A short input can describe a large ring. The limit bounds the table at 64 MiB, and twice that while it
    /// is built.
    ///
    /// # Errors
    ///
    /// The errors of [`decode_within`](Self::decode_within).
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        Self::decode_within(bytes, Self::DECODED_POINTS_MAX)
    }

    /// Like [`decode`](Self::decode), with a limit of `points_max` virtual nodes, up to
    /// [`POINTS_MAX`](crate::POINTS_MAX). Each uses 16 bytes, and twice that while the ring is built.
    ///
    /// # Errors
    ///
    /// [`Error::Encoding`] for corrupt input or an unknown version, [`Error::TooManyPoints`] above
    /// `points_max` (checked before building), or the errors of [`with_config`](Self::with_config).
    pub fn decode_within(bytes: &[u8], points_max: u64) -> Result<Self, Error> {
        codec::decode_within(bytes, points_max)
    }

    /// The virtual node limit of [`decode`](Self::decode): 2²², or about 26,000 nodes with the default
    /// configuration.
    pub const DECODED_POINTS_MAX: u64 = 1 << 22;

    /// The nodes that own keys, in ID order, with the slots that [`Ring::slot_of`] and [`Walk::slots`]
    /// return.
    pub(crate) fn live(&self) -> impl Iterator<Item = (usize, NodeId)> + '_ {
        let live = self.snapshot.members.iter().filter(|member| member.node.weight > 0);
        live.map(|member| (member.slot as usize, member.node.id))
    }

    pub(crate) fn at(epoch: u64, snapshot: Snapshot) -> Self {
        Self { snapshot: Arc::new(snapshot), epoch }
    }
}

impl Placement for Ring {
    #[inline]
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        Ring::owner(self, key)
    }

    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        self.owners_of_into(KeyHash::of(key), count, owners);
    }

    fn len(&self) -> usize {
        Ring::len(self)
    }
}

/// Shows the epoch, configuration and members, but not the virtual nodes.
impl std::fmt::Debug for Ring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ring")
            .field("epoch", &self.epoch())
            .field("config", &self.config())
            .field("nodes", &self.nodes().map(|node| (node.id.get(), node.weight)).collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

/// Compares the configuration, members and weights, but not the epoch.
impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.snapshot, &other.snapshot)
            || (self.config() == other.config() && self.nodes().eq(other.nodes()))
    }
}

impl Eq for Ring {}

impl Snapshot {
    /// The slot of the first point at or after the hash.
    #[inline]
    fn slot(&self, hash: u64) -> Option<usize> {
        match self.lines.slot(hash) {
            Some(slot) => Some(usize::from(slot)),
            None => self.slot_after(hash),
        }
    }

    /// The slow path of `slot`, for when a line's first half does not decide. It is rare unless the ring has
    /// over 65,536 nodes. It is logarithmic, so IDs chosen to cluster their points cost little.
    #[cold]
    #[inline(never)]
    fn slot_after(&self, hash: u64) -> Option<usize> {
        (self.lines.len() > 0).then(|| self.lines.slot_at(self.lines.seek(hash)))
    }

    pub(crate) fn id(&self, point: u64) -> NodeId {
        self.ids.get((point & SLOT_MASK) as usize).copied().unwrap_or_default()
    }

    fn shares(&self) -> Vec<(NodeId, u128)> {
        let mut by_slot = vec![0u128; self.ids.len()];
        let mut before = 0u128;
        for point in self.lines.iter() {
            let end = u128::from(point | SLOT_MASK) + 1;
            by_slot[(point & SLOT_MASK) as usize] += end - before;
            before = end;
        }
        if let Some(first) = self.lines.iter().next() {
            by_slot[(first & SLOT_MASK) as usize] += (1 << 64) - before;
        }
        self.members.iter().map(|member| (member.node.id, by_slot[member.slot as usize])).collect()
    }

    fn memory(&self) -> usize {
        size_of::<Self>()
            + self.members.capacity() * size_of::<Member>()
            + self.ids.capacity() * size_of::<NodeId>()
            + self.free.capacity() * size_of::<u32>()
            + self.lines.memory()
    }
}

/// The bits of a packed point that name the slot; the 40 above them are the position.
pub(crate) const SLOT_MASK: u64 = (1 << 24) - 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_that_change_nothing_share_the_points() {
        let ring = Ring::new([1, 2, 3]).expect("three nodes");
        let same = ring.with(2).expect("a member");
        assert_eq!(same.epoch(), 1);
        assert!(Arc::ptr_eq(&ring.snapshot, &same.snapshot));
        assert!(!Arc::ptr_eq(&ring.snapshot, &ring.with((2, 2)).expect("a member").snapshot));
    }
}
