use std::fmt;

use bytes::Bytes;
use quorate_core::text::pad;

/// Identifies a keyspace: a namespace of keys that share one consistency mode.
///
/// The mode cannot change after first use. Records carry it, and replicas reject requests that use another mode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(transparent))]
pub struct KeyspaceId(u32);

impl KeyspaceId {
    /// Creates an ID from a number.
    pub const fn new(id: u32) -> Self {
        Self(id)
    }

    /// Returns the number.
    pub const fn get(self) -> u32 {
        self.0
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
