//! The quota of each key, as one node knows it.

use std::collections::BTreeMap;

use super::scale::Scale;
use crate::error::InvalidConfig;
use crate::rate_limit::{Quota, require_room};

pub(super) struct Quotas {
    default: Quota,
    /// The keys with another quota.
    own: BTreeMap<u64, Quota>,
    capacity: usize,
}

impl Quotas {
    pub(super) fn new(default: Quota, capacity: usize) -> Self {
        Self { default, own: BTreeMap::new(), capacity }
    }

    pub(super) fn of(&self, key: u64) -> Quota {
        self.own.get(&key).copied().unwrap_or(self.default)
    }

    pub(super) fn scale_of(&self, key: u64) -> Scale {
        Scale(self.of(key))
    }

    pub(super) fn default_scale(&self) -> Scale {
        Scale(self.default)
    }

    pub(super) fn require_room_for(&self, key: u64, quota: Quota) -> Result<(), InvalidConfig> {
        if quota == self.default || self.own.contains_key(&key) {
            return Ok(());
        }
        require_room(self.own.len(), self.capacity)
    }

    pub(super) fn set(&mut self, key: u64, quota: Quota) {
        if quota == self.default {
            self.own.remove(&key);
        } else {
            self.own.insert(key, quota);
        }
    }
}
