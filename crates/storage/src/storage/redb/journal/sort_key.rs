//! The key of the journal's index in memory.

use crate::Key;

/// A key that sorts like a [`Key`], and mostly without reading that key's bytes. Those are scattered over the
/// journal's rows, so each comparison of a search would miss the processor's cache.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct SortKey {
    /// The keyspace and the key's first 20 bytes, big-endian and padded with zeros.
    prefix: [u64; 3],
    pub(super) key: Key,
}

impl From<Key> for SortKey {
    fn from(key: Key) -> Self {
        let mut bytes = [[0; 8]; 3];
        let (keyspace, head) = bytes.as_flattened_mut().split_at_mut(size_of::<u32>());
        keyspace.copy_from_slice(&key.keyspace.get().to_be_bytes());
        let length = head.len().min(key.bytes.len());
        head[..length].copy_from_slice(&key.bytes[..length]);
        Self { prefix: bytes.map(u64::from_be_bytes), key }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::KeyspaceId;

    fn a_key() -> impl Strategy<Value = Key> {
        let bytes = prop::collection::vec(prop_oneof![20 => Just(0_u8), 1 => any::<u8>()], 0..24);
        (255..257_u32, bytes).prop_map(|(keyspace, bytes)| Key::new(KeyspaceId::new(keyspace), bytes))
    }

    proptest! {
        #[test]
        fn it_sorts_like_its_key(one in a_key(), other in a_key()) {
            let order = one.cmp(&other);
            let is_short = one.bytes.len() == other.bytes.len() && one.bytes.len() <= 20;
            let [one, other] = [one, other].map(SortKey::from);
            prop_assert_eq!(one.cmp(&other), order);
            prop_assert!(!is_short || one.prefix.cmp(&other.prefix) == order, "the prefix alone decides");
        }
    }
}
