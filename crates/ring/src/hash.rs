//! The hash functions of the placements. They are frozen: a change needs a new [`PlacementId`].

use core::fmt;
use core::str::FromStr;

use quorate_core::{InvalidConfig, NodeId};
// The function that the specification of `PlacementId` calls `mix`.
pub(crate) use quorate_core::internal::splitmix as mix;
use xxhash_rust::xxh3::xxh3_64;

use crate::Error;

/// A key's 64-bit hash: xxh3-64 with seed 0, as specified by [`PlacementId`].
///
/// Hash a key once and pass it to the `_of` methods of several placements. The hash is not keyed, so an
/// attacker can choose keys that overload one node. For untrusted keys, compute a keyed hash such as SipHash
/// and wrap it with [`new`](Self::new).
///
/// ```
/// use quorate_ring::hashing::KeyHash;
/// assert_eq!(KeyHash::of(b"").get(), 0x2d06_8005_38d3_94c2);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash(u64);

impl KeyHash {
    /// Hashes a key.
    #[inline]
    pub fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }

    /// Wraps an existing hash. Balance depends on it being uniform over all 64 bits.
    #[inline]
    pub const fn new(hash: u64) -> Self {
        Self(hash)
    }

    /// The hash value.
    #[inline]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Debug for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyHash({:016x})", self.0)
    }
}

/// The version of the hash functions and placement rules.
///
/// A version's rules do not change with the crate version, features, platform or byte order. Encodings and
/// digests include it.
///
/// Processes agree on owners if they have the same version, placement type, configuration and members. For
/// example, rings with 160 and 100 virtual nodes per node disagree on many keys. A digest covers all four, so
/// compare digests in a handshake:
///
/// ```
/// use quorate_ring::{Ring, RingConfig};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let (ours, theirs) = (Ring::new([1, 2, 3])?, Ring::new([1, 2])?.with(3)?);
/// assert_eq!(ours.digest(), theirs.digest());
/// let fewer =
///     Ring::with_config(RingConfig { points_per_weight: 100, ..ours.config() }, [1, 2, 3])?;
/// assert_ne!(ours.digest(), fewer.digest());
/// # Ok(())
/// # }
/// ```
///
/// [`Rendezvous`](crate::Rendezvous), [`Maglev`](crate::Maglev) and [`Jump`](crate::Jump) also have digests.
/// [`Anchor`](crate::Anchor) and [`Slots`](crate::Slots) depend on their history, so compare the [`KeyHash`]
/// of their encodings.
///
/// # Version 1
///
/// | Part | Rule |
/// |---|---|
/// | Key hash | xxh3-64 of the key's bytes, seed 0 |
/// | ID of a [`HashRing`](crate::HashRing) node | xxh3-64 of its `Display` text in UTF-8, seed 0 |
/// | Virtual node `j` of node `n` | top 40 bits of the xxh3-64 of `n` then `j`, each a little-endian `u64` |
/// | Ring owner | first virtual node at or after the key hash's top 40 bits, wrapping; the lowest ID wins ties |
/// | Seed of node `n` in other placements | xxh3-64 of `n` as a little-endian `u64` |
///
/// The other placement types specify their rules on their own pages, using two functions:
///
/// - `below(h, n) = floor(h · n / 2⁶⁴)`.
/// - `mix(x)`, the 64-bit MurmurHash3 finaliser with Stafford's variant 13 constants:
///   `x ^= x >> 30; x *= 0xbf58476d1ce4e5b9; x ^= x >> 27; x *= 0x94d049bb133111eb; x ^= x >> 31`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Default)]
#[non_exhaustive]
pub enum PlacementId {
    /// Version 1, based on xxh3-64.
    #[default]
    V1,
}

impl PlacementId {
    /// The name, for handshakes, logs and configuration.
    pub const fn name(self) -> &'static str {
        match self {
            Self::V1 => "quorate-ring/xxh3-64/1",
        }
    }

    /// The numeric code used in encodings.
    pub const fn code(self) -> u16 {
        match self {
            Self::V1 => 1,
        }
    }

    /// The inverse of [`code`](Self::code), or `None` for an unknown code.
    pub const fn from_code(code: u16) -> Option<Self> {
        match code {
            1 => Some(Self::V1),
            _ => None,
        }
    }
}

impl fmt::Display for PlacementId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Parses the [name](PlacementId::name).
impl FromStr for PlacementId {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        if name != Self::V1.name() {
            return Err(InvalidConfig::new("placement", name, "`quorate-ring/xxh3-64/1`").into());
        }
        Ok(Self::V1)
    }
}

/// The position of a node's virtual node with this index, before truncation to 40 bits.
#[inline]
pub(crate) fn point_hash(node: NodeId, point: u32) -> u64 {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&node.get().to_le_bytes());
    bytes[8..].copy_from_slice(&u64::from(point).to_le_bytes());
    xxh3_64(&bytes)
}

/// A node's seed, for placements without virtual nodes.
pub(crate) fn node_seed(node: NodeId) -> u64 {
    xxh3_64(&node.get().to_le_bytes())
}

/// A number below `bound`, from the upper bits of a hash (Lemire 2019, "Fast random integer generation in
/// an interval", without the rejection: the bias is `bound` in 2⁶⁴).
#[inline]
pub(crate) const fn below(hash: u64, bound: u32) -> u32 {
    ((hash as u128 * bound as u128) >> 64) as u32
}
