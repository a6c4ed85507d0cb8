//! The key of a row.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

/// Bytes in their usual order. A short key needs no allocation, and is compared eight bytes at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RowKey(Repr);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Repr {
    /// The key, zeros, and its length.
    Short([u8; SHORT_MAX + 1]),
    Long(Arc<[u8]>),
}

impl RowKey {
    #[inline]
    pub(super) fn concat(head: &[u8], tail: &[u8]) -> Self {
        Self::short(head, tail)
            .unwrap_or_else(|| Self(Repr::Long(head.iter().chain(tail).copied().collect())))
    }

    /// `None` if the key would need an allocation.
    #[inline]
    pub(super) fn short(head: &[u8], tail: &[u8]) -> Option<Self> {
        let mut bytes = [0; SHORT_MAX + 1];
        let len = head.len() + tail.len();
        if len > SHORT_MAX {
            return None;
        }
        bytes[..head.len()].copy_from_slice(head);
        bytes[head.len()..len].copy_from_slice(tail);
        bytes[SHORT_MAX] = len as u8;
        Some(Self(Repr::Short(bytes)))
    }
}

impl From<&[u8]> for RowKey {
    #[inline]
    fn from(key: &[u8]) -> Self {
        Self::short(&[], key).unwrap_or_else(|| Self(Repr::Long(key.into())))
    }
}

impl Deref for RowKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Repr::Short(bytes) => &bytes[..bytes[SHORT_MAX].into()],
            Repr::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for RowKey {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Ord for RowKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let (Repr::Short(own), Repr::Short(others)) = (&self.0, &other.0) else { return (**self).cmp(other) };
        let word =
            |bytes: &[u8], at: usize| u64::from_be_bytes(*bytes[at..].first_chunk().expect("it is in range"));
        let order = |at| word(own, at).cmp(&word(others, at));
        // The last word ends with the length, which orders a key before the same key with more zeros.
        order(0).then_with(|| order(8)).then_with(|| order(16)).then_with(|| order(SHORT_MAX - 7))
    }
}

impl PartialOrd for RowKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// With its length and the variant, such a key is as large as `Bytes`.
const SHORT_MAX: usize = 30;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_compare_as_their_bytes(shared in vec(0..2_u8, 0..36), a in vec(0..2_u8, 0..4), b in vec(0..2_u8, 0..4)) {
            let key = RowKey::concat(&shared, &a);
            let other = RowKey::from(&[&shared[..], &b].concat()[..]);
            prop_assert_eq!(&*key, [&shared[..], &a].concat());
            prop_assert_eq!((key.cmp(&other), key == other), (a.cmp(&b), a == b));
        }
    }
}
