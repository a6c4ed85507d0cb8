//! The token buckets (GCRA) from which a node grants permits.

use std::time::Duration;

use quorate_core::Time;

use super::quotas::Quotas;
use super::scale::Scale;
use super::table::Table;
use super::wire::hand_over::{Page, USAGES_MAX, Usage};
use super::wire::{Ask, Grant};
use crate::rate_limit::Quota;

/// The buckets of the keys that a node serves, and copies of those that it has served or may serve.
pub(super) struct Buckets {
    quotas: Quotas,
    table: Table<Bucket>,
}

impl Buckets {
    pub(super) fn new(quota: Quota, capacity: usize) -> Self {
        Self { quotas: Quotas::new(quota, capacity), table: Table::new(capacity) }
    }

    pub(super) fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    pub(super) fn set_quota(&mut self, now: Time, key: u64, quota: Quota) {
        if let Some(bucket) = self.table.find(key) {
            bucket.rescale(self.quotas.scale_of(key), Scale(quota), now);
        }
        self.quotas.set(key, quota);
    }

    /// A full table evicts the buckets of keys that another node serves.
    pub(super) fn grant(&mut self, now: Time, ask: Ask, is_served: impl Fn(u64) -> bool) -> Grant {
        let quotas = &self.quotas;
        if !self.table.has_room_for(ask.key) {
            self.table.sweep(|key, _| !is_served(key));
        }
        match self.table.find_or_add(ask.key, |key, bucket| bucket.is_full(quotas.scale_of(key), now)) {
            Some(bucket) => bucket.grant(quotas.scale_of(ask.key), now, ask),
            None => Grant::TABLE_FULL,
        }
    }

    /// Copies the buckets that are in use, beginning at the key `first`. It examines a bounded number.
    ///
    /// A message names only the default quota, so each copy gives its used permits at that quota's rate.
    pub(super) fn page(&self, now: Time, first: u64) -> Page {
        let mut entries = self.table.entries_from(first);
        let mut usages = Vec::new();
        let default = self.quotas.default_scale();
        for (key, bucket) in entries.by_ref().take(USAGES_MAX) {
            let scale = self.quotas.scale_of(key);
            let used = default.convert(scale, bucket.used(scale, now));
            if used > 0 {
                usages.push(Usage { key, refill: default.duration_of(used) });
            }
        }
        Page { usages, next: entries.next().map(|(key, _)| key) }
    }

    /// Takes the copy of a bucket from a node with the quota `theirs`. It keeps the number of used permits.
    ///
    /// The emptier bucket wins, so a copy that is repeated or late charges nothing twice.
    pub(super) fn merge(&mut self, now: Time, theirs: Quota, usage: Usage) {
        let quotas = &self.quotas;
        let scale = quotas.scale_of(usage.key);
        let their_ticks = usage.refill.as_nanos() * u128::from(theirs.permits());
        let used = scale.convert(Scale(theirs), their_ticks);
        let full_at = scale.ticks_at(now) + used.min(scale.burst());
        let is_unused = |key, bucket: &Bucket| bucket.is_full(quotas.scale_of(key), now);
        if let Some(bucket) = self.table.find_or_adopt(usage.key, is_unused) {
            bucket.full_at = bucket.full_at.max(full_at);
        }
    }
}

#[derive(Default)]
pub(super) struct Bucket {
    /// When the burst will have refilled, in ticks.
    full_at: u128,
}

impl Bucket {
    pub(super) fn is_full(&self, scale: Scale, now: Time) -> bool {
        self.used(scale, now) == 0
    }

    /// Moves the bucket to another quota. It keeps its number of used permits, up to the new burst.
    pub(super) fn rescale(&mut self, from: Scale, to: Scale, now: Time) {
        self.full_at = to.ticks_at(now) + to.convert(from, self.used(from, now)).min(to.burst());
    }

    /// Takes a permit from one member's share of the quota, whose burst is at least 1. Returns the permits
    /// that remain, or the time until the next.
    pub(super) fn take_share(&mut self, scale: Scale, now: Time, members: u32) -> Result<u32, Duration> {
        let cost = scale.interval() * u128::from(members);
        let burst = scale.burst().max(cost);
        let used = self.used(scale, now) + cost;
        if used > burst {
            return Err(scale.duration_of(used - burst));
        }
        self.full_at = scale.ticks_at(now) + used;
        Ok(u32::try_from((burst - used) / cost).unwrap_or(u32::MAX))
    }

    /// Puts permits back into one member's share.
    pub(super) fn refund_share(&mut self, scale: Scale, permits: u32, members: u32) {
        let ticks = scale.interval() * u128::from(members) * u128::from(permits);
        self.full_at = self.full_at.saturating_sub(ticks);
    }

    /// Serves the checks that wait, and then the batch.
    ///
    /// A batch never takes the last half of the burst, because its permits may stay unused while another node
    /// has checks.
    fn grant(&mut self, scale: Scale, now: Time, ask: Ask) -> Grant {
        let interval = scale.interval();
        let mut used = self.used(scale, now);
        let available = u32::try_from(scale.burst().saturating_sub(used) / interval).unwrap_or(u32::MAX);
        let for_waiting = ask.waiting.min(available);
        let spare = (available - for_waiting).saturating_sub(scale.0.burst().div_ceil(2));
        let ready = for_waiting + ask.batch.min(spare);
        used += interval * u128::from(ready);
        self.full_at = scale.ticks_at(now) + used;
        let wait = scale.duration_of((used + interval).saturating_sub(scale.burst()));
        Grant { ready, reserved: 0, wait, remaining: available - ready }
    }

    fn used(&self, scale: Scale, now: Time) -> u128 {
        self.full_at.saturating_sub(scale.ticks_at(now))
    }
}
