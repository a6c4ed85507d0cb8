//! The polls that wait for events, indexed by their keys, so that an event of other keys costs them nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::key_set::{KeySet, common_length};
use crate::types::entry::Index;

pub(super) type WaiterId = u64;

/// A poll that is woken is sent the first index that may concern it, and leaves. So it need not look at the
/// events that it has slept through, which may be gone.
#[derive(Default)]
pub(super) struct Waiters {
    all: BTreeMap<WaiterId, Waiter>,
    /// Each key of a poll starts with one of the prefixes under which it is listed.
    by_prefix: BTreeMap<Bytes, BTreeSet<WaiterId>>,
    by_refresh: BTreeSet<(u64, WaiterId)>,
    last_id: WaiterId,
}

struct Waiter {
    keys: KeySet,
    refresh_at: u64,
    sender: oneshot::Sender<Index>,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Adds a poll that waits for an event of `keys`, or until `refresh_at` bytes have been published.
    pub(super) fn add(&mut self, keys: &KeySet, refresh_at: u64) -> (WaiterId, oneshot::Receiver<Index>) {
        self.last_id += 1;
        let id = self.last_id;
        for prefix in keys.prefixes() {
            self.by_prefix.entry(prefix).or_default().insert(id);
        }
        self.by_refresh.insert((refresh_at, id));
        let (sender, receiver) = oneshot::channel();
        self.all.insert(id, Waiter { keys: keys.clone(), refresh_at, sender });
        (id, receiver)
    }

    pub(super) fn remove(&mut self, id: WaiterId) -> Option<oneshot::Sender<Index>> {
        let Waiter { keys, refresh_at, sender } = self.all.remove(&id)?;
        self.by_refresh.remove(&(refresh_at, id));
        for prefix in keys.prefixes() {
            let Some(ids) = self.by_prefix.get_mut(&prefix) else { continue };
            ids.remove(&id);
            if ids.is_empty() {
                self.by_prefix.remove(&prefix);
            }
        }
        Some(sender)
    }

    pub(super) fn wake_all(&mut self, index: Index) {
        self.by_prefix.clear();
        self.by_refresh.clear();
        for waiter in std::mem::take(&mut self.all).into_values() {
            let _ = waiter.sender.send(index);
        }
    }

    /// Wakes the polls that have one of `keys`.
    pub(super) fn wake_matching(&mut self, mut keys: Vec<&[u8]>, index: Index) {
        let candidates = self.candidates(&keys);
        if candidates.is_empty() {
            return;
        }
        keys.sort_unstable();
        for id in candidates {
            if self.all[&id].keys.contains_any(&keys) {
                self.wake(id, index);
            }
        }
    }

    /// Wakes the polls whose refresh is due once `published` bytes have been published.
    pub(super) fn wake_due(&mut self, published: u64, index: Index) {
        while let Some(&(_, id)) = self.by_refresh.first().filter(|(at, _)| *at <= published) {
            self.wake(id, index);
        }
    }

    fn wake(&mut self, id: WaiterId, index: Index) {
        if let Some(sender) = self.remove(id) {
            let _ = sender.send(index);
        }
    }

    /// The polls that are listed under a prefix of one of `keys`.
    fn candidates(&self, keys: &[&[u8]]) -> BTreeSet<WaiterId> {
        let mut found = BTreeMap::new();
        for key in keys {
            // Each listed prefix of the key that is yet to be found is also a prefix of `rest`.
            let mut rest = *key;
            while let Some((listed, ids)) =
                self.by_prefix.range::<[u8], _>((Unbounded, Included(rest))).next_back()
            {
                let mut length = common_length(listed, rest);
                if length == listed.len() {
                    found.insert(listed, ids);
                    let Some(shorter) = length.checked_sub(1) else { break };
                    length = shorter;
                }
                rest = &rest[..length];
            }
        }
        found.into_values().flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::node::feed::Keys;

    #[test]
    fn an_event_is_compared_only_with_the_polls_of_its_prefixes() {
        let mut waiters = Waiters::default();
        for number in 0..1000 {
            let ranges =
                vec![Keys::prefix(format!("users/{number}/")), Keys::one(format!("locks/{number}."))];
            waiters.add(&KeySet::new(ranges), u64::MAX);
        }
        assert_eq!(waiters.candidates(&[b"", b"jobs/7", b"locks/7", b"users/70", b"users/x/"]).len(), 0);
        assert_eq!(waiters.candidates(&[b"users/7/name", b"locks/8."]).len(), 2);
    }

    fn key() -> impl Strategy<Value = Vec<u8>> {
        vec(prop::sample::select(vec![0u8, 1, 2, 255]), 0..4)
    }

    fn range() -> impl Strategy<Value = Keys> {
        prop_oneof![
            4 => key().prop_map(Keys::one),
            2 => key().prop_map(Keys::prefix),
            2 => (key(), key()).prop_map(|(start, end)| Keys::range(start, end)),
            1 => key().prop_map(Keys::starting_at),
        ]
    }

    proptest! {
        #[test]
        fn exactly_the_polls_that_have_a_key_are_woken(
            polls in vec(prop_oneof![vec(range(), 0..3), vec(key().prop_map(Keys::one), 60)], 0..6),
            keys in vec(key(), 0..3),
        ) {
            let mut waiters = Waiters::default();
            let added = Vec::from_iter(polls.iter().map(|ranges| waiters.add(&KeySet::new(ranges.clone()), 1)));
            waiters.wake_matching(keys.iter().map(Vec::as_slice).collect(), 7);
            for (ranges, (_, mut woken)) in polls.iter().zip(added) {
                let has_key = keys.iter().any(|key| ranges.iter().any(|range| range.contains(key)));
                prop_assert_eq!(woken.try_recv().ok(), has_key.then_some(7));
            }
            waiters.wake_due(1, 8);
            prop_assert!(waiters.is_empty() && waiters.by_prefix.is_empty() && waiters.by_refresh.is_empty());
        }
    }
}
