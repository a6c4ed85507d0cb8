//! The range of keys that a subscription follows.

use bytes::Bytes;
use quorate_core::internal::prefix_end;

/// A set of keys: one key, a prefix or a range, in bytewise order. Text and bytes convert to one key.
///
/// ```
/// use quorate_raft::feed::Keys;
///
/// assert!(Keys::prefix("users/").contains("users/7"));
/// assert!(!Keys::from("users/").contains("users/7"));
/// assert!(!Keys::range("a", "c").contains("c"));
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Keys {
    pub(crate) start: Bytes,
    pub(crate) end: Option<Bytes>,
}

impl Keys {
    /// All keys.
    pub fn all() -> Self {
        Self::starting_at("")
    }

    /// One key.
    pub fn one(key: impl AsRef<[u8]>) -> Self {
        let end = Bytes::from([key.as_ref(), &[0]].concat());
        Self { start: end.slice(..end.len() - 1), end: Some(end) }
    }

    /// The keys that start with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let prefix = prefix.as_ref();
        Self { end: prefix_end(prefix).map(Bytes::from), ..Self::starting_at(prefix) }
    }

    /// The keys from `start` up to but not including `end`. There are none unless `start < end`.
    pub fn range(start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Self {
        Self { end: Some(Bytes::copy_from_slice(end.as_ref())), ..Self::starting_at(start) }
    }

    /// `start` and all greater keys.
    pub fn starting_at(start: impl AsRef<[u8]>) -> Self {
        Self { start: Bytes::copy_from_slice(start.as_ref()), end: None }
    }

    /// The inclusive lower bound.
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    /// The exclusive upper bound, if there is one.
    pub fn end(&self) -> Option<&[u8]> {
        self.end.as_deref()
    }

    /// Whether the set has this key.
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        self.start() <= key.as_ref() && self.end().is_none_or(|end| key.as_ref() < end)
    }
}

impl<K: AsRef<[u8]>> From<K> for Keys {
    fn from(key: K) -> Self {
        Self::one(key)
    }
}
