//! Consistent hashing with bounded loads, on lock-free counters.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{InvalidConfig, NodeId};

use crate::hash::{KeyHash, below, mix};
use crate::sync::{AtomicU64, Ordering, fence};
use crate::{Error, Ring};

/// Consistent hashing with bounded loads: limits each node to `1 + c` times its share of in-flight requests.
///
/// Based on Mirrokni, Thorup and Zadimoghaddam 2018, "Consistent hashing with bounded loads". A node's limit
/// is `1 + c` times its weighted share of all in-flight requests, including the new one, rounded up. If the
/// key's owner is full, the key is rehashed, for up to 16 tries in total, and then the first node with room
/// is used. The paper forwards to the next node instead, which can cause cascading overflow.
///
/// The counters are lock-free, so threads can share one instance. A request counts until its [`Held`] or
/// [`HeldOwned`] guard is dropped.
///
/// ```
/// use quorate_ring::{Bounded, Ring};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let bounded = Bounded::new(Ring::new([1, 2, 3, 4])?, 250)?;
/// // A hot key's owner takes at most 25% more than the mean, rounded up.
/// let held: Vec<_> = (0..100).map(|_| bounded.hold(b"hot")).collect::<Result<_, _>>()?;
/// let owner = bounded.ring().owner(b"hot").expect("four nodes");
/// assert_eq!(bounded.load(owner), 32);
/// assert_eq!(bounded.total(), 100);
/// drop(held);
/// assert_eq!(bounded.total(), 0);
/// # Ok(())
/// # }
/// ```
///
/// # Guarantees
///
/// - An admitted request keeps its node within the limit for a total observed during the call. With several
///   threads, requests that finish during the call may already have lowered the limit.
/// - Admitted requests do not move when the limit falls.
/// - [`hold`](Self::hold) succeeds if any node has a positive weight, because the limits sum to more than the
///   total. It retries only when another thread has made progress.
/// - The same key, ring and loads give the same choice on any machine.
#[doc(alias("bounded loads", "CHBL", "hot key"))]
#[derive(Debug)]
pub struct Bounded {
    ring: Ring,
    slack_permille: u32,
    /// The nodes with a non-zero weight, in ID order.
    nodes: Vec<Counter>,
    /// The index into `nodes` for each of the ring's slots.
    slots: Vec<u32>,
    weights: u64,
    /// Requests in flight or being placed. At least the sum of the loads.
    total: Arc<Total>,
    /// Removed nodes that may still have requests, in ID order. Kept for queries and in case they rejoin.
    removed: Vec<Counter>,
}

#[derive(Clone, Debug)]
struct Counter {
    id: NodeId,
    weight: u32,
    /// Shared with the instance from before a ring change, whose requests still count.
    load: Arc<Load>,
}

/// A node's in-flight count, cache-padded to avoid false sharing.
#[derive(Debug)]
#[repr(align(64))]
struct Load {
    node: NodeId,
    count: AtomicU64,
    /// The total that also counts this node's requests.
    total: Arc<Total>,
}

/// The total in-flight count, cache-padded.
#[derive(Debug)]
#[repr(align(64))]
struct Total(AtomicU64);

impl Load {
    /// Decrements the node's load.
    fn release(&self) {
        self.count.fetch_sub(1, Ordering::AcqRel);
        self.total.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Counter {
    /// Whether this is the last reference to the counter and the count is 0.
    fn is_idle(&self) -> bool {
        if Arc::strong_count(&self.load) > 1 {
            return false;
        }
        // Makes the updates of dropped references visible.
        fence(Ordering::Acquire);
        self.load.count.load(Ordering::Relaxed) == 0
    }
}

/// Finds a node's counter in a list in ID order.
fn find(counters: &[Counter], node: NodeId) -> Option<&Counter> {
    let at = counters.binary_search_by_key(&node, |counter| counter.id).ok()?;
    counters.get(at)
}

/// A guard that counts one in-flight request on its node until it is dropped.
#[doc(alias("permit", "guard"))]
#[derive(Debug)]
#[must_use = "the request stops counting as soon as the guard is dropped"]
pub struct Held<'a>(&'a Load);

/// An owned [`Held`] guard, for a spawned task or a response body. It keeps only the counters alive, not the
/// [`Bounded`] or its ring.
#[derive(Debug)]
#[must_use = "the request stops counting as soon as the guard is dropped"]
pub struct HeldOwned(Arc<Load>);

impl Bounded {
    /// Bounds the loads on `ring`, with `c = slack_permille / 1000`. A typical value is 250.
    ///
    /// Less slack balances better but sends more requests away from their owners. Finding room takes about
    /// `1 / c²` tries.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if `slack_permille` is outside 1 to 100,000.
    pub fn new(ring: Ring, slack_permille: u32) -> Result<Self, Error> {
        if !(1..=SLACK_MAX).contains(&slack_permille) {
            return Err(InvalidConfig::new("slack_permille", slack_permille, "1 to 100,000").into());
        }
        let blank = Self {
            ring: ring.clone(),
            slack_permille,
            nodes: Vec::new(),
            slots: Vec::new(),
            weights: 0,
            total: Arc::new(Total(AtomicU64::new(0))),
            removed: Vec::new(),
        };
        Ok(blank.with_ring(ring))
    }

    /// Returns an instance for a new ring that shares this one's in-flight counts, matched by node ID.
    ///
    /// Replace and drop the old instance, which can still place requests on removed nodes. Requests on
    /// removed nodes stay in the total until they finish, which raises the other nodes' limits.
    pub fn with_ring(&self, ring: Ring) -> Self {
        let known: BTreeMap<NodeId, &Counter> =
            self.nodes.iter().chain(&self.removed).map(|counter| (counter.id, counter)).collect();
        let counter = |id: NodeId, weight: u32| {
            let load = match known.get(&id) {
                Some(known) => Arc::clone(&known.load),
                None => Arc::new(Load { node: id, count: AtomicU64::new(0), total: Arc::clone(&self.total) }),
            };
            Counter { id, weight, load }
        };
        let live = ring.nodes().filter(|node| node.weight > 0);
        let nodes: Vec<Counter> = live.map(|node| counter(node.id, node.weight)).collect();
        let is_removed_and_in_use = |known: &&Counter| {
            // This instance can still place requests on its nodes until it is dropped.
            let is_selectable = find(&self.nodes, known.id).is_some();
            find(&nodes, known.id).is_none() && (is_selectable || !known.is_idle())
        };
        let removed = known.values().copied().filter(is_removed_and_in_use).cloned().collect();
        let weights = nodes.iter().map(|node| u64::from(node.weight)).sum();
        let mut slots = vec![0; ring.live().map(|(slot, _)| slot + 1).max().unwrap_or(0)];
        for (at, (slot, _)) in (0..).zip(ring.live()) {
            slots[slot] = at;
        }
        let total = Arc::clone(&self.total);
        Self { ring, slack_permille: self.slack_permille, nodes, slots, weights, total, removed }
    }

    /// Picks a node for a request and counts it until the guard is dropped.
    ///
    /// ```
    /// use quorate_ring::{Bounded, Ring};
    ///
    /// let bounded = Bounded::new(Ring::new([1, 2, 3])?, 250)?;
    /// let request = bounded.hold(b"user:42")?;
    /// let node = request.node(); // Send the request to this node.
    /// assert_eq!(bounded.load(node), 1);
    /// drop(request); // The response has arrived.
    /// assert_eq!(bounded.load(node), 0);
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NoNode`] if no node has a positive weight.
    #[doc(alias("acquire"))]
    pub fn hold(&self, key: &[u8]) -> Result<Held<'_>, Error> {
        self.hold_of(KeyHash::of(key))
    }

    /// Like [`hold`](Self::hold), for a precomputed hash.
    ///
    /// # Errors
    ///
    /// [`Error::NoNode`] if no node has a positive weight.
    pub fn hold_of(&self, hash: KeyHash) -> Result<Held<'_>, Error> {
        self.take(hash).map(|node| Held(&node.load))
    }

    /// Like [`hold`](Self::hold), with a guard that does not borrow `self`.
    ///
    /// # Errors
    ///
    /// [`Error::NoNode`] if no node has a positive weight.
    pub fn hold_owned(&self, key: &[u8]) -> Result<HeldOwned, Error> {
        self.hold_owned_of(KeyHash::of(key))
    }

    /// Like [`hold_owned`](Self::hold_owned), for a precomputed hash.
    ///
    /// # Errors
    ///
    /// [`Error::NoNode`] if no node has a positive weight.
    pub fn hold_owned_of(&self, hash: KeyHash) -> Result<HeldOwned, Error> {
        self.take(hash).map(|node| HeldOwned(Arc::clone(&node.load)))
    }

    /// Counts a request on a node with room.
    fn take(&self, hash: KeyHash) -> Result<&Counter, Error> {
        if self.nodes.is_empty() {
            return Err(Error::NoNode);
        }
        // Increment the total first, so that it is never below the sum of the loads and some node has room.
        let mut total = self.total.0.fetch_add(1, Ordering::AcqRel) + 1;
        loop {
            if let Some(at) = self.place(hash, total) {
                return Ok(&self.nodes[at]);
            }
            // Every node was full when checked, so concurrent requests raised the bounds or took the room.
            // One of them made progress, so this loop is lock-free.
            total = self.total.0.load(Ordering::Acquire).max(1);
            crate::sync::pause();
        }
    }

    /// Tries the owners of the hash and of its rehashes, and then each node once. Returns the index of the
    /// node that admits the request.
    fn place(&self, hash: KeyHash, total: u64) -> Option<usize> {
        let mut candidate = hash;
        for _ in 0..REHASHES_MAX {
            let at = self.slots[self.ring.slot_of(candidate)?] as usize;
            if self.admit(at, total) {
                return Some(at);
            }
            candidate = KeyHash::new(mix(candidate.get() ^ SALT));
        }
        let start = below(candidate.get(), self.nodes.len() as u32) as usize;
        (start..self.nodes.len()).chain(0..start).find(|at| self.admit(*at, total))
    }

    /// Increments the node's load if it stays within its bound.
    fn admit(&self, at: usize, total: u64) -> bool {
        let (share, unit) = self.share(at, total);
        // Equivalent to `load < ceil(share / unit)`, without the division.
        let more = |load: u64| (u128::from(load) * unit < share).then_some(load + 1);
        self.nodes[at].load.count.fetch_update(Ordering::AcqRel, Ordering::Acquire, more).is_ok()
    }

    /// `(1 + c) · total · weight / weights`, as a numerator and a denominator.
    fn share(&self, at: usize, total: u64) -> (u128, u128) {
        // No overflow: the slack has 17 bits, and the weights 25, because each unit of weight takes a virtual
        // node.
        let weight = u64::from(1000 + self.slack_permille) * u64::from(self.nodes[at].weight);
        (u128::from(weight) * u128::from(total), u128::from(1000 * self.weights))
    }

    /// The node's in-flight requests, even if it was drained or removed. Zero for an unknown node. Use
    /// [`is_drained`](Self::is_drained) to decide whether it can be stopped.
    pub fn load(&self, node: NodeId) -> u64 {
        let counter = find(&self.nodes, node).or_else(|| find(&self.removed, node));
        counter.map_or(0, |counter| counter.load.count.load(Ordering::Acquire))
    }

    /// Whether the node can be stopped: it was removed or has weight 0, has no in-flight requests, and no
    /// older instance can still pick it. Call this on the newest instance.
    ///
    /// ```
    /// use quorate_ring::{Bounded, NodeId, Ring};
    /// # fn main() -> Result<(), quorate_ring::Error> {
    /// let before = Bounded::new(Ring::new([1, 2, 3])?, 250)?;
    /// let after = before.with_ring(before.ring().without(NodeId::new(3))?);
    /// assert!(!after.is_drained(NodeId::new(3)));
    /// drop(before);
    /// assert!(after.is_drained(NodeId::new(3)));
    /// # Ok(())
    /// # }
    /// ```
    pub fn is_drained(&self, node: NodeId) -> bool {
        find(&self.nodes, node).is_none() && find(&self.removed, node).is_none_or(Counter::is_idle)
    }

    /// The node's load limit at the current total. Zero for a non-member or a weight of 0.
    pub fn bound(&self, node: NodeId) -> u64 {
        let Ok(at) = self.nodes.binary_search_by_key(&node, |node| node.id) else { return 0 };
        let (share, unit) = self.share(at, self.total());
        u64::try_from(share.div_ceil(unit)).unwrap_or(u64::MAX)
    }

    /// The number of requests in flight or being placed, on all nodes.
    pub fn total(&self) -> u64 {
        self.total.0.load(Ordering::Acquire)
    }

    /// The underlying ring.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }
}

impl Held<'_> {
    /// The node chosen for the request.
    pub fn node(&self) -> NodeId {
        self.0.node
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.release();
    }
}

impl HeldOwned {
    /// The node chosen for the request.
    pub fn node(&self) -> NodeId {
        self.0.node
    }
}

impl Drop for HeldOwned {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// The number of hashes to try before scanning the nodes in order. With 25% slack and even load, two or three
/// suffice.
const REHASHES_MAX: u32 = 16;

const SALT: u64 = 0x9e37_79b9_7f4a_7c15;

const SLACK_MAX: u32 = 100_000;
