//! The metrics that `docs/metrics.md` in the repository lists.

use metrics::{Gauge, gauge};
use quorate_raft::Config;

use crate::Usage;

pub(super) struct Metrics([Gauge; USAGE.len()]);

impl Metrics {
    pub(super) fn new(config: &Config) -> Self {
        let labels = [("node", config.node.to_string()), ("group", config.group.to_string())];
        Self(USAGE.map(|(name, _)| gauge!(name, &labels)))
    }

    pub(super) fn set(&self, usage: &Usage) {
        self.0.iter().zip(USAGE).for_each(|(gauge, (_, read))| gauge.set(read(usage) as f64));
    }
}

impl Drop for Metrics {
    fn drop(&mut self) {
        self.0.iter().for_each(|gauge| gauge.set(0));
    }
}

type Reading = fn(&Usage) -> u64;

const USAGE: [(&str, Reading); 8] = [
    ("quorate_kv_revision", |usage| usage.revision),
    ("quorate_kv_oldest_revision", |usage| usage.oldest_revision),
    ("quorate_kv_keys", |usage| usage.keys),
    ("quorate_kv_leases", |usage| usage.leases),
    ("quorate_kv_data_bytes", |usage| usage.bytes),
    ("quorate_kv_data_limit_bytes", |usage| usage.limits.bytes_max),
    ("quorate_kv_history_bytes", |usage| usage.history_bytes),
    ("quorate_kv_history_limit_bytes", |usage| usage.limits.history_bytes_max),
];
