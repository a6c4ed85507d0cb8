//! A bulkhead's settings.

use std::time::Duration;

use super::LIMIT_MAX;
use crate::error::{InvalidConfig, check_rules};

/// Configuration for a [`Bulkhead`](crate::bulkhead::Bulkhead).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BulkheadConfig {
    /// Maximum calls in flight, 1 to 2^31 - 1. Size it as throughput times latency (Little's law).
    /// Default: 64.
    pub limit: u32,
    /// Wait queue capacity, up to 1,000,000; zero disables waiting. Default: 64.
    ///
    /// Partitions split it by weight, rounded down, with at least one slot each. A queue absorbs bursts;
    /// under sustained overload it only adds latency.
    pub queue: usize,
    /// Weights of up to 1,024 partitions, each 1 to 1,000,000. Default: empty, meaning one partition.
    pub weights: Vec<u32>,
    /// How long permits stay reserved for a partition that was rejected below its share, up to 1 hour.
    /// Default: 1 s.
    ///
    /// Set it to the clients' retry delay. For a partition that retries more slowly, the reservation grows to
    /// twice its observed delay, up to 60 times this value. Zero disables reservations.
    pub reclaim: Duration,
}

impl Default for BulkheadConfig {
    fn default() -> Self {
        Self { limit: 64, queue: 64, weights: Vec::new(), reclaim: Duration::from_secs(1) }
    }
}

impl BulkheadConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        let bad_weight = self.weights.iter().copied().find(|weight| !(1..=1_000_000).contains(weight));
        check_rules([
            ("limit", &self.limit, "1 to 2^31 - 1", (1..=LIMIT_MAX).contains(&self.limit)),
            ("queue", &self.queue, "at most 1,000,000", self.queue <= 1_000_000),
            ("weights", &self.weights.len(), "at most 1,024 values", self.weights.len() <= 1_024),
            ("weights", &bad_weight.unwrap_or(1), "1 to 1,000,000 each", bad_weight.is_none()),
            ("reclaim", &self.reclaim, "at most an hour", self.reclaim <= Duration::from_secs(3600)),
        ])
    }
}
