//! Ranges of keys, and the pages of their scans.

use std::ops::{Range, RangeFrom, RangeFull, RangeInclusive, RangeTo};

use bytes::Bytes;
use quorate_core::internal::prefix_end;

/// A range of keys in byte order, for `scan_range` on a keyspace handle.
///
/// Rust's ranges convert to it, such as `"a".."m"`, `"m"..` and `..`.
///
/// ```
#[doc = include_str!("../doctest_setup.txt")]
/// let profiles = store.last_writer(PROFILES)?;
/// for key in ["admins/ada", "admins/bob", "users/eve"] {
///     profiles.put(key, "active").await?;
/// }
/// let mut admins = Vec::new();
/// let mut rest = Some(KeyRange::prefix("admins/"));
/// while let Some(range) = rest {
///     let page = profiles.scan_range(range, 100).await?;
///     admins.extend(page.entries.into_iter().map(|(key, _status)| key));
///     rest = page.rest;
/// }
/// assert_eq!(admins, ["admins/ada", "admins/bob"]);
/// # Ok(()) }
/// ```
#[doc(alias("prefix scan", "range scan"))]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyRange {
    pub(in crate::store) start: Bytes,
    /// Exclusive; `None` for the end of the keyspace.
    pub(in crate::store) end: Option<Bytes>,
}

impl KeyRange {
    /// All keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let start = prefix.into();
        let end = prefix_end(&start).map(Bytes::from);
        Self { start, end }
    }

    /// The lowest key of the range. For the rest of a scan, it can serve as a cursor.
    pub fn start(&self) -> &Bytes {
        &self.start
    }

    /// The part of the range from `key` on, to resume a scan at a cursor. It never extends the range.
    #[must_use]
    pub fn starting_at(self, key: impl Into<Bytes>) -> Self {
        Self { start: self.start.max(key.into()), end: self.end }
    }

    /// Whether the key is in the range.
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        let key = key.as_ref();
        *key >= *self.start && self.end.as_ref().is_none_or(|end| *key < **end)
    }
}

impl<K: Into<Bytes>> From<Range<K>> for KeyRange {
    fn from(range: Range<K>) -> Self {
        Self { start: range.start.into(), end: Some(range.end.into()) }
    }
}

impl<K: Into<Bytes>> From<RangeInclusive<K>> for KeyRange {
    fn from(range: RangeInclusive<K>) -> Self {
        let (start, last) = range.into_inner();
        Self { start: start.into(), end: Some(quorate_storage::internal::keys::after(&last.into())) }
    }
}

impl<K: Into<Bytes>> From<RangeFrom<K>> for KeyRange {
    fn from(range: RangeFrom<K>) -> Self {
        Self { start: range.start.into(), end: None }
    }
}

impl<K: Into<Bytes>> From<RangeTo<K>> for KeyRange {
    fn from(range: RangeTo<K>) -> Self {
        Self { start: Bytes::new(), end: Some(range.end.into()) }
    }
}

impl From<RangeFull> for KeyRange {
    fn from(_: RangeFull) -> Self {
        Self { start: Bytes::new(), end: None }
    }
}

/// One page of the scan of a [`KeyRange`]. It has the guarantees of a [`Page`](super::Page).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RangePage<V> {
    /// Keys and values. A page can be short or empty before the end, if it covers deleted keys or large
    /// values.
    pub entries: Vec<(Bytes, V)>,
    /// The range for the next page, or `None` at the end.
    pub rest: Option<KeyRange>,
}
