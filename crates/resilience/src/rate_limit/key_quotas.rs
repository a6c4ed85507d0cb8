//! The limiters of the keys that have a quota of their own.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock};

use super::RateLimiter;
use crate::error::{InvalidConfig, check_rules};
use crate::sync::CachePadded;

/// A bounded map from key hashes to limiters. Until the first is added, a lookup is one load.
pub(super) struct KeyQuotas {
    shards: OnceLock<Box<[CachePadded<RwLock<Shard>>]>>,
    count: AtomicUsize,
    capacity: usize,
}

type Shard = BTreeMap<u64, Box<RateLimiter>>;

impl KeyQuotas {
    pub(super) fn new(capacity: usize) -> Self {
        Self { shards: OnceLock::new(), count: AtomicUsize::new(0), capacity }
    }

    #[cfg(all(feature = "http", feature = "distributed"))]
    pub(super) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    /// Runs `work` on the key's own limiter, if it has one.
    #[inline]
    pub(super) fn with<T>(&self, hash: u64, work: impl FnOnce(&RateLimiter) -> T) -> Option<T> {
        let shard = self.shards.get()?[index_of(hash)].read().unwrap_or_else(PoisonError::into_inner);
        shard.get(&hash).map(|limiter| work(limiter))
    }

    /// Gives the key the limiter that `replace` makes from its current one. The key's checks wait meanwhile.
    pub(super) fn set(
        &self,
        hash: u64,
        replace: impl FnOnce(Option<&RateLimiter>) -> RateLimiter,
    ) -> Result<(), InvalidConfig> {
        let shards = self.shards.get_or_init(|| (0..SHARDS).map(|_| CachePadded::default()).collect());
        let mut shard = shards[index_of(hash)].write().unwrap_or_else(PoisonError::into_inner);
        if !shard.contains_key(&hash) {
            if let Err(error) = require_room(self.count.fetch_add(1, Ordering::Relaxed), self.capacity) {
                self.count.fetch_sub(1, Ordering::Relaxed);
                return Err(error);
            }
        }
        let limiter = replace(shard.get(&hash).map(Box::as_ref));
        shard.insert(hash, Box::new(limiter));
        Ok(())
    }

    /// Passes the key's own limiter to `settle`, and forgets it. The key's checks wait meanwhile.
    pub(super) fn remove(&self, hash: u64, settle: impl FnOnce(&RateLimiter)) {
        let Some(shards) = self.shards.get() else { return };
        let mut shard = shards[index_of(hash)].write().unwrap_or_else(PoisonError::into_inner);
        if let Some(limiter) = shard.remove(&hash) {
            self.count.fetch_sub(1, Ordering::Relaxed);
            settle(&limiter);
        }
    }
}

/// Checks that a limiter for `keys` keys, of which `count` have their own quota, has room for another.
pub(crate) fn require_room(count: usize, keys: usize) -> Result<(), InvalidConfig> {
    check_rules([("keys", &keys, "at least the number of keys with their own quota", count < keys)])
}

fn index_of(hash: u64) -> usize {
    (hash % SHARDS) as usize
}

/// Enough that threads with different keys seldom share a lock.
const SHARDS: u64 = 64;
