//! How long splits and merges keep calls waiting, and where the leaders of busy ranges go.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_sharded::{Config, Seed, Status};
use tokio::time::{Instant, sleep};

use crate::cluster::{ShardedCluster, scan};
use crate::store::{Command, ms};

/// The default timing. Sizes are those that the slots declare.
fn with_defaults(config: &mut Config) {
    let mut defaults =
        Config::new(config.raft.node, Seed::new("memory:1,memory:2,memory:3", 3).with_may_bootstrap(true));
    (defaults.simulation_seed, defaults.raft.start_time) = (config.simulation_seed, config.raft.start_time);
    *config = defaults;
}

/// The longest wait of a command for `z` until the cluster has this many ranges.
async fn longest_wait(cluster: &ShardedCluster, ranges: usize, pause: Duration) -> Duration {
    let mut longest = Duration::ZERO;
    let write = async {
        loop {
            let start = Instant::now();
            cluster.client.propose("z", Command::Append(0)).await.unwrap();
            longest = longest.max(start.elapsed());
            sleep(pause).await;
        }
    };
    tokio::select! { biased; _ = cluster.until(|status| status.ranges.len() == ranges) => {}, () = write => {} }
    longest
}

#[tokio::test(start_paused = true)]
async fn a_split_sends_no_data_and_blocks_its_keys_for_a_few_round_trips() {
    let cluster = ShardedCluster::new(3, with_defaults).await;
    cluster.client.propose("z", Command::Pad(100_000)).await.unwrap();
    sleep(ms(3000)).await;
    // One copy of the state would take 45 s.
    cluster.set_faults(|faults| (faults.delay, faults.bandwidth) = (ms(40), Some(20_000)));
    for key in ["a", "z"] {
        cluster.client.propose(key, Command::Resize(10 << 20)).await.unwrap();
    }
    let start = Instant::now();
    let longest = longest_wait(&cluster, 2, ms(50)).await;
    assert!(longest < ms(1000) && start.elapsed() < ms(10_000), "{longest:?} in {:?}", start.elapsed());
    let status = cluster.client.status().await.unwrap();
    assert_eq!(status.ranges[0].partition.replicas().len(), 3);
    assert!(cluster.servers.values().all(|server| quorate_sharded::Handle::health(server).is_ok()));
}

#[tokio::test(start_paused = true)]
async fn a_merge_grows_its_pages_in_spite_of_long_round_trips() {
    let cluster = ShardedCluster::new(3, |config| {
        with_defaults(config);
        config.hot_spots.merge_after = Some(config.hot_spots.sustain);
    })
    .await;
    for key in ["a", "z"] {
        cluster.client.propose(key, Command::Resize(10 << 20)).await.unwrap();
    }
    cluster.until(|status| status.ranges.len() == 2).await;
    cluster.client.propose("z", Command::Pad(100_000)).await.unwrap();
    cluster.set_faults(|faults| faults.delay = ms(40));
    for key in ["a", "z"] {
        cluster.client.propose(key, Command::Resize(1)).await.unwrap();
    }
    let longest = longest_wait(&cluster, 1, ms(50)).await;
    assert!(longest < ms(6000), "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn a_split_that_copies_finishes_on_a_link_that_is_too_slow_for_whole_pages() {
    let cluster = ShardedCluster::new(3, |config| {
        (config.hot_spots.split_bytes, config.hot_spots.merge_bytes) = (1 << 20, 0);
        config.raft.withholds_version = true;
    })
    .await;
    cluster.client.propose("z", Command::Pad(60_000)).await.unwrap();
    cluster.client.propose("z", Command::Resize(1 << 20)).await.unwrap();
    cluster.set_faults(|faults| faults.bandwidth = Some(250_000));
    cluster.client.propose("a", Command::Resize(1 << 20)).await.unwrap();
    cluster.until(|status| status.ranges.len() == 2).await;
    cluster.set_faults(|_| {});
    assert_eq!(scan(&cluster.client).await["z"].history.len(), 60_000);
}

#[tokio::test(start_paused = true)]
async fn busy_ranges_get_different_leaders_and_keep_them() {
    let cluster = ShardedCluster::new(3, |config| {
        (config.hot_spots.merge_load, config.hot_spots.window) = (10, ms(500));
    })
    .await;
    cluster.split(9).await;
    let leaders = |status: &Status| Vec::from_iter(status.ranges.iter().map(|it| it.partition.replicas()[0]));
    let most = |leaders: &[_]| {
        let mut counts = BTreeMap::<_, usize>::new();
        leaders.iter().for_each(|leader| *counts.entry(*leader).or_default() += 1);
        counts.into_values().max().unwrap()
    };
    let before = leaders(&cluster.until(|status| most(&leaders(status)) == 3).await);
    let busy = Vec::from_iter((0..9).filter(|range| before[*range] == before[0]));
    let load = join_all(busy.iter().map(async |range| {
        loop {
            cluster.client.query(format!("{range:02}"), ()).await.unwrap();
            sleep(ms(25)).await;
        }
    }));
    let spread = async {
        let is_spread = |status: &Status| {
            let all = leaders(status);
            most(&Vec::from_iter(busy.iter().map(|range| all[*range]))) == 1 && most(&all) == 3
        };
        let after = leaders(&cluster.until(is_spread).await);
        sleep(ms(10_000)).await;
        assert_eq!(leaders(&cluster.client.status().await.unwrap()), after);
    };
    tokio::select! { biased; () = spread => {}, _ = load => {} }
}

#[tokio::test(start_paused = true)]
async fn a_split_on_a_fast_network_waits_for_no_heartbeat() {
    let cluster = ShardedCluster::new(3, with_defaults).await;
    cluster.set_faults(|faults| faults.delay = ms(1));
    for key in ["a", "z"] {
        cluster.client.propose(key, Command::Resize(10 << 20)).await.unwrap();
    }
    // The clock is paused, so only round trips and timers count. A heartbeat interval is 60 ms.
    let longest = longest_wait(&cluster, 2, ms(10)).await;
    assert!(longest < ms(30), "{longest:?}");
}
