use std::collections::HashMap;
use std::fmt;
use std::hash::BuildHasher;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::StoreId;
use quorate_core::text::pad;
use siphasher::sip::SipHasher13;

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

/// Values by key, in no order.
pub(crate) type KeyMap<V> = HashMap<Key, V, KeyHasher>;

/// Hashes with the store's number as the secret: whoever chooses keys can't have them collide.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyHasher(StoreId);

impl KeyHasher {
    pub(crate) const fn new(store: StoreId) -> Self {
        Self(store)
    }
}

impl BuildHasher for KeyHasher {
    type Hasher = SipHasher13;

    fn build_hasher(&self) -> SipHasher13 {
        SipHasher13::new_with_key(&self.0.get().to_le_bytes())
    }
}

/// Returns the smallest key that is greater than `key`.
pub(crate) fn after(key: &Bytes) -> Bytes {
    let mut after = BytesMut::from(&key[..]);
    after.put_u8(0);
    after.freeze()
}
