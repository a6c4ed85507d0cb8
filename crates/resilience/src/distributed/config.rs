//! A distributed limiter's settings, and the default size of its batches.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Checkable, InvalidConfig};

use crate::error::check_rules;
use crate::rate_limit::Quota;

/// The settings of a [`DistributedLimiter`](super::DistributedLimiter). A [`Quota`] converts to one with the
/// defaults.
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::distributed::Config;
/// use quorate_resilience::rate_limit::Quota;
///
/// let mut config = Config::new(Quota::per_second(1_000, 200)?);
/// config.deadline = Duration::from_millis(300); // for nodes in several regions
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// Each key's quota, for all nodes together, unless it [has its own](super::DistributedLimiter::set_key_quota).
    /// While the nodes have different quotas, that of a key's owner applies.
    pub quota: Quota,
    /// How long a check waits for its key's owner before it uses this node's share: 1 ms to 10 s. Default:
    /// 100 ms.
    ///
    /// The node repays what such a check takes from its share with the owner's late answer. Allow more than two
    /// round trips, or fewer checks are admitted: a check may have to wait for an earlier request to the same
    /// owner. A node counts as silent if it does not answer within 1 s, or within this time if that is longer.
    #[cfg_attr(
        feature = "serde",
        serde(default = "default_deadline", deserialize_with = "crate::deserialize_duration")
    )]
    pub deadline: Duration,
    /// How many active keys this node tracks: 1 to 2^28. Default: 65,536.
    ///
    /// A new key is rejected with [`RejectedBy::TooManyKeys`](crate::error::RejectedBy::TooManyKeys) if the node
    /// that checks it, or its owner, has no room. A key stays active on its owner until its burst has
    /// refilled, and on a node that checks it for 2 s or more. It takes about 400 bytes.
    #[cfg_attr(feature = "serde", serde(default = "default_keys"))]
    pub keys: usize,
    /// The most permits that this node leases in advance for one key: 0 to 2^24.
    ///
    /// Larger batches need fewer messages, and let more permits be used later than the owner granted them.
    /// With 0, a node holds no permits, and each admitted check asks the owner. A batch never takes the last
    /// half of the burst.
    ///
    /// The default, `None`, follows a member's share of the quota. It is 64 permits or the share of 100 ms,
    /// whichever is more, but at most the share of 2 s. Any setting is capped at half the burst.
    #[cfg_attr(feature = "serde", serde(default))]
    pub batch_max: Option<u32>,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(super) key_quotas: BTreeMap<Vec<u8>, Quota>,
}

impl Config {
    /// Returns the default settings for a quota.
    pub fn new(quota: Quota) -> Self {
        Self {
            quota,
            deadline: default_deadline(),
            keys: default_keys(),
            batch_max: None,
            key_quotas: BTreeMap::new(),
        }
    }

    /// Gives `key` a quota of its own from the limiter's start, before the key's bucket arrives from the other
    /// nodes. [`DistributedLimiter::set_key_quota`](super::DistributedLimiter::set_key_quota) changes that quota
    /// later. For a `u64` key, pass its little-endian bytes.
    #[must_use]
    pub fn with_key_quota(mut self, key: impl AsRef<[u8]>, quota: Quota) -> Self {
        self.key_quotas.insert(key.as_ref().to_vec(), quota);
        self
    }

    /// How long a request waits for its answer. It outlasts a check, so that a slow node is not taken for a
    /// silent one.
    pub(super) fn answer_time(&self) -> Duration {
        self.deadline.max(ANSWER_TIME_MIN)
    }

    /// The largest batch for a key with this quota, in a cluster of this many members.
    pub(super) fn batch_max_for(&self, quota: Quota, members: u32) -> u32 {
        let half_burst = quota.burst() / 2;
        if let Some(batch_max) = self.batch_max {
            return batch_max.min(half_burst);
        }
        let share_of = |time: Duration| {
            let permits = u128::from(quota.permits()) * time.as_nanos() / quota.per().as_nanos();
            u32::try_from(permits / u128::from(members)).unwrap_or(u32::MAX)
        };
        share_of(BUSY_BATCH_TIME)
            .max(EFFICIENT_BATCH)
            .min(share_of(LEASE_TIME))
            .min(BATCH_MAX)
            .min(half_burst)
    }
}

impl From<Quota> for Config {
    fn from(quota: Quota) -> Self {
        Self::new(quota)
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        let deadlines = Duration::from_millis(1)..=Duration::from_secs(10);
        let batch_max = self.batch_max.unwrap_or(0);
        check_rules([
            ("deadline", &self.deadline, "1 ms to 10 s", deadlines.contains(&self.deadline)),
            ("keys", &self.keys, "1 to 2^28", (1..=1 << 28).contains(&self.keys)),
            ("keys", &self.keys, "at least the number of key quotas", self.keys >= self.key_quotas.len()),
            ("batch_max", &batch_max, "0 to 2^24", batch_max <= BATCH_MAX),
        ])
    }
}

fn default_deadline() -> Duration {
    Duration::from_millis(100)
}

fn default_keys() -> usize {
    1 << 16
}

/// How long a node keeps the permits of a key that it does not check.
pub(super) const LEASE_TIME: Duration = Duration::from_secs(2);
/// How long a node waits before it asks again after a failed request or a full table. An owner also counts as
/// slow for this long after a missed deadline.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long a removed member still serves its keys. Each node that gets the new list in this time has their
/// buckets first.
pub(super) const REMOVAL_TIME: Duration = Duration::from_secs(1);
/// A request may need a new connection, and its receiver a round trip to a majority.
const ANSWER_TIME_MIN: Duration = Duration::from_secs(1);
/// The longest that a stop waits for its hand-over.
pub(super) const HAND_OVER_TIME: Duration = Duration::from_secs(5);
/// A batch for which a request and its response are one message in 32 checks.
const EFFICIENT_BATCH: u32 = 64;
/// At a high rate, a batch must outlast a round trip.
const BUSY_BATCH_TIME: Duration = Duration::from_millis(100);
const BATCH_MAX: u32 = 1 << 24;
