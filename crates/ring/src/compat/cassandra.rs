//! Cassandra's Murmur3Partitioner and replication strategies.

use std::collections::BTreeSet;

use quorate_core::{InvalidConfig, NodeId};

use super::points::{Points, placement};
use crate::topology::Topology;
use crate::{Error, Location, POINTS_MAX};

/// Returns a partition key's token under the Murmur3Partitioner of Cassandra and ScyllaDB.
///
/// The token is the first half of MurmurHash3 x64 128 with seed 0. As in Cassandra, bytes after the last full
/// 16-byte block are sign-extended. `i64::MIN` is reserved for the empty key; another key with that hash gets
/// `i64::MAX`.
pub fn cassandra_token(key: &[u8]) -> i64 {
    if key.is_empty() {
        return i64::MIN;
    }
    let mut h1 = 0u64;
    let mut h2 = 0u64;
    let blocks = key.chunks_exact(16);
    let tail = blocks.remainder();
    for block in blocks {
        h1 = (h1 ^ mix_k1(word(&block[..8]))).rotate_left(27).wrapping_add(h2);
        h1 = h1.wrapping_mul(5).wrapping_add(0x52dc_e729);
        h2 = (h2 ^ mix_k2(word(&block[8..]))).rotate_left(31).wrapping_add(h1);
        h2 = h2.wrapping_mul(5).wrapping_add(0x3849_5ab5);
    }
    let (low, high) = tail.split_at(tail.len().min(8));
    // An empty half leaves the hash unchanged, because both mixes map 0 to 0.
    h2 ^= mix_k2(signed(high));
    h1 ^= mix_k1(signed(low));
    h1 ^= key.len() as u64;
    h2 ^= key.len() as u64;
    h1 = h1.wrapping_add(h2);
    h2 = h2.wrapping_add(h1);
    let token = fmix64(h1).wrapping_add(fmix64(h2)) as i64;
    if token == i64::MIN { i64::MAX } else { token }
}

fn word(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte))
}

/// Sign-extends each byte, because Java's bytes are signed.
fn signed(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .zip((0..).step_by(8))
        .fold(0, |word, (byte, shift)| word ^ (i64::from(*byte as i8) << shift) as u64)
}

fn mix_k1(word: u64) -> u64 {
    word.wrapping_mul(C1).rotate_left(31).wrapping_mul(C2)
}

fn mix_k2(word: u64) -> u64 {
    word.wrapping_mul(C2).rotate_left(33).wrapping_mul(C1)
}

fn fmix64(word: u64) -> u64 {
    let word = (word ^ word >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let word = (word ^ word >> 33).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    word ^ word >> 33
}

/// A Cassandra token ring: each node owns the ranges that end at its tokens.
///
/// [`Placement::owners`](crate::Placement::owners) follows SimpleStrategy.
#[derive(Clone, Debug)]
pub struct CassandraRing(Points<i64>);

impl CassandraRing {
    /// Creates a ring from the tokens that `nodetool ring` lists. Nodes without tokens are ignored.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if two nodes share a token, [`Error::DuplicateNode`] or [`Error::TooManyPoints`].
    pub fn new(nodes: impl IntoIterator<Item = (NodeId, Vec<i64>)>) -> Result<Self, Error> {
        let mut tokens = Vec::new();
        let mut ids = Vec::new();
        let mut known = BTreeSet::new();
        for (at, (node, own)) in (0..).zip(nodes) {
            if !known.insert(node) {
                return Err(Error::DuplicateNode(node));
            }
            ids.push(node);
            tokens.extend(own.into_iter().map(|token| (token, at)));
            if tokens.len() as u64 > POINTS_MAX {
                return Err(Error::TooManyPoints { points: tokens.len() as u64, max: POINTS_MAX });
            }
        }
        tokens.sort_unstable();
        if let Some(pair) = tokens.windows(2).find(|pair| pair[0].0 == pair[1].0 && pair[0].1 != pair[1].1) {
            return Err(InvalidConfig::new("tokens", pair[0].0, "tokens that no two nodes share").into());
        }
        Ok(Self(Points::new(tokens, ids, cassandra_token)))
    }

    /// The node that owns a token.
    pub fn owner_of(&self, token: i64) -> Option<NodeId> {
        self.0.owner(token)
    }
}

placement!(CassandraRing);

/// Cassandra's NetworkTopologyStrategy: a replication factor per datacenter, on distinct racks where
/// possible.
///
/// ```
/// use quorate_ring::compat::{CassandraReplicas, CassandraRing};
/// use quorate_ring::{Location, NodeId};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let tokens = (1..=4u64).map(|node| (NodeId::new(node), vec![node as i64 * 1_000]));
/// let places = (1..=4u64)
///     .map(|node| (NodeId::new(node), Location::new("dc1", format!("rack{}", node % 2))));
/// let replicas = CassandraReplicas::new(CassandraRing::new(tokens)?, places)?;
/// assert_eq!(replicas.owners(b"key", &[("dc1", 3)])?.len(), 3);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct CassandraReplicas {
    ring: CassandraRing,
    topology: Topology,
}

impl CassandraReplicas {
    /// Creates the strategy from each node's datacenter (as the zone) and rack.
    ///
    /// # Errors
    ///
    /// [`Error::NoZone`] if a node with tokens has no location, or [`Error::DuplicateNode`] if it has two.
    pub fn new(
        ring: CassandraRing,
        places: impl IntoIterator<Item = (NodeId, Location)>,
    ) -> Result<Self, Error> {
        let topology = Topology::new(ring.0.nodes(), places)?;
        Ok(Self { ring, topology })
    }

    /// Returns a partition key's replicas for `(datacenter, replication factor)` pairs, grouped in that
    /// order.
    ///
    /// Each group is the set that Cassandra picks, limited by the datacenter's size. Cassandra's snitch may
    /// order it differently. A datacenter without nodes contributes none, so compute quorums from the
    /// replication factors, not from the result's length.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a datacenter is listed twice.
    pub fn owners(&self, key: &[u8], counts: &[(&str, usize)]) -> Result<Vec<NodeId>, Error> {
        self.owners_of(cassandra_token(key), counts)
    }

    /// Like [`owners`](Self::owners), for a token.
    ///
    /// # Errors
    ///
    /// The errors of [`owners`](Self::owners).
    pub fn owners_of(&self, token: i64, counts: &[(&str, usize)]) -> Result<Vec<NodeId>, Error> {
        self.topology.within(self.ring.0.walk(token), counts)
    }

    /// The underlying ring.
    pub fn ring(&self) -> &CassandraRing {
        &self.ring
    }
}

const C1: u64 = 0x87c3_7b91_1142_53d5;
const C2: u64 = 0x4cf5_ad43_2745_937f;
