use std::sync::Arc;

use quorate_core::NodeId;

use crate::encoding::{Kind, digest};
use crate::node::{changed, sorted};
use crate::{Change, Error, KeyHash, Node, Placement, PlacementId};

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

/// A hash ring: each node owns the arcs before its points (Karger et al. 1997, "Consistent hashing and random
/// trees", sections 3 and 4; the virtual nodes of Stoica et al. 2001, Chord).
///
/// A node of weight `w` has `w` times [`RingConfig::points_per_weight`] points. A key belongs to the first
/// point at or after its hash, and after the last point to the first one. A joining node takes keys and gives
/// none, a leaving one gives and takes none, and a change of weight moves keys to or from that node only:
/// point `j` of a node lies at the same place whatever the other nodes and the weights.
///
/// The ring is a value that never changes: an update gives another and leaves this one as it is. A clone is one more owner
/// of the same snapshot, so readers keep theirs for as long as they like.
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
/// A lookup is the key's hash and one cache line, in which a vector comparison finds the point: it neither searches nor,
/// nearly always, branches on the data. Memory is 15 to 16 bytes a point. Building hashes each point once, deals them into
/// lines of nine on average, and orders each line by itself. An update hashes the points that come and go, copies the lines, and
/// changes those of these points. Where that would leave too many or too few lines, as mostly with fewer than some 30 nodes, it merges
/// the points into other lines, in order. It builds anew only when more than half of the points change, or when
/// it would keep more places of nodes that left than of members. With more than 65,536 nodes, a lookup needs a second cache line.
#[derive(Clone)]
pub struct Ring {
    snapshot: Arc<Snapshot>,
    epoch: u64,
}

/// How a ring is built. All rings that are to agree need the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RingConfig {
    /// Points for each unit of weight, 1 to 65,536; 160 by default. More points level the nodes' shares
    /// (their deviation is about one over the root of a node's points: 8 % with 160, 3 % with 1,024, 1.25 % with
    /// [`EVEN`](Self::EVEN)) for more memory and a slower build. With finely graded weights, such as 87 and 100,
    /// take few.
    pub points_per_weight: u32,
    /// How keys and points are hashed.
    pub placement: PlacementId,
}

impl RingConfig {
    /// 6,400 points for each unit of weight, with which a node's share, and so what moves when it joins or leaves, is within 5 % of
    /// the ideal. That is four deviations: one node in 15,000 lies beyond.
    ///
    /// A unit of weight takes 100 kB, and the weights may sum to 5,242. From a sum of 656 on, the ring has more points than
    /// [`Ring::decode`] accepts: take [`Ring::decode_within`].
    ///
    /// ```
    /// use quorate_ring::{Ring, RingConfig, diff};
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
    /// In the order of ids.
    members: Vec<Member>,
    /// The ids by slot. A slot stays with its node, so that an update need not touch the points of others.
    ids: Vec<NodeId>,
    /// Slots of nodes that left.
    free: Vec<u32>,
    /// Position and slot of each point, in order of (position, node id).
    lines: Lines,
    /// How many members have points.
    live: usize,
}

/// A node, and where its id lies.
#[derive(Clone, Copy)]
pub(crate) struct Member {
    pub(crate) node: Node,
    pub(crate) slot: u32,
}

impl Ring {
    /// A ring of these nodes, at epoch 0, with the default configuration. The order of the nodes makes no
    /// difference.
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateNode`], [`Error::TooManyNodes`] above [`NODES_MAX`](crate::NODES_MAX), and
    /// [`Error::TooManyPoints`] above [`POINTS_MAX`](crate::POINTS_MAX).
    pub fn new<N: Into<Node>>(nodes: impl IntoIterator<Item = N>) -> Result<Self, Error> {
        Self::with_config(RingConfig::default(), nodes)
    }

    /// A ring of these nodes, at epoch 0.
    ///
    /// # Errors
    ///
    /// As [`Ring::new`], and [`Error::Config`] for a field outside its range.
    pub fn with_config<N: Into<Node>>(
        config: RingConfig,
        nodes: impl IntoIterator<Item = N>,
    ) -> Result<Self, Error> {
        Ok(Self::at(0, Snapshot::build(config, sorted(nodes)?)?))
    }

    /// The node that owns the key; `None` if no node has a weight above 0.
    #[inline]
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.owner_of(KeyHash::of(key))
    }

    /// The node that owns the key with this hash.
    #[inline]
    pub fn owner_of(&self, hash: KeyHash) -> Option<NodeId> {
        self.snapshot.ids.get(self.slot_of(hash)?).copied()
    }

    /// The owner's slot: see [`Ring::live`].
    #[inline]
    pub(crate) fn slot_of(&self, hash: KeyHash) -> Option<usize> {
        self.snapshot.slot(hash.get())
    }

    /// The first `count` distinct nodes from the key's place on, the owner first. Fewer if there are fewer.
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        Placement::owners(self, key, count)
    }

    /// Appends to `owners` the first `count` nodes for the key with this hash, the owner first.
    pub fn owners_of_into(&self, hash: KeyHash, count: usize, owners: &mut Vec<NodeId>) {
        owners.extend(self.walk(hash).take(count));
    }

    /// The distinct nodes from the hash's place on, in the order of their first points: where to go next if the
    /// owner can't be reached. The whole list costs about `n ln n` steps for `n` nodes of one weight, and never
    /// more than there are points.
    pub fn walk(&self, hash: KeyHash) -> Walk<'_> {
        Walk::new(&self.snapshot, hash)
    }

    /// This ring after `changes`, one epoch later. Only the points of changed nodes are hashed and sorted, and the others are
    /// copied, unless [so much changes](Ring#costs) that it is built anew. An update that changes nothing shares the points.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`] for a removal of a node that isn't there at that step; otherwise as
    /// [`Ring::new`].
    pub fn update(&self, changes: &[Change]) -> Result<Self, Error> {
        let epoch = self.epoch.saturating_add(1);
        let before: Vec<Node> = self.nodes().collect();
        let after = changed(&before, changes)?;
        if after == before {
            return Ok(self.at_epoch(epoch));
        }
        Ok(Self::at(epoch, self.snapshot.update(&before, after)?))
    }

    /// This ring with one more node, or with the node's weight changed, one epoch later.
    ///
    /// # Errors
    ///
    /// As [`Ring::update`].
    pub fn with(&self, node: impl Into<Node>) -> Result<Self, Error> {
        self.update(&[Change::Set(node.into())])
    }

    /// This ring without one of its nodes, one epoch later.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`].
    pub fn without(&self, node: NodeId) -> Result<Self, Error> {
        self.update(&[Change::Remove(node)])
    }

    /// The same ring under another epoch, for those who number their configurations elsewhere. Both share the points.
    pub fn at_epoch(&self, epoch: u64) -> Self {
        Self { snapshot: Arc::clone(&self.snapshot), epoch }
    }

    /// How many updates led here, unless the epoch was set. Of two rings of one cluster the later epoch is valid.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// How it was built.
    pub fn config(&self) -> RingConfig {
        self.snapshot.config
    }

    /// What processes compare to know that they agree: see [`PlacementId`]. The epoch and nodes of weight 0 do not count.
    pub fn digest(&self) -> u64 {
        digest(Kind::Ring, self.config().placement, self.config().points_per_weight, self.nodes())
    }

    /// All members in the order of their ids, those of weight 0 too.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = Node> + '_ {
        self.snapshot.members.iter().map(|member| member.node)
    }

    /// How many nodes own something: members with a weight above 0.
    pub fn len(&self) -> usize {
        self.snapshot.live
    }

    /// Whether nobody owns anything.
    pub fn is_empty(&self) -> bool {
        self.snapshot.live == 0
    }

    /// The points in order: the last key hash of each arc, and whose arc it is. After the last point the first
    /// one's arc begins again.
    pub fn points(&self) -> impl ExactSizeIterator<Item = (KeyHash, NodeId)> + '_ {
        self.snapshot.lines.iter().map(|point| (KeyHash::new(point | SLOT), self.snapshot.id(point)))
    }

    /// Each member's share of the keyspace, in 2⁻⁶⁴, in the order of ids. Exact: the shares of a ring that
    /// isn't empty sum to 2⁶⁴. Costs one pass over the points.
    pub fn shares(&self) -> Vec<(NodeId, u128)> {
        self.snapshot.shares()
    }

    /// The bytes that the ring takes on the heap.
    pub fn memory(&self) -> usize {
        self.snapshot.memory()
    }

    /// The nodes that own something, in the order of ids, with the slots that [`Ring::slot_of`] and [`Walk::slots`] tell.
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

/// Tells the members, not the points.
impl std::fmt::Debug for Ring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ring")
            .field("epoch", &self.epoch())
            .field("config", &self.config())
            .field("nodes", &self.nodes().map(|node| (node.id.get(), node.weight)).collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

/// Rings are equal if every key has the same owner in both by the same rule: the same members with the same
/// weights under the same configuration. The epoch does not count.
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

    /// The slot of the first point at or after the hash, where a look at half a line was not enough: rare but in rings of more
    /// than 65,536 nodes, and logarithmic, so that ids chosen to crowd one place cost little.
    #[cold]
    #[inline(never)]
    fn slot_after(&self, hash: u64) -> Option<usize> {
        (self.lines.len() > 0).then(|| self.lines.slot_at(self.lines.seek(hash)))
    }

    pub(crate) fn id(&self, point: u64) -> NodeId {
        self.ids.get((point & SLOT) as usize).copied().unwrap_or_default()
    }

    fn shares(&self) -> Vec<(NodeId, u128)> {
        let mut by_slot = vec![0u128; self.ids.len()];
        let mut before = 0u128;
        for point in self.lines.iter() {
            let end = u128::from(point | SLOT) + 1;
            by_slot[(point & SLOT) as usize] += end - before;
            before = end;
        }
        if let Some(first) = self.lines.iter().next() {
            by_slot[(first & SLOT) as usize] += (1 << 64) - before;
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
pub(crate) const SLOT: u64 = (1 << 24) - 1;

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
