//! Zone- and rack-aware replicas on a ring. `topology` has the selection rules.

use quorate_core::NodeId;

use crate::hash::KeyHash;
use crate::ring::{ReplicaMove, replica_moves};
use crate::topology::Topology;
use crate::{Error, Location, Placement, Ring};

/// Zone- and rack-aware replica placement on a ring, like Cassandra's NetworkTopologyStrategy.
///
/// Within a zone, the ring walk takes the first node of each rack, then the skipped nodes. Replicas therefore
/// share a rack only when all racks have one. [`owners_in`](Self::owners_in) takes a replica count per zone.
/// [`owners`](Self::owners) spreads a total over the zones in ring order, so that their counts differ by at
/// most one unless a zone runs out of nodes. Raising a count keeps the existing replicas.
///
/// ```
/// use quorate_ring::{Location, NodeId, Replicas, Ring};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let ring = Ring::new([1, 2, 3, 4, 5, 6])?;
/// let places = (1..=6u64).map(|node| {
///     (
///         NodeId::new(node),
///         Location::new(if node <= 3 { "east" } else { "west" }, format!("rack {node}")),
///     )
/// });
/// let replicas = Replicas::new(ring, places)?;
/// let owners = replicas.owners(b"key", 2);
/// assert_ne!(owners[0].get() <= 3, owners[1].get() <= 3);
/// assert_eq!(replicas.owners_in(b"key", &[("east", 2), ("west", 1)])?.len(), 3);
/// # Ok(())
/// # }
/// ```
///
/// # Costs
///
/// A lookup uses a few bytes per zone and rack, and walks the ring until it has all replicas. With zones of
/// similar size, that is slightly more than one step per replica. Reaching a zone with `m` of `n` nodes takes
/// about `n / m` steps.
#[doc(alias("rack awareness", "zone awareness", "NetworkTopologyStrategy"))]
#[derive(Clone, Debug)]
pub struct Replicas {
    ring: Ring,
    topology: Topology,
}

impl Replicas {
    /// Creates the placement from each node's location. Locations of non-members are ignored.
    ///
    /// # Errors
    ///
    /// [`Error::NoZone`] if a node with a positive weight has no location, or [`Error::DuplicateNode`] if a
    /// node has two.
    pub fn new(ring: Ring, places: impl IntoIterator<Item = (NodeId, Location)>) -> Result<Self, Error> {
        let topology = Topology::new(ring.live(), places)?;
        Ok(Self { ring, topology })
    }

    /// Returns up to `count` replicas, primary first, spread over zones and then racks.
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        self.owners_of(KeyHash::of(key), count)
    }

    /// Like [`owners`](Self::owners), for a precomputed hash.
    pub fn owners_of(&self, hash: KeyHash, count: usize) -> Vec<NodeId> {
        self.topology.spread(self.ring.walk(hash).slots(), count)
    }

    /// Returns the replicas for `(zone, replication factor)` pairs, grouped in that order. A zone with too
    /// few nodes contributes all of them, and an empty, drained or unknown zone contributes none.
    ///
    /// The result can therefore be shorter than requested. Compute quorums from the replication factors, not
    /// from its length. To catch a misspelt zone at start-up, check [`nodes_in`](Self::nodes_in).
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a zone is listed twice.
    pub fn owners_in(&self, key: &[u8], counts: &[(&str, usize)]) -> Result<Vec<NodeId>, Error> {
        self.topology.within(self.ring.walk(KeyHash::of(key)).slots(), counts)
    }

    /// The number of nodes with a positive weight in `zone`.
    pub fn nodes_in(&self, zone: &str) -> usize {
        self.topology.nodes_in(zone)
    }

    /// Returns the hash ranges whose set of `count` replicas differs in `after`, like
    /// [`diff_owners`](crate::ring::diff_owners). Both the rings and the locations may differ. Costs two replica
    /// lookups per virtual node of either ring.
    pub fn diff(&self, after: &Self, count: usize) -> Vec<ReplicaMove> {
        let owners = |replicas: &Self, hash| replicas.owners_of(hash, count);
        replica_moves(&self.ring, &after.ring, |hash| owners(self, hash), |hash| owners(after, hash))
    }

    /// The underlying ring.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }
}

impl Placement for Replicas {
    #[inline]
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.ring.owner(key)
    }

    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        owners.extend(Replicas::owners(self, key, count));
    }

    fn len(&self) -> usize {
        self.topology.len()
    }
}
