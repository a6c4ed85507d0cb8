//! Keys with unacknowledged writes, which the leader does not return yet.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::context::Ctx;
use super::entry::{Change, Mark};
use super::followers::Followers;

/// The number of followers that must hold an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Need {
    pub(crate) replicas: usize,
    pub(crate) index: u64,
}

/// The log positions that a read depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visibility {
    /// The position of the snapshot.
    pub(crate) at: Mark,
    /// The last entry that affects these keys or is acknowledged. A later read from there waits for nothing
    /// that can be lost.
    pub(crate) safe: Mark,
    /// The acknowledgement that the read must wait for.
    pub(crate) need: Option<Need>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Tentative {
    /// The last entry that has changed each key.
    keys: BTreeMap<Bytes, Need>,
    /// The same keys, in log order.
    order: VecDeque<(u64, Bytes)>,
    bytes: usize,
    /// The last index when this node started or became the leader. It is unknown which of those entries were
    /// acknowledged.
    inherited: u64,
    /// The last index whose keys were evicted to bound memory.
    forgotten: u64,
}

impl Tentative {
    /// For a leader whose log ends here.
    pub(crate) fn inherit(last: Mark) -> Self {
        Self { inherited: last.index, ..Self::default() }
    }

    /// Tracks the keys of a new entry until this many followers hold it.
    pub(crate) fn changed(&mut self, changes: &[Change], replicas: usize, index: u64) {
        for Change { key, .. } in changes {
            // A slice could keep a larger buffer alive.
            let key = Bytes::copy_from_slice(key);
            self.bytes += KEY_COST + key.len();
            self.order.push_back((index, key.clone()));
            self.keys.insert(key, Need { replicas, index });
        }
        while self.bytes > BYTES_MAX {
            self.forgotten = self.forget_first().unwrap_or(self.forgotten);
        }
    }

    /// Releases the keys of the entries up to the acknowledged `index`.
    pub(crate) fn settled(&mut self, index: u64) {
        while self.order.front().is_some_and(|(first, _)| *first <= index) {
            self.forget_first();
        }
    }

    fn forget_first(&mut self) -> Option<u64> {
        let (index, key) = self.order.pop_front()?;
        self.bytes -= KEY_COST + key.len();
        if self.keys.get(&key).is_some_and(|need| need.index == index) {
            self.keys.remove(&key);
        }
        Some(index)
    }

    /// Returns what a read that starts now depends on. A strict read also waits for inherited entries.
    pub(crate) fn visibility(
        &self,
        cx: &Ctx,
        followers: &Followers,
        keys: &[Bytes],
        after: Option<Mark>,
        is_strict: bool,
    ) -> Visibility {
        let at = cx.log.last();
        let replicas = cx.config.replicas();
        if !cx.is_leader() || replicas == 0 {
            return Visibility { at, safe: at, need: None };
        }
        let Tentative { inherited, forgotten, .. } = *self;
        let settled = followers.acknowledged(cx, replicas);
        // Other reads return inherited entries, because no client awaits their acknowledgement.
        let unknown = if is_strict { forgotten.max(inherited) } else { forgotten };
        let mut safe = settled.max(inherited).max(after.map_or(0, |mark| mark.index));
        let mut need = None;
        let unknown = (unknown > settled).then_some(Need { replicas, index: unknown });
        for own in keys.iter().filter_map(|key| self.keys.get(key).copied().or(unknown)) {
            safe = safe.max(own.index);
            if own.index > followers.acknowledged(cx, own.replicas) {
                let known = need.unwrap_or(own);
                let replicas = known.replicas.max(own.replicas);
                let index = known.index.max(own.index);
                need = Some(Need { replicas, index });
            }
        }
        Visibility { at, safe: cx.log.mark_at(safe), need }
    }
}

/// Beyond this size, reads of untracked keys wait too.
const BYTES_MAX: usize = 8 << 20;
/// The memory that a key uses in addition to its bytes.
const KEY_COST: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_and_evicted_keys_stay_unacknowledged() {
        let mut tentative = Tentative::default();
        let key = |index: u64| Bytes::from(format!("{index:0>4000}"));
        for index in 1..=3000 {
            tentative.changed(&[Change::delete(key(index))], 1, index);
        }
        assert!(tentative.bytes <= BYTES_MAX);
        assert_eq!(tentative.keys.len(), tentative.order.len());
        let remembered = tentative.keys.len() as u64;
        assert!((2000..2100).contains(&remembered));
        assert_eq!(tentative.forgotten, 3000 - remembered);
        // A key that was changed again stays until the later entry is settled.
        tentative.changed(&[Change::delete(key(2999))], 1, 3001);
        tentative.settled(3000);
        assert_eq!(tentative.keys.into_keys().collect::<Vec<_>>(), [key(2999)]);
    }
}
