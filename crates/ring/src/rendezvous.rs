//! Rendezvous hashing, with a SIMD path for equal weights.

use std::cmp::{Ordering, Reverse};

use quorate_core::NodeId;
use wide::{CmpEq, i8x16, i16x16};

use crate::encoding::{Kind, digest};
use crate::fixed::negative_log2;
use crate::hash::{KeyHash, PlacementId, mix, node_seed};
use crate::node::{changed, sorted};
use crate::{Change, Error, Node, Placement};

/// Rendezvous (highest random weight) hashing: each node scores the key, and the best score wins.
///
/// It needs no tuning, honours weights and moves the fewest keys for any replica count. A lookup scores all
/// nodes, so use it for up to about 200. See Thaler and Ravishankar 1998, "Using name-based mappings to
/// increase hit rates". Weights use the logarithmic method of Schindelhauer and Schomaker 2005, "Weighted
/// distributed hash tables".
///
/// ```
/// use quorate_ring::{NodeId, Rendezvous};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let nodes = Rendezvous::new([(1, 100), (2, 100), (3, 50)])?;
/// let owners = nodes.owners(b"key", 3);
/// assert_eq!(nodes.owner(b"key"), Some(owners[0]));
/// // Without the owner, the next one takes over.
/// assert_eq!(nodes.without(owners[0])?.owner(b"key"), Some(owners[1]));
/// # Ok(())
/// # }
/// ```
///
/// # Placement specification
///
/// Let `h` be the key hash, `s` the node's seed (see [`PlacementId`]), and `h0`, `h1`, … their 16-bit parts,
/// lowest first.
///
/// - The top 16 bits of the 64-bit score `u` are `(s0 ^ h0) · (h1 | 1) + s1 · (h2 | 1)` in 16-bit arithmetic,
///   with the top bit flipped. The low 48 are the top 48 of `mix(h ^ s)`.
/// - The lowest `-log2(u / 2⁶⁴) / weight` wins, using a fixed-point logarithm. Ties go to the highest `u`,
///   then the lowest ID.
///
/// # Costs
///
/// With equal weights the top 16 bits almost always decide, and [`owner`](Self::owner) computes them for
/// eight or more nodes at once with SIMD. Unequal weights cost at least ten times as much.
/// [`owners`](Self::owners) scores nodes one at a time. Building and updating sort the nodes.
#[doc(alias("HRW", "highest random weight"))]
#[derive(Clone, Debug)]
pub struct Rendezvous {
    /// All members, in ID order.
    nodes: Vec<Node>,
    /// The members with a non-zero weight, in ID order.
    live: Vec<Live>,
    chunks: Vec<Chunk>,
    has_equal_weights: bool,
}

#[derive(Clone, Copy, Debug)]
struct Live {
    id: NodeId,
    seed: u64,
    weight: u32,
}

/// The seeds of up to [`CHUNK`] nodes, laid out for computing the upper bits of their scores with SIMD.
#[derive(Clone, Debug)]
struct Chunk {
    /// The lowest 16 bits of each seed. Lanes without a node repeat the last one, so that they change no
    /// maximum.
    first: [i16x16; CHUNK / LANES],
    /// The next 16 bits.
    second: [i16x16; CHUNK / LANES],
    /// A bit for each lane with a node.
    nodes: u128,
    /// How many of the vectors have nodes.
    vectors: usize,
}

/// The parts of a key's hash that determine the upper bits of a score.
#[derive(Clone, Copy)]
struct HashParts {
    add: u16,
    first: u16,
    second: u16,
}

impl Rendezvous {
    /// Creates a placement. The order of `nodes` does not matter.
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateNode`], or [`Error::TooManyNodes`] above [`NODES_MAX`](crate::NODES_MAX).
    pub fn new<N: Into<Node>>(nodes: impl IntoIterator<Item = N>) -> Result<Self, Error> {
        Ok(Self::build(sorted(nodes)?))
    }

    fn build(nodes: Vec<Node>) -> Self {
        let live: Vec<Live> = nodes.iter().filter_map(Live::of).collect();
        let chunks = live.chunks(CHUNK).map(Chunk::of).collect();
        let has_equal_weights = live.windows(2).all(|pair| pair[0].weight == pair[1].weight);
        Self { nodes, live, chunks, has_equal_weights }
    }

    /// Returns the key's node, or `None` if no node has a positive weight.
    #[inline]
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.owner_of(KeyHash::of(key))
    }

    /// Like [`owner`](Self::owner), for a precomputed hash.
    #[inline]
    pub fn owner_of(&self, hash: KeyHash) -> Option<NodeId> {
        if !self.has_equal_weights {
            return self.best_weighted(hash);
        }
        let found = match self.chunks.as_slice() {
            [] => return None,
            [only] => only.best(HashParts::of(hash)),
            _ => return Some(self.best_of_chunks(hash)),
        };
        let at = found.unwrap_or_else(|| self.break_tie(hash, 0));
        self.live.get(at).map(|live| live.id)
    }

    /// Returns up to `count` nodes for the key, best score first.
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        Placement::owners(self, key, count)
    }

    /// Like [`owners`](Self::owners), but takes a precomputed hash and appends to `owners`.
    pub fn owners_of_into(&self, hash: KeyHash, count: usize, owners: &mut Vec<NodeId>) {
        best(self.live.iter().map(|live| live.scored(hash)).collect(), count, owners);
    }

    /// Returns a new placement with `changes` applied in order.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`] if a change removes a non-member, or the errors of [`new`](Self::new).
    pub fn update(&self, changes: &[Change]) -> Result<Self, Error> {
        Ok(Self::build(changed(&self.nodes, changes)?))
    }

    /// Returns a new placement with `node` added or reweighted.
    ///
    /// # Errors
    ///
    /// The errors of [`update`](Self::update).
    pub fn with(&self, node: impl Into<Node>) -> Result<Self, Error> {
        self.update(&[Change::Set(node.into())])
    }

    /// Returns a new placement without `node`.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`] if it is not a member.
    pub fn without(&self, node: NodeId) -> Result<Self, Error> {
        self.update(&[Change::Remove(node)])
    }

    /// A fingerprint that processes can compare to check that they agree; see [`PlacementId`]. Ignores nodes
    /// of weight 0.
    pub fn digest(&self) -> u64 {
        digest(Kind::Rendezvous, PlacementId::V1, 0, self.nodes())
    }

    /// The members in ID order, including those of weight 0.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = Node> + '_ {
        self.nodes.iter().copied()
    }

    /// Breaks a tie in a chunk by comparing the full 64-bit scores.
    #[cold]
    fn break_tie(&self, hash: KeyHash, from: usize) -> usize {
        let chunk = from..self.live.len().min(from + CHUNK);
        chunk.max_by_key(|at| (self.live[*at].score(hash), Reverse(*at))).unwrap_or(from)
    }

    /// The best node among several chunks.
    fn best_of_chunks(&self, hash: KeyHash) -> NodeId {
        let parts = HashParts::of(hash);
        let best = (0..self.live.len())
            .step_by(CHUNK)
            .zip(&self.chunks)
            .map(|(from, chunk)| match chunk.best(parts) {
                Some(at) => from + at,
                None => self.break_tie(hash, from),
            })
            .max_by_key(|at| (self.live[*at].score(hash), Reverse(*at)));
        self.live[best.unwrap_or_default()].id
    }

    fn best_weighted(&self, hash: KeyHash) -> Option<NodeId> {
        let scored = self.live.iter().map(|live| live.scored(hash));
        scored.min_by(Scored::order).map(|scored| scored.id)
    }
}

impl Placement for Rendezvous {
    #[inline]
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        Rendezvous::owner(self, key)
    }

    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        self.owners_of_into(KeyHash::of(key), count, owners);
    }

    fn len(&self) -> usize {
        self.live.len()
    }
}

/// Appends the `count` nodes that score best for the hash, as a [`Rendezvous`] of them would.
pub(crate) fn rank(nodes: impl Iterator<Item = Node>, hash: KeyHash, count: usize, ranked: &mut Vec<NodeId>) {
    best(nodes.filter_map(|node| Live::of(&node)).map(|live| live.scored(hash)).collect(), count, ranked);
}

/// Appends the `count` best, the best first.
fn best(mut scored: Vec<Scored>, count: usize, ranked: &mut Vec<NodeId>) {
    if count == 0 {
        return;
    }
    if count < scored.len() {
        scored.select_nth_unstable_by(count - 1, Scored::order);
        scored.truncate(count);
    }
    scored.sort_unstable_by(Scored::order);
    ranked.extend(scored.iter().map(|scored| scored.id));
}

impl Live {
    /// The node, if it has a weight.
    fn of(node: &Node) -> Option<Self> {
        (node.weight > 0).then(|| Self { id: node.id, seed: node_seed(node.id), weight: node.weight })
    }

    /// All 64 bits of the node's score.
    fn score(&self, hash: KeyHash) -> u64 {
        let parts = HashParts::of(hash);
        let upper = upper_bits(parts, self.seed as u16, (self.seed >> 16) as u16) as u16 ^ 0x8000;
        u64::from(upper) << 48 | mix(hash.get() ^ self.seed) >> 16
    }

    fn scored(&self, hash: KeyHash) -> Scored {
        let score = self.score(hash);
        Scored { cost: negative_log2(score), score, weight: self.weight, id: self.id }
    }
}

struct Scored {
    cost: u64,
    score: u64,
    weight: u32,
    id: NodeId,
}

impl Scored {
    /// Orders the best node first. Costs are fractions, compared by cross-multiplication to avoid rounding.
    fn order(&self, other: &Self) -> Ordering {
        let ours = u128::from(self.cost) * u128::from(other.weight);
        let theirs = u128::from(other.cost) * u128::from(self.weight);
        ours.cmp(&theirs).then(other.score.cmp(&self.score)).then(self.id.cmp(&other.id))
    }
}

impl HashParts {
    #[inline]
    fn of(hash: KeyHash) -> Self {
        let hash = hash.get();
        Self { add: hash as u16, first: (hash >> 16) as u16 | 1, second: (hash >> 32) as u16 | 1 }
    }
}

impl Chunk {
    fn of(nodes: &[Live]) -> Self {
        let seed = |at: usize| nodes[at.min(nodes.len() - 1)].seed;
        let vectors = |shift: u32| {
            std::array::from_fn(|vector| {
                i16x16::new(std::array::from_fn(|lane| (seed(vector * LANES + lane) >> shift) as i16))
            })
        };
        Self {
            first: vectors(0),
            second: vectors(16),
            nodes: u128::MAX >> (CHUNK - nodes.len()),
            vectors: nodes.len().div_ceil(LANES),
        }
    }

    /// The best node, or `None` on a tie.
    #[inline]
    fn best(&self, parts: HashParts) -> Option<usize> {
        // Specialize for each number of vectors, so that the scores stay in registers or spill to fixed
        // locations.
        match self.vectors {
            ..=1 => self.best_within::<1>(parts),
            2 => self.best_within::<2>(parts),
            3 => self.best_within::<3>(parts),
            4 => self.best_within::<4>(parts),
            5 => self.best_within::<5>(parts),
            6 => self.best_within::<6>(parts),
            7 => self.best_within::<7>(parts),
            _ => self.best_within::<{ CHUNK / LANES }>(parts),
        }
    }

    #[inline(always)]
    fn best_within<const VECTORS: usize>(&self, parts: HashParts) -> Option<usize> {
        let splat = |part: u16| i16x16::splat(part as i16);
        let add = splat(parts.add);
        let by_first = splat(parts.first);
        let by_second = splat(parts.second);
        let mut scores = [i16x16::splat(0); VECTORS];
        for (at, scores) in scores.iter_mut().enumerate() {
            // These are the upper bits of sixteen nodes' scores.
            *scores = (self.first[at] ^ add) * by_first + self.second[at] * by_second;
        }
        let best = scores.iter().fold(scores[0], |best, scores| best.max(*scores)).reduce_max();
        let mut found = 0;
        for (at, scores) in scores.iter().enumerate() {
            let equal = i8x16::from_i16x16_saturate(scores.cmp_eq(i16x16::splat(best)));
            found |= u128::from(equal.move_mask() as u16) << (at * LANES);
        }
        let found = found & self.nodes;
        let is_unique = found != 0 && found & (found - 1) == 0;
        is_unique.then(|| found.trailing_zeros() as usize)
    }
}

/// The upper bits of a score. They are signed, because baseline x86-64 has only signed SIMD comparisons.
#[inline]
fn upper_bits(parts: HashParts, first: u16, second: u16) -> i16 {
    let product = (first ^ parts.add).wrapping_mul(parts.first);
    product.wrapping_add(second.wrapping_mul(parts.second)) as i16
}

/// The nodes per vector operation. Baseline x86-64 needs two instructions for it.
const LANES: usize = 16;

/// The nodes per chunk: one for each bit of its mask.
const CHUNK: usize = 128;
