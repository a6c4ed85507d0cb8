use std::fmt;

use bytes::Bytes;
use quorate_core::text::pad;

/// Identifies a keyspace: a namespace of keys that share one consistency mode.
///
/// The mode cannot change after first use. Records carry it, and replicas reject requests that use another
/// mode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(transparent))]
pub struct KeyspaceId(u32);

impl KeyspaceId {
    /// Creates an ID from a number.
    pub const fn new(id: u32) -> Self {
        Self(id)
    }

    /// Derives an ID from a name, in which case matters. `"carts".into()` does the same.
    ///
    /// The ID is a 31-bit hash between 2<sup>31</sup> and `0xfeff_ffff`, so it differs from all smaller
    /// numbers. Two names with one hash would be one keyspace; among 100 names, that has a chance of one in
    /// 400,000.
    ///
    /// ```
    /// use quorate_storage::KeyspaceId;
    ///
    /// const CARTS: KeyspaceId = KeyspaceId::from_name("carts");
    /// assert_eq!(CARTS, "carts".into());
    /// ```
    pub const fn from_name(name: &str) -> Self {
        // 64-bit FNV-1a. The result is stored, so it must never change.
        let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
        let mut at = 0;
        while at < name.len() {
            hash = (hash ^ name.as_bytes()[at] as u64).wrapping_mul(0x100_0000_01b3);
            at += 1;
        }
        // The highest IDs are for internal keyspaces.
        Self(0x8000_0000 + (hash % 0x7f00_0000) as u32)
    }

    /// Returns the number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

/// As [`KeyspaceId::from_name`]. The process also remembers up to 256 such names, which errors show in place
/// of the number.
impl From<&str> for KeyspaceId {
    fn from(name: &str) -> Self {
        let keyspace = Self::from_name(name);
        crate::internal::keyspace_names::remember(keyspace, name);
        keyspace
    }
}

quorate_core::numeric_id!(KeyspaceId(u32), radix 10, label "keyspace ");

impl fmt::Display for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("keyspace {}", self.0))
    }
}

/// A key and its keyspace. Cloning does not copy the bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The key within it, at most [`Key::BYTES_MAX`] bytes.
    pub bytes: Bytes,
}

impl Key {
    /// The maximum key length in bytes.
    pub const BYTES_MAX: usize = 4096;

    /// Creates a key in `keyspace`.
    pub fn new(keyspace: KeyspaceId, bytes: impl Into<Bytes>) -> Self {
        Self { keyspace, bytes: bytes.into() }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.keyspace.0, self.bytes.escape_ascii())
    }
}
