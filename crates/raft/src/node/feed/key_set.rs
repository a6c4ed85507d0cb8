//! The keys of several subscriptions.

use std::sync::Arc;

use bytes::Bytes;

use super::Keys;

/// Disjoint ranges, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KeySet(Arc<[Keys]>);

impl KeySet {
    pub(crate) fn new(mut ranges: Vec<Keys>) -> Self {
        ranges.retain(|range| range.contains(&range.start));
        ranges.sort_unstable_by(|a, b| a.start.cmp(&b.start));
        ranges.dedup_by(|next, earlier| {
            let overlaps = earlier.contains(&next.start);
            if overlaps {
                earlier.end = earlier.end.take().zip(next.end.take()).map(|(a, b)| a.max(b));
            }
            overlaps
        });
        Self(ranges.into())
    }

    /// A superset with short bounds, so that a request stays small.
    pub(crate) fn covering(mut ranges: Vec<Keys>) -> Self {
        for Keys { start, end } in &mut ranges {
            start.truncate(BOUND_BYTES_MAX);
            if let Some(long) = end.take_if(|end| end.len() > BOUND_BYTES_MAX) {
                *end = Keys::prefix(&long[..BOUND_BYTES_MAX]).end;
            }
        }
        Self::new(ranges)
    }

    pub(crate) fn ranges(&self) -> &[Keys] {
        &self.0
    }

    /// A few prefixes, such that each key of the set starts with one of them.
    pub(super) fn prefixes(&self) -> impl Iterator<Item = Bytes> {
        let groups = self.0.chunks(self.0.len().div_ceil(PREFIXES_MAX).max(1));
        groups.map(|group| common_prefix(&group[0].start, group[group.len() - 1].end()))
    }

    /// `keys` must be in order.
    pub(crate) fn contains_any(&self, mut keys: &[&[u8]]) -> bool {
        let mut ranges = self.ranges();
        while let Some(&key) = keys.first() {
            ranges = &ranges[ranges.partition_point(|range| range.end().is_some_and(|end| end <= key))..];
            let Some(range) = ranges.first() else { break };
            if range.start() <= key {
                return true;
            }
            keys = &keys[keys.partition_point(|key| *key < range.start())..];
        }
        false
    }
}

/// A prefix of all keys in `start..end`.
fn common_prefix(start: &Bytes, end: Option<&[u8]>) -> Bytes {
    let Some(end) = end else { return Bytes::new() };
    let length = common_length(start, end);
    match (&start[length..], &end[length..]) {
        // The end is the first key after a longer prefix.
        ([first, ..], [last]) if first.checked_add(1) == Some(*last) => start.slice(..=length),
        _ => start.slice(..length),
    }
}

/// The length of the longest common prefix.
pub(super) fn common_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

const BOUND_BYTES_MAX: usize = 256;
/// Bounds the work of indexing a poll, which is repeated after each of its answers.
const PREFIXES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_set_has_the_keys_of_its_ranges(bounds in vec((0..20u8, 0..22u8), 0..6), mut keys in vec(0..20u8, 0..4), is_long: bool) {
            let key = |last: u8| [vec![255; if is_long { BOUND_BYTES_MAX } else { 0 }], vec![last]].concat();
            let range = |(start, end)| if end < 21 { Keys::range(key(start), key(end)) } else { Keys::starting_at(key(start)) };
            let ranges = Vec::from_iter(bounds.into_iter().map(range));
            keys.sort();
            let keys = Vec::from_iter(keys.into_iter().map(key));
            let keys = Vec::from_iter(keys.iter().map(Vec::as_slice));
            let expected = keys.iter().any(|key| ranges.iter().any(|range| range.contains(key)));
            prop_assert_eq!(KeySet::new(ranges.clone()).contains_any(&keys), expected);
            prop_assert!(KeySet::covering(ranges).contains_any(&keys) >= expected);
        }
    }
}
