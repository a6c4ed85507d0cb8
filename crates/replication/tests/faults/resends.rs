//! Retransmission to replicas that are slow to answer.

use std::time::Duration;

use quorate_replication::{Action, Context, Level};

use crate::cluster::{Cluster, LATEST, key, plain};

/// The messages and bytes that an operation sends to two silent replicas in its five seconds.
fn traffic(action: Action) -> (u64, u64) {
    let mut cluster = Cluster::new(3, 1, plain);
    cluster.run_for(Duration::from_secs(1));
    cluster.cut = vec![(1, 2), (1, 3)];
    (cluster.sent, cluster.sent_bytes) = (0, 0);
    cluster.call(1, &key(LATEST, "k"), action).expect_err("no quorum answers");
    (cluster.sent, cluster.sent_bytes)
}

#[test]
fn resends_back_off() {
    let (messages, _) = traffic(Action::Read { level: Level::QUORUM });
    assert!((6..=20).contains(&messages), "{messages} messages");
}

#[test]
fn resends_of_a_large_value_stay_below_ten_megabits_per_second() {
    let value = Some(vec![0; 500_000].into());
    let (_, bytes) = traffic(Action::Put { level: Level::QUORUM, value, context: Context::default() });
    assert!((2_000_000..5 * 1_250_000).contains(&bytes), "{bytes} bytes");
}
