//! The recorder behind a `Cluster`'s `/metrics` route.

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

/// Returns `None` if the program has installed its own recorder.
pub(crate) fn install() -> Option<PrometheusHandle> {
    let mut builder = PrometheusBuilder::new();
    for name in WITH_BUCKETS {
        builder = builder
            .set_buckets_for_metric(Matcher::Full(name.to_owned()), &BUCKETS_SECONDS)
            .expect("there are buckets");
    }
    builder.install_recorder().ok()
}

/// The other distributions stay summaries. Their quantile series are released, and a name can have only one
/// type.
const WITH_BUCKETS: [&str; 2] =
    ["quorate_raft_commit_duration_seconds", "quorate_raft_sync_duration_seconds"];
const BUCKETS_SECONDS: [f64; 16] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
