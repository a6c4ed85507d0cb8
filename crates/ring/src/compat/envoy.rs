//! Envoy's `ring_hash` and `maglev` load balancers.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use quorate_core::{InvalidConfig, NodeId};
use xxhash_rust::xxh64::xxh64;

use super::points::{Points, placement};
use super::{Server, check_points, servers, total};
use crate::maglev::is_prime;
use crate::{Error, Placement};

/// A ring compatible with Envoy's `ring_hash` load balancer.
///
/// List hosts in Envoy's order, which decides how fractional virtual node counts are rounded. If Envoy hashes
/// a host by name (`use_hostname_for_hashing`) or by its `hash_key` metadata, pass that text to
/// [`Server::portless`].
///
/// Keys are hashed like a single header value. For a policy that combines several, pass the hash to
/// [`owner_of`](Self::owner_of).
#[derive(Clone, Debug)]
pub struct EnvoyRing(Points<u64>);

impl EnvoyRing {
    /// Creates a ring with Envoy's default size limits, 1,024 and 8,388,608 virtual nodes.
    ///
    /// # Errors
    ///
    /// The errors of [`with_bounds`](Self::with_bounds).
    pub fn new(list: impl IntoIterator<Item = Server>) -> Result<Self, Error> {
        Self::with_bounds(1024, 8 << 20, list)
    }

    /// Creates a ring with the given `minimum_ring_size` and `maximum_ring_size`, from 1 to 8,388,608. If
    /// servers outnumber virtual nodes, some get no keys.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for invalid limits or a weight of 0, [`Error::DuplicateNode`] or
    /// [`Error::TooManyPoints`].
    pub fn with_bounds(
        size_min: u32,
        size_max: u32,
        list: impl IntoIterator<Item = Server>,
    ) -> Result<Self, Error> {
        Self::build(|label| xxh64(label, 0), size_min, size_max, list)
    }

    /// Like [`with_bounds`](Self::with_bounds), for `hash_function: MURMUR_HASH_2`. This changes how hosts
    /// are hashed, but not keys.
    ///
    /// # Errors
    ///
    /// The errors of [`with_bounds`](Self::with_bounds).
    pub fn murmur2(
        size_min: u32,
        size_max: u32,
        list: impl IntoIterator<Item = Server>,
    ) -> Result<Self, Error> {
        Self::build(murmur2, size_min, size_max, list)
    }

    fn build(
        hash: impl Fn(&[u8]) -> u64,
        size_min: u32,
        size_max: u32,
        list: impl IntoIterator<Item = Server>,
    ) -> Result<Self, Error> {
        if size_min == 0 || size_min > size_max || size_max > 8 << 20 {
            return Err(InvalidConfig::new(
                "size_min",
                size_min,
                "1 to `size_max`, which must be at most 2^23",
            )
            .into());
        }
        let list = servers(list)?;
        let total = total(&list) as f64;
        let share = |server: &Server| f64::from(server.weight) / total;
        // Envoy computes in doubles. IEEE 754 specifies the rounding of each of these operations exactly.
        let lightest = list.iter().map(share).fold(1.0, f64::min);
        let scale = ((lightest * f64::from(size_min)).ceil() / lightest).min(f64::from(size_max));
        check_points(scale.ceil() as u64 + list.len() as u64)?;
        let mut made = 0.0;
        let mut target = 0.0;
        let mut points = Vec::with_capacity(scale.ceil() as usize);
        for (at, server) in (0..).zip(&list) {
            target += scale * share(server);
            let label = server.address();
            let mut number = 0u32;
            while made < target {
                points.push((hash(format!("{label}_{number}").as_bytes()), at));
                number += 1;
                made += 1.0;
            }
        }
        let ids = list.iter().map(|server| server.id).collect();
        Ok(Self(Points::new(points, ids, |key| xxh64(key, 0))))
    }

    /// Returns the node for a request hash computed as Envoy does.
    pub fn owner_of(&self, hash: u64) -> Option<NodeId> {
        self.0.owner(hash)
    }
}

placement!(EnvoyRing);

/// MurmurHash2 for 64 bits (Appleby 2008) with the seed of GCC's `std::hash`.
fn murmur2(bytes: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let shift = |word: u64| word ^ (word >> 47);
    let word = |bytes: &[u8]| bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
    let mut hash = 0xc70f_6907 ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    let blocks = bytes.chunks_exact(8);
    let rest = blocks.remainder();
    for block in blocks {
        hash = (hash ^ shift(word(block).wrapping_mul(FACTOR)).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        hash = (hash ^ word(rest)).wrapping_mul(FACTOR);
    }
    shift(shift(hash).wrapping_mul(FACTOR))
}

/// A table compatible with Envoy's `maglev` load balancer.
///
/// Servers are sorted by their address text, so the input order does not matter.
#[derive(Clone, Debug)]
pub struct EnvoyMaglev {
    table: Vec<u32>,
    ids: Vec<NodeId>,
}

impl EnvoyMaglev {
    /// Creates a table of Envoy's default size, 65,537.
    ///
    /// # Errors
    ///
    /// The errors of [`with_table`](Self::with_table).
    pub fn new(list: impl IntoIterator<Item = Server>) -> Result<Self, Error> {
        Self::with_table(65_537, list)
    }

    /// Creates a table of `size` entries, a prime from 3 to 5,000,011.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for an invalid size or a weight of 0, [`Error::DuplicateNode`], or
    /// [`Error::TooManyNodes`] if servers outnumber entries.
    pub fn with_table(size: u32, list: impl IntoIterator<Item = Server>) -> Result<Self, Error> {
        if !(3..=5_000_011).contains(&size) || !is_prime(size) {
            return Err(InvalidConfig::new("size", size, "a prime of 3 to 5,000,011").into());
        }
        let mut list: Vec<(String, Server)> =
            servers(list)?.into_iter().map(|server| (server.address(), server)).collect();
        list.sort();
        if list.len() > size as usize {
            return Err(Error::TooManyNodes { nodes: list.len(), max: size as usize });
        }
        let table = fill(u64::from(size), &list);
        Ok(Self { table, ids: list.into_iter().map(|(_, server)| server.id).collect() })
    }

    /// Returns the key's node, or `None` if there are no nodes.
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.owner_of(xxh64(key, 0))
    }

    /// Returns the node for a request hash computed as Envoy does.
    pub fn owner_of(&self, hash: u64) -> Option<NodeId> {
        let entry = self.table.get(self.entry(hash)?)?;
        self.ids.get(*entry as usize).copied()
    }

    fn entry(&self, hash: u64) -> Option<usize> {
        hash.checked_rem(self.table.len() as u64).map(|entry| entry as usize)
    }
}

impl Placement for EnvoyMaglev {
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        EnvoyMaglev::owner(self, key)
    }

    /// Envoy has no replicas. This returns the owner, then the nodes of the following table entries.
    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        let Some(entry) = self.entry(xxh64(key, 0)) else { return };
        let mut seen = vec![false; self.ids.len()];
        let (before, from) = self.table.split_at(entry);
        let walk = from.iter().chain(before).map(|node| *node as usize).chain(0..self.ids.len());
        let new = walk.filter(|node| !std::mem::replace(&mut seen[*node], true));
        owners.extend(new.take(count.min(self.ids.len())).map(|node| self.ids[node]));
    }

    fn len(&self) -> usize {
        self.ids.len()
    }
}

/// A host's progress in filling the table.
struct Entry {
    next: u64,
    skip: u64,
    weight: f64,
    target: f64,
}

fn fill(size: u64, list: &[(String, Server)]) -> Vec<u32> {
    let total: f64 = list.iter().map(|(_, server)| f64::from(server.weight)).sum();
    let mut entries: Vec<Entry> = list
        .iter()
        .map(|(address, server)| Entry {
            next: xxh64(address.as_bytes(), 0) % size,
            skip: xxh64(address.as_bytes(), 1) % (size - 1) + 1,
            weight: f64::from(server.weight) / total,
            target: 0.0,
        })
        .collect();
    let heaviest = entries.iter().map(|entry| entry.weight).fold(0.0, f64::max);
    // Envoy visits every host in every round and skips those ahead of their target. This computes each host's
    // next round with the same comparison. Otherwise a host with a millionth of the weight would cost a
    // million rounds.
    let mut queue: BinaryHeap<Reverse<(u64, usize)>> =
        (0..entries.len()).map(|entry| Reverse((1, entry))).collect();
    let mut table = vec![FREE; if entries.is_empty() { 0 } else { size as usize }];
    for _ in 0..table.len() {
        let Some(mut first) = queue.peek_mut() else { break };
        let (round, number) = first.0;
        let entry = &mut entries[number];
        entry.target += heaviest;
        while table[entry.next as usize] != FREE {
            entry.next = (entry.next + entry.skip) % size;
        }
        table[entry.next as usize] = number as u32;
        *first = Reverse((due(entry, round), number));
    }
    table
}

/// The first round after `round` in which the host's weight times the round has reached its target. The
/// quotient is within one of it, and the product, as Envoy rounds it, decides.
fn due(entry: &Entry, round: u64) -> u64 {
    let near = (entry.target / entry.weight) as u64;
    let mut due = near.saturating_sub(1).max(round + 1);
    while (due as f64) * entry.weight < entry.target {
        due += 1;
    }
    due
}

const FREE: u32 = u32::MAX;
