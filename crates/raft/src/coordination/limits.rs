//! The limits and the pauses of the lock service.

use std::ops::RangeInclusive;
use std::time::Duration;

pub(super) const TTL: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(24 * 60 * 60);
pub(super) const NAME_BYTES_MAX: usize = 1024;
pub(super) const VALUE_BYTES_MAX: usize = 4096;
/// The most holders and waiters in the cluster. Replicas must agree on it.
pub(super) const CLAIMS_MAX: usize = 10_000;
pub(super) const RELEASE_WAIT: Duration = Duration::from_secs(5);
/// The pause before a failed call is repeated.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);
