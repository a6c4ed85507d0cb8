//! The permits that a node holds for one key, and the checks that wait for more.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::Time;
use tokio::sync::oneshot;

use super::bucket::Bucket;
use super::config::{LEASE_TIME, RETRY_INTERVAL};
use super::scale::Scale;
use super::wire::{Ask, Grant};
use crate::error::{Rejected, RejectedBy};

pub(crate) type Decision = Result<Admitted, Rejected>;

#[derive(Clone, Copy)]
pub(crate) struct Admitted {
    /// An estimate of the key's remaining burst.
    #[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only quota headers show it"))]
    pub(crate) remaining: u32,
}

/// What follows from a key's quota and the members.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub(super) scale: Scale,
    pub(super) members: u32,
    pub(super) batch_max: u32,
}

impl Terms {
    /// The most permits that a node holds in advance.
    fn held_max(self) -> u32 {
        self.batch_max + self.batch_max / 2
    }
}

#[derive(Default)]
pub(super) struct Lease {
    /// Permits that can be used now.
    ready: u32,
    /// The owner has no permit before this time.
    exhausted_until: Time,
    /// Whether the reason for `exhausted_until` is the owner's full table, and not the key's quota.
    is_owner_full: bool,
    remaining_at_owner: u32,
    /// The checks since the key was last idle.
    checks: u32,
    last_check: Time,
    /// This node's share of the quota, for use without the owner.
    share: Bucket,
    /// The checks that the share has admitted while the owner's answer was late. Its next permits repay them.
    debt: u32,
    /// Whether the owner has lacked the permits to repay `debt`.
    is_overdrawn: bool,
    /// The checks since the last grant that were rejected while the owner's answer was late.
    late_rejections: u32,
    waiters: VecDeque<oneshot::Sender<Decision>>,
    /// Whether the key is in a request, or queued for one.
    pub(super) is_requested: bool,
}

impl Lease {
    /// Whether forgetting the key would lose nothing but its debt.
    pub(super) fn is_unused(&self, scale: Scale, now: Time) -> bool {
        self.is_idle(now) && !self.is_requested && self.share.is_full(scale, now)
    }

    /// Moves the lease from the quota `before` to new terms.
    pub(super) fn change_quota(&mut self, before: Scale, terms: Terms, now: Time) {
        self.share.rescale(before, terms.scale, now);
        self.ready = self.ready.min(terms.held_max());
        self.forget_exhaustion();
    }

    pub(super) fn has_debt(&self) -> bool {
        self.debt > 0
    }

    pub(super) fn count_check(&mut self, now: Time) {
        if self.is_idle(now) {
            self.ready = 0;
            self.checks = 0;
        }
        self.checks = self.checks.saturating_add(1);
        self.last_check = now;
    }

    /// Decides a check from what the owner has said. `None` means that the owner must be asked.
    pub(super) fn decide(&mut self, now: Time) -> Option<Decision> {
        if self.ready > 0 {
            self.ready -= 1;
            return Some(Ok(Admitted { remaining: self.ready.saturating_add(self.remaining_at_owner) }));
        }
        if now < self.exhausted_until {
            if self.is_owner_full {
                return Some(Err(too_many_keys()));
            }
            return Some(Err(limited(self.exhausted_until.since(now))));
        }
        None
    }

    /// Decides a check without the owner.
    pub(super) fn decide_by_share(&mut self, terms: Terms, now: Time) -> Decision {
        let remaining = self.share.take_share(terms.scale, now, terms.members).map_err(limited)?;
        Ok(Admitted { remaining })
    }

    /// Decides a check whose owner has yet to answer. The share only lends a permit, so it adds nothing to the
    /// quota.
    pub(super) fn decide_on_credit(&mut self, terms: Terms, now: Time) -> Decision {
        let decision =
            if self.is_overdrawn { Err(limited(RETRY_INTERVAL)) } else { self.decide_by_share(terms, now) };
        match decision {
            Ok(_) => self.debt = self.debt.saturating_add(1),
            Err(_) => self.late_rejections = self.late_rejections.saturating_add(1),
        }
        decision
    }

    /// A node without an owner to ask has its share outright.
    pub(super) fn forgive_debt(&mut self) {
        self.debt = 0;
        self.is_overdrawn = false;
    }

    /// Whether to ask the owner without a further check.
    pub(super) fn needs_permits(&mut self) -> bool {
        self.count_waiters() > 0 || (self.debt > 0 && !self.is_overdrawn)
    }

    /// The permits for the debt and for the checks that wait.
    pub(super) fn count_wanted(&mut self) -> u32 {
        self.count_waiters().saturating_add(self.debt)
    }

    /// The permits to lease in advance: a batch if at most half of one is left, and otherwise none.
    ///
    /// A batch grows with the checks that this node has seen, so that a key with few checks leaves no permits
    /// stranded.
    pub(super) fn next_batch(&self, terms: Terms, now: Time) -> u32 {
        let batch = (self.checks / CHECKS_PER_PERMIT).min(terms.batch_max);
        if self.ready <= batch / 2 && now >= self.exhausted_until { batch } else { 0 }
    }

    /// Takes the answer to `ask`.
    pub(super) fn add(&mut self, terms: Terms, now: Time, ask: Ask, grant: Grant) {
        let repaid = self.debt.min(grant.ready);
        self.debt -= repaid;
        self.share.refund_share(terms.scale, repaid, terms.members);
        self.is_overdrawn = self.debt > 0 && grant.ready < ask.waiting;
        self.ready = self.ready.saturating_add(grant.ready - repaid);
        self.remaining_at_owner = grant.remaining;
        self.is_owner_full = grant == Grant::TABLE_FULL;
        if self.is_owner_full {
            self.exhausted_until = now + RETRY_INTERVAL;
        } else if grant.ready < ask.waiting {
            // Counted from the arrival, so the clocks need not agree.
            // An owner that has yet to learn of a larger quota must not block the key for its old interval.
            self.exhausted_until = now + grant.wait.min(terms.scale.time_per_permit());
        }
    }

    /// Makes the next check without a permit ask the owner.
    pub(super) fn forget_exhaustion(&mut self) {
        self.exhausted_until = Time::ZERO;
    }

    /// Queues a check, unless too many wait.
    pub(super) fn wait(&mut self) -> Result<oneshot::Receiver<Decision>, Rejected> {
        if self.waiters.len() >= WAITERS_MAX {
            return Err(Rejected::new(RejectedBy::QueueFull, None));
        }
        let (sender, receiver) = oneshot::channel();
        self.waiters.push_back(sender);
        Ok(receiver)
    }

    /// Counts the checks that wait, and forgets those that were cancelled.
    fn count_waiters(&mut self) -> u32 {
        self.waiters.retain(|waiter| !waiter.is_closed());
        u32::try_from(self.waiters.len()).expect("`wait` limits the waiters")
    }

    /// Decides the waiting checks in order, as far as the lease allows.
    pub(super) fn serve_waiters(&mut self, terms: Terms, now: Time) {
        self.count_waiters();
        while !self.waiters.is_empty() {
            let Some(decision) = self.decide(now) else { break };
            if let Some(waiter) = self.waiters.pop_front() {
                // If the check has just been cancelled, its permit is lost.
                let _ = waiter.send(decision);
            }
        }
        // The permits of cancelled checks must not raise what a node can hold. Those that came too late
        // for their checks are kept for the retries.
        let late = std::mem::take(&mut self.late_rejections);
        self.ready = self.ready.min(terms.held_max().saturating_add(late));
    }

    /// Makes the waiting checks use this node's share.
    pub(super) fn release_waiters(&mut self) {
        self.waiters = VecDeque::new();
    }

    fn is_idle(&self, now: Time) -> bool {
        now.since(self.last_check) > LEASE_TIME
    }
}

fn limited(wait: Duration) -> Rejected {
    Rejected::new(RejectedBy::RateLimited, Some(wait))
}

pub(super) fn too_many_keys() -> Rejected {
    Rejected::new(RejectedBy::TooManyKeys, None)
}

/// A batch has one permit for this many checks of its key on this node.
const CHECKS_PER_PERMIT: u32 = 4;
/// For each key.
const WAITERS_MAX: usize = 1 << 16;
