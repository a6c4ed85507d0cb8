//! A [`Ring`] whose nodes are the user's own values, identified by their names.

use std::fmt::{self, Display};

use quorate_core::NodeId;

use crate::hash::KeyHash;
use crate::{Error, Node, Ring, RingConfig};

/// A consistent hash ring over your own node type, such as `String` or `SocketAddr`.
///
/// A node's *name* is its `Display` text, which must be unique and must not change. Placement depends only on
/// the names, weights and [`RingConfig`], so it is the same in all processes, on all platforms and across
/// releases. It is that of a [`Ring`] whose node IDs are the xxh3-64 hashes of the names.
///
/// ```
/// use quorate_ring::HashRing;
///
/// let mut ring = HashRing::new(["cache-a", "cache-b"])?;
/// ring.add("cache-c")?;
/// let owner = *ring.get("user:42").expect("the ring has nodes");
/// let backup = *ring.replicas("user:42").nth(1).expect("the ring has three nodes");
/// ring.remove(owner);
/// assert_eq!(ring.get("user:42"), Some(&backup));
/// # Ok::<(), quorate_ring::Error>(())
/// ```
///
/// The [costs](Ring#costs) are those of a `Ring`. Each change copies the table, so pass many nodes to
/// [`new`](Self::new) at once.
///
/// # Serde
///
/// With the `serde` feature, the ring is stored as its `config` and a list of `nodes`, each with a `node` and
/// a `weight`. The configuration and weights are optional in the input. Both directions reject more than
/// [`Ring::DECODED_POINTS_MAX`] virtual nodes.
#[derive(Clone)]
pub struct HashRing<N> {
    ring: Ring,
    /// In ID order, like the ring's members.
    members: Vec<(NodeId, N)>,
    /// The index into `members` for each of the ring's slots, so that a lookup needs no search.
    by_slot: Vec<usize>,
}

impl<N: Display> HashRing<N> {
    /// Creates a ring in which each node has weight 1. The order of `nodes` does not matter.
    ///
    /// ```
    /// use quorate_ring::HashRing;
    ///
    /// let ring = HashRing::new(["cache-a", "cache-b", "cache-c"])?;
    /// assert_eq!(ring.len(), 3);
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// The errors of [`with_config`](Self::with_config).
    pub fn new(nodes: impl IntoIterator<Item = N>) -> Result<Self, Error> {
        Self::with_config(RingConfig::default(), nodes.into_iter().map(|node| (node, 1)))
    }

    /// Adds a node with weight 1. A member with the same name is replaced.
    ///
    /// ```
    /// use quorate_ring::HashRing;
    ///
    /// let mut ring = HashRing::new(["cache-a", "cache-b"])?;
    /// let before = ring.get("user:42").copied();
    /// ring.add("cache-c")?;
    /// // A key stays where it was, or moves to the new node.
    /// let after = ring.get("user:42").copied();
    /// assert!(after == before || after == Some("cache-c"));
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// The errors of [`add_weighted`](Self::add_weighted).
    pub fn add(&mut self, node: N) -> Result<(), Error> {
        self.add_weighted(node, 1)
    }

    /// Adds a node, or replaces and reweights the member with the same name. A weight of 0 drains it.
    ///
    /// ```
    /// use quorate_ring::HashRing;
    ///
    /// let mut ring = HashRing::new(["small"])?;
    /// ring.add_weighted("large", 3)?; // It gets about three quarters of the keys.
    /// ring.add_weighted("small", 0)?; // It stays a member, and gets no keys.
    /// assert_eq!(ring.get("user:42"), Some(&"large"));
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateName`] if a different name has the same hash, or the errors of [`Ring::with`].
    pub fn add_weighted(&mut self, node: N, weight: u32) -> Result<(), Error> {
        let id = hash_name(&node);
        if self.node(id).is_some() && self.id(&node).is_none() {
            return Err(Error::DuplicateName(node.to_string()));
        }
        self.ring = self.ring.with(Node::new(id, weight))?;
        match self.position(id) {
            Ok(at) => self.members[at].1 = node,
            Err(at) => self.members.insert(at, (id, node)),
        }
        self.index_slots();
        Ok(())
    }

    /// Removes and returns the member with this name. Pass the node or its name.
    ///
    /// ```
    /// use quorate_ring::HashRing;
    ///
    /// let mut ring = HashRing::new(["cache-a", "cache-b"])?;
    /// assert_eq!(ring.remove("cache-a"), Some("cache-a"));
    /// assert_eq!(ring.get("user:42"), Some(&"cache-b"));
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    pub fn remove(&mut self, name: impl Display) -> Option<N> {
        let at = self.position(self.id(name)?).ok()?;
        let (id, node) = self.members.remove(at);
        self.ring = self.ring.without(id).expect("a member can be removed");
        self.index_slots();
        Some(node)
    }

    /// Creates a ring from `(node, weight)` pairs.
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateName`], or the errors of [`Ring::with_config`].
    pub fn with_config(config: RingConfig, nodes: impl IntoIterator<Item = (N, u32)>) -> Result<Self, Error> {
        let mut nodes: Vec<_> =
            nodes.into_iter().map(|(node, weight)| (Node::new(hash_name(&node), weight), node)).collect();
        nodes.sort_by_key(|(member, _)| member.id);
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0].0.id == pair[1].0.id) {
            return Err(Error::DuplicateName(pair[1].1.to_string()));
        }
        let ring = Ring::with_config(config, nodes.iter().map(|(member, _)| *member))?;
        Ok(Self::from_parts(ring, nodes.into_iter().map(|(member, node)| (member.id, node)).collect()))
    }

    /// The ID in [`ring`](Self::ring) of the member with this name, or `None` if there is no such member.
    pub fn id(&self, name: impl Display) -> Option<NodeId> {
        let name = name.to_string();
        let id = hash_name(&name);
        (self.node(id)?.to_string() == name).then_some(id)
    }
}

impl<N> HashRing<N> {
    /// Returns the key's node, or `None` if no node has a positive weight. For an integer key, pass
    /// `to_be_bytes()`.
    ///
    /// ```
    /// use quorate_ring::HashRing;
    ///
    /// let ring = HashRing::new(["cache-a", "cache-b"])?;
    /// let node = ring.get("user:42").expect("the ring has nodes");
    /// println!("user:42 is on {node}");
    /// assert!(ring.get(42_u64.to_be_bytes()).is_some());
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    #[inline]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&N> {
        self.ring.slot_of(KeyHash::of(key.as_ref())).map(|slot| self.in_slot(slot))
    }

    /// Iterates over the key's preference list: distinct nodes in ring order, primary first. Use `take(n)`
    /// for `n` replicas, or `find` to skip nodes that are down.
    ///
    /// ```
    /// use quorate_ring::HashRing;
    ///
    /// let ring = HashRing::new(["cache-a", "cache-b", "cache-c"])?;
    /// let replicas: Vec<_> = ring.replicas("user:42").take(2).collect();
    /// assert_eq!(ring.get("user:42"), Some(replicas[0]));
    ///
    /// // While the primary is down, the next replica takes the key.
    /// let down = replicas[0];
    /// assert_eq!(ring.replicas("user:42").find(|node| *node != down), Some(replicas[1]));
    /// # Ok::<(), quorate_ring::Error>(())
    /// ```
    #[doc(alias("get_with_replicas"))]
    pub fn replicas<K: AsRef<[u8]>>(&self, key: K) -> impl Iterator<Item = &N> + use<'_, N, K> {
        self.ring.walk(KeyHash::of(key.as_ref())).slots().map(|slot| self.in_slot(slot))
    }

    /// The members and their weights, including those of weight 0, in ID order.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (&N, u32)> {
        self.members.iter().zip(self.ring.nodes()).map(|((_, node), member)| (node, member.weight))
    }

    /// The number of members with a positive weight.
    pub fn len(&self) -> usize {
        self.ring.len()
    }

    /// Whether no member has a positive weight.
    pub fn is_empty(&self) -> bool {
        self.ring.is_empty()
    }

    /// The underlying ring, for [`Replicas`](crate::Replicas), [`Bounded`](crate::Bounded),
    /// [`diff`](crate::ring::diff) and [`Ring::digest`]. Translate its IDs with [`id`](Self::id) and
    /// [`node`](Self::node).
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The member that has this ID in [`ring`](Self::ring).
    pub fn node(&self, id: NodeId) -> Option<&N> {
        self.position(id).ok().map(|at| &self.members[at].1)
    }

    fn from_parts(ring: Ring, members: Vec<(NodeId, N)>) -> Self {
        let mut built = Self { ring, members, by_slot: Vec::new() };
        built.index_slots();
        built
    }

    fn index_slots(&mut self) {
        let mut by_slot = vec![0; self.ring.live().map(|(slot, _)| slot + 1).max().unwrap_or(0)];
        for (slot, id) in self.ring.live() {
            by_slot[slot] = self.position(id).expect("the ring has the same members");
        }
        self.by_slot = by_slot;
    }

    fn in_slot(&self, slot: usize) -> &N {
        &self.members[self.by_slot[slot]].1
    }

    fn position(&self, id: NodeId) -> Result<usize, usize> {
        self.members.binary_search_by_key(&id, |(id, _)| *id)
    }
}

/// An empty ring with the default configuration.
impl<N> Default for HashRing<N> {
    fn default() -> Self {
        Self::from_parts(Ring::new::<Node>([]).expect("an empty ring is within all limits"), Vec::new())
    }
}

/// Compares the configuration, members and weights.
impl<N: PartialEq> PartialEq for HashRing<N> {
    fn eq(&self, other: &Self) -> bool {
        self.ring == other.ring && self.members == other.members
    }
}

impl<N: Eq> Eq for HashRing<N> {}

impl<N: fmt::Debug> fmt::Debug for HashRing<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<_> = self.nodes().collect();
        f.debug_struct("HashRing").field("config", &self.ring.config()).field("nodes", &nodes).finish()
    }
}

/// `std::hash::Hash` would not do: its output may differ between platforms and Rust releases.
fn hash_name(name: &impl Display) -> NodeId {
    NodeId::new(KeyHash::of(name.to_string().as_bytes()).get())
}
