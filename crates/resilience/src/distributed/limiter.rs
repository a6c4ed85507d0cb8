//! The public limiter, which adds a lock, a clock and a deadline to a [`State`](super::state::State).

use std::fmt;
use std::sync::Arc;

use quorate_core::NodeId;

use super::Limiters;
use super::lease::Decision;
use super::shared::Limiter;
use super::state::{Check, Waiter};
use crate::error::{InvalidConfig, Rejected};
use crate::rate_limit::{LimiterKey, Quota};

/// A per-key rate limiter whose quota holds for all nodes together. [`Limiters::limiter`] creates it.
///
/// The [module documentation](super#example) has an example. With the feature `http`,
/// `RateLimitLayer::distributed` makes a tower layer of it. Clones are cheap and share the limits. Each keeps
/// its [`Limiters`] running.
///
/// # Guarantees
///
/// Let `held` be 1.5 times [`batch_max`](Self::batch_max) times the number of members. For each key, all
/// nodes together admit at most this much in any interval `t`:
///
/// | Condition | Admitted |
/// |---|---|
/// | The owner answers, also through deploys and changes of members | `burst + rate * t + held` |
/// | The owner crashes | one more `burst` |
/// | A partition | `burst + rate * t + held` on the majority's side, plus the shares of the minority's nodes; one more `burst` if the owner is among those |
/// | Different lists of members | `burst + rate * t` for each node that serves the key, plus `held` |
///
/// While the owner answers, no check is rejected if the key stays within its rate and half its burst. A move
/// of the key, the start and end of a partition, and a missed deadline can each admit a little more for a
/// moment; the [manual](crate::manual::distributed) has the details.
#[doc(alias("global rate limit", "shared rate limit", "cluster-wide rate limit", "Redis"))]
#[derive(Clone)]
pub struct DistributedLimiter {
    pub(super) limiter: Arc<Limiter>,
    pub(super) limiters: Limiters,
}

impl DistributedLimiter {
    /// Takes one permit for `key`. For a single limit, use one key such as `""`.
    ///
    /// If this node has no permit and does not know that the quota is used up, it asks the key's owner and
    /// waits at most [`Config::deadline`](super::Config::deadline). After that, without a majority, or once
    /// its [`Limiters`] has stopped, it decides from its own share of the quota.
    ///
    /// ```
    /// use quorate_resilience::distributed::DistributedLimiter;
    /// use quorate_resilience::error::Rejected;
    ///
    /// async fn admit(limiter: &DistributedLimiter, api_key: &str) -> Result<(), Rejected> {
    ///     limiter.check(api_key).await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`RejectedBy::RateLimited`](crate::error::RejectedBy::RateLimited) with the time until this node expects a
    ///   permit.
    /// - [`RejectedBy::TooManyKeys`](crate::error::RejectedBy::TooManyKeys) if the key is new, and this node or the
    ///   key's owner already tracks [`Config::keys`](super::Config::keys) keys.
    /// - [`RejectedBy::QueueFull`](crate::error::RejectedBy::QueueFull) if 65,536 checks of this key already wait.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future may use up a permit. It does not affect the other checks.
    pub async fn check<K: LimiterKey + ?Sized>(&self, key: &K) -> Result<(), Rejected> {
        let decision = match self.begin(key.hash(self.seed())) {
            Check::Decided(decision) => decision,
            Check::Waiting(waiter) => self.finish(waiter).await,
        };
        decision.map(drop)
    }

    /// Gives `key` a quota of its own, such as its tenant's plan, while the limiter is in use. A further call
    /// changes that quota.
    ///
    /// Call it on each member, because the quota that the key's owner knows applies. Nothing is stored or sent,
    /// so give a new limiter the current quotas with
    /// [`Config::with_key_quota`](super::Config::with_key_quota).
    ///
    /// The key keeps its number of used permits, up to the new burst. So a larger burst is available at once.
    /// Setting the same quota again changes nothing.
    ///
    /// ```
    /// use quorate_resilience::distributed::DistributedLimiter;
    /// use quorate_resilience::error::InvalidConfig;
    /// use quorate_resilience::rate_limit::Quota;
    ///
    /// fn upgrade(limiter: &DistributedLimiter, tenant: &str) -> Result<(), InvalidConfig> {
    ///     limiter.set_key_quota(tenant, Quota::per_second(1_000, 2_000)?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] if [`Config::keys`](super::Config::keys) keys already have their own quota.
    #[doc(alias("plan", "tier", "override"))]
    pub fn set_key_quota<K: LimiterKey + ?Sized>(&self, key: &K, quota: Quota) -> Result<(), InvalidConfig> {
        let key = key.hash(self.seed());
        self.limiter.with_state(|state, now| {
            state.owner.quotas().require_room_for(key, quota)?;
            state.set_quota(now, key, quota);
            Ok(())
        })
    }

    /// Returns `key` to the limiter's [quota](Self::quota). Call it on each member.
    pub fn remove_key_quota<K: LimiterKey + ?Sized>(&self, key: &K) {
        let key = key.hash(self.seed());
        self.limiter.with_state(|state, now| state.set_quota(now, key, self.quota()));
    }

    /// Returns the quota of each key that has none of its own.
    pub fn quota(&self) -> Quota {
        self.limiter.config.quota
    }

    /// Returns the most permits that this node leases in advance for one key, with the current members. For a key
    /// with its own quota, [`Config::batch_max`](super::Config::batch_max) follows that quota.
    pub fn batch_max(&self) -> u32 {
        self.limiter.lock().batch_max()
    }

    /// Returns the member that owns `key`, as far as this node knows. While that member is down, the next one
    /// serves the key.
    pub fn owner<K: LimiterKey + ?Sized>(&self, key: &K) -> NodeId {
        self.limiter.lock().owner.peers.members().owner(key.hash(self.seed()))
    }

    /// Returns the handle that this limiter runs on, for its status and events.
    pub fn limiters(&self) -> &Limiters {
        &self.limiters
    }

    /// The seed with which all nodes hash the keys.
    pub(crate) fn seed(&self) -> u64 {
        self.limiter.id
    }

    /// The quota that this node knows for a key's hash.
    #[cfg(feature = "http")]
    pub(crate) fn quota_of(&self, key: u64) -> Quota {
        self.limiter.lock().owner.quotas().of(key)
    }

    pub(crate) fn begin(&self, key: u64) -> Check {
        let check = self.limiter.with_state(|state, now| state.check(now, key));
        #[cfg(feature = "metrics")]
        if matches!(check, Check::Decided(Err(_))) {
            self.limiter.rejections.increment(1);
        }
        check
    }

    pub(crate) async fn finish(&self, waiter: Waiter) -> Decision {
        let decision = self.wait_for_decision(waiter).await;
        #[cfg(feature = "metrics")]
        if decision.is_err() {
            self.limiter.rejections.increment(1);
        }
        decision
    }

    async fn wait_for_decision(&self, waiter: Waiter) -> Decision {
        let answer = tokio::time::timeout(self.limiter.config.deadline, waiter.decision).await;
        if let Ok(Ok(decision)) = answer {
            return decision;
        }
        let mut state = self.limiter.lock();
        let now = self.limiter.now();
        if answer.is_err() {
            state.note_missed_deadline(now, waiter.key);
        }
        state.check_share(now, waiter.key)
    }
}

impl fmt::Debug for DistributedLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DistributedLimiter({:?}, {})", self.limiter.name, self.quota())
    }
}
