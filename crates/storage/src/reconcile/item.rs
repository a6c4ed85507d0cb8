use std::fmt;
use std::hash::Hasher;

use quorate_core::internal::splitmix;
use siphasher::sip128::{Hasher128, SipHasher13};

/// The hash key for items, which prevents crafted collisions.
///
/// Replicas that reconcile must share it. Changing it requires new summaries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Secret([u8; 16]);

impl Secret {
    /// Creates a secret. Use bytes from a secure random number generator.
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Hashes one version of a key into an item, with one SipHash-1-3.
    ///
    /// `position` is the key's position on the hash ring, which groups nearby differences. `version` must
    /// differ between versions of the key; a record digest works.
    pub fn item(&self, position: u64, key: &[u8], version: u128) -> Item {
        let mut hasher = self.hasher();
        hasher.write(&version.to_le_bytes());
        hasher.write(key);
        let hash = hasher.finish128();
        let range = position & RANGE_BITS;
        Item { symbol: Symbol(range | (hash.h1 & !RANGE_BITS)), mark: hash.h2 }
    }

    /// Identifies the secret without revealing it.
    pub(super) fn id(&self) -> u64 {
        let mut hasher = self.hasher();
        hasher.write(b"which secret");
        hasher.finish128().h1
    }

    fn hasher(&self) -> SipHasher13 {
        SipHasher13::new_with_key(&self.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The hashes of one version of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Item {
    /// The item's ID in a session.
    pub symbol: Symbol,
    pub(super) mark: u64,
}

/// An item's 64-bit ID. Its top six bits come from the key's ring position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Symbol(pub(super) u64);

impl Symbol {
    /// The hash range that contains the key, from 0 to 63.
    pub const fn range(self) -> usize {
        (self.0 >> (64 - RANGES.trailing_zeros())) as usize
    }

    /// Enough bits to identify an item to the side that holds it. A collision is harmless.
    pub(super) const fn prefix(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// The checksum that shows a coded symbol to hold a single item. It is nonlinear, or a sum of several
    /// would pass.
    pub(super) const fn check(self) -> u32 {
        (splitmix(self.0) >> 32) as u32
    }
}

/// The number of ranges in the hash space.
pub(super) const RANGES: usize = 64;
const RANGE_BITS: u64 = !(u64::MAX >> RANGES.trailing_zeros());
