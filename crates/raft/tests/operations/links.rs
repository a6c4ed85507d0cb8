use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_raft::Config;
use quorate_raft::error::Outcome;
use quorate_raft::state_machine::Bytes;
use quorate_transport::faulty::{Faults, LinkQueue};

use super::fleet::{Fleet, pass, three};

fn compacting(id: u64) -> Config {
    let mut config = three(id);
    (config.snapshot_after_bytes, config.snapshot_keep_entries) = (31 << 20, 0);
    config
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn catching_up_sends_the_data_about_once_at_any_speed() {
    use LinkQueue::{ByLane, Fifo};
    let links = [
        (1_000, ByLane, 16),
        (100, ByLane, 16),
        (100, Fifo, 16),
        (100, ByLane, 1),
        (10, Fifo, 16),
        (1, ByLane, 16),
        (1, Fifo, 16),
    ];
    for (config, (megabits, queue, queue_mib)) in
        links.into_iter().flat_map(|link| [three, compacting].map(|config| (config, link)))
    {
        let mut fleet = Fleet::new(0, config);
        fleet.queue_bytes = queue_mib << 20;
        fleet.start(1..=3).await;
        fleet.all_hold(0).await;
        let [leader, a, _] = fleet.roles();
        fleet.kill(a);
        let value = Bytes::from(vec![7; 64 << 10]);
        for _ in 0..512 {
            fleet[leader].propose(value.clone()).await.unwrap();
        }
        pass(1).await;
        let mut faults = Faults::default();
        (faults.bandwidth, faults.queue, faults.delay) =
            (Some(megabits * 125_000), queue, Duration::from_millis(5));
        fleet.links[&leader].faulty.set_peer(a.into(), faults);
        fleet.links[&leader].sent.store(0, Ordering::Relaxed);
        fleet.start([a]).await;
        let commit = fleet[leader].status().commit;
        let limit = Duration::from_secs(5 + 400 / megabits);
        let done =
            tokio::time::timeout(limit, fleet[a].wait(|status| status.applied >= commit)).await.is_ok();
        let ratio = fleet.links[&leader].sent.load(Ordering::Relaxed) as f64 / f64::from(32 << 20);
        println!("{megabits} Mbit/s, {queue:?} queue of {queue_mib} MiB: {ratio:.2}x");
        assert!(done && (1.0..=1.3).contains(&ratio));
    }
}

#[tokio::test(start_paused = true)]
async fn large_proposals_on_a_follower_wait_or_are_refused() {
    for (megabits, queue_mib) in [(10_000, 16), (10_000, 2), (100, 16), (10, 16)] {
        let mut fleet = Fleet::new(0, three);
        fleet.queue_bytes = queue_mib << 20;
        fleet.start(1..=3).await;
        fleet.all_hold(0).await;
        let [_, a, _] = fleet.roles();
        let mut faults = Faults::default();
        (faults.bandwidth, faults.queue) = (Some(megabits * 125_000), LinkQueue::ByLane);
        fleet.links[&a].faulty.set(faults);
        let mut calls = tokio::task::JoinSet::new();
        for node in vec![fleet[a].clone(); 32] {
            calls.spawn(async move { node.propose(vec![0; 1 << 20]).await });
        }
        let errors: Vec<_> = calls.join_all().await.into_iter().filter_map(Result::err).collect();
        assert!(
            errors.iter().all(|error| megabits <= 100 && error.outcome() == Outcome::NotDone),
            "{errors:?}"
        );
        fleet.all_hold(32 - errors.len()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn links_with_only_the_required_methods_run_the_current_protocol() {
    for plain in [vec![2], vec![1, 2, 3]] {
        let mut fleet = Fleet::new(0, three);
        fleet.plain = plain;
        fleet.start(1..=3).await;
        fleet.write(1).await;
        fleet.all_hold(1).await;
        fleet[2].transfer_leadership(2).await.unwrap();

        // These two must not form a second cluster.
        fleet.kill(1);
        for id in [2, 3] {
            fleet.wipe(id);
        }
        fleet.start([2, 3]).await;
        pass(30).await;
        assert!(fleet.has_no_leader());
    }
}

#[cfg(feature = "typed")]
#[test]
fn a_typed_command_with_a_skipped_field_decodes_as_it_was() {
    use quorate_raft::state_machine::{Command, Typed};
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    struct Put {
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl: Option<u8>,
        key: u8,
        value: Vec<u8>,
    }
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    enum Op {
        Batch(Vec<(u8, Option<Put>)>),
        Named(std::collections::BTreeMap<u128, Put>),
        Inline {
            #[serde(skip_serializing_if = "Option::is_none")]
            ttl: Option<u8>,
            key: u8,
            value: Vec<u8>,
        },
    }
    // Without their names, these fields would decode as key 1 and an empty value.
    let operations = |ttl| {
        let put = Put { ttl, key: 0, value: vec![0] };
        [
            Op::Batch(vec![(1, Some(put.clone()))]),
            Op::Named([(1, put.clone())].into()),
            Op::Inline { ttl, key: put.key, value: put.value },
        ]
    };
    for operation in [None, Some(3)].into_iter().flat_map(operations).map(Typed) {
        assert_eq!(operation.encode().and_then(Typed::decode), Ok(operation));
    }
}

#[tokio::test(start_paused = true)]
async fn timers_work_after_400_days() {
    let mut fleet = Fleet::formed(0, three).await;
    tokio::time::advance(Duration::from_secs(400 * 86_400)).await;
    pass(3).await;
    fleet.kill(fleet.roles()[0]);
    fleet.all_hold(1).await;
}
