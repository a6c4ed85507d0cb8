//! What five healthy nodes admit, and how many messages they send.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_resilience::distributed::Config;
use quorate_resilience::rate_limit::Quota;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{Fleet, KEY};
use crate::fixture::SECOND;

/// Each node's share of the checks. The first weight is that of a node which does not own the key.
const LOADS: [(&str, [u64; 5]); 3] =
    [("even", [1, 1, 1, 1, 1]), ("skewed", [36, 1, 1, 1, 1]), ("one-node", [1, 0, 0, 0, 0])];

struct Measured {
    /// The admitted checks, as a fraction of the quota or of a smaller load.
    fraction: f64,
    checks_per_message: f64,
}

/// Offers a load to a new fleet, and prints a row.
async fn measure(
    quota: Quota,
    offered: u32,
    (name, mut weights): (&str, [u64; 5]),
    seconds: u32,
) -> Measured {
    let fleet = Fleet::new(quota);
    fleet.ready().await;
    weights.rotate_right(fleet.other());
    let start = Instant::now();
    let tally = fleet.offer(offered, weights, seconds * SECOND).await;
    fleet.assert_bound(&tally, 1.0);
    let admitted = tally.admitted.len() as f64;
    let refilled = f64::from(quota.permits()) * start.elapsed().as_secs_f64();
    assert!(admitted <= f64::from(quota.burst()) + refilled, "no permit is used early");
    let fraction = admitted / f64::from(offered.min(quota.permits()) * seconds);
    let checks_per_message = f64::from(tally.checks) / f64::from(tally.messages);
    println!(
        "{quota}, offered {offered} {name}: admitted {:.1} %, {:.1} checks a message, worst excess {:.0}",
        100.0 * fraction,
        checks_per_message,
        tally.worst_excess(quota.permits().into()),
    );
    Measured { fraction, checks_per_message }
}

async fn assert_targets(quota: Quota, offered: u32, seconds: u32, checks_per_message: f64) {
    for load in LOADS {
        let measured = measure(quota, offered, load, seconds).await;
        assert!((0.95..=1.05).contains(&measured.fraction));
        assert!(measured.checks_per_message > checks_per_message);
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn under_overload_the_quota_is_admitted() {
    assert_targets(Quota::per_second(1_000, 100).unwrap(), 2_000, 5, 1.0).await;
}

#[tokio::test(start_paused = true)]
async fn below_the_quota_the_load_is_admitted_with_few_messages() {
    assert_targets(Quota::per_second(1_000, 100).unwrap(), 800, 15, 15.0).await;
}

/// The table in `docs/benchmarks.md`.
#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_minute_of_each_load_is_admitted_within_five_percent() {
    for quota in [Quota::per_second(10, 20), Quota::per_second(100, 20), Quota::per_second(1_000, 100)] {
        let quota = quota.unwrap();
        for offered in [quota.permits() / 2, quota.permits(), 2 * quota.permits()] {
            for load in LOADS {
                assert!((0.95..=1.05).contains(&measure(quota, offered, load, 60).await.fraction));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_quota_follows_the_load_from_node_to_node() {
    let fleet = Fleet::new(Quota::per_second(1_000, 100).unwrap());
    let mut weights = [1, 0, 0, 0, 0];
    for _ in 0..5 {
        let admitted = fleet.offer(2_000, weights, 2 * SECOND).await.admitted.len();
        assert!((1_900..=2_100).contains(&admitted), "{admitted}");
        weights.rotate_right(1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_quota_is_exact_wherever_its_checks_arrive() {
    let fleet = Fleet::new(Quota::new(10, 60 * SECOND, 10).unwrap());
    let mut nodes = fleet.limiters.iter().cycle();
    for limiter in nodes.by_ref().take(10) {
        limiter.check(KEY).await.unwrap();
    }
    // A client that obeys `retry_after` gets its permit from whichever node it tries next.
    for _ in 0..10 {
        let wait = nodes.next().unwrap().check(KEY).await.unwrap_err().retry_after.unwrap();
        assert!(wait > 5 * SECOND && wait <= 6 * SECOND, "{wait:?}");
        sleep(wait).await;
        nodes.next().unwrap().check(KEY).await.unwrap();
    }
    fleet.limiters[0].check("bob").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn without_batches_no_interval_exceeds_the_quota() {
    let mut config = Config::new(Quota::per_second(100, 10).unwrap());
    config.batch_max = Some(0);
    let fleet = Fleet::new(config);
    let tally = fleet.offer(300, [1; 5], 5 * SECOND).await;
    assert!(tally.admitted.len() >= 500);
    // A permit reaches its check up to a round trip after the owner granted it.
    assert!(tally.worst_excess(100.0) <= 11.0);
}

#[tokio::test(start_paused = true)]
async fn concurrent_checks_share_their_requests() {
    let fleet = Fleet::new(Quota::new(1, 60 * SECOND, 3).unwrap());
    let start = Instant::now();
    let mut checks = JoinSet::new();
    for key in (0..5_000_u64).map(|check| check % 1_000) {
        let limiter = fleet.limiters[0].clone();
        checks.spawn(async move { limiter.check(&key).await.is_ok() });
    }
    let admitted = checks.join_all().await.into_iter().filter(|is_admitted| *is_admitted).count();
    assert_eq!(admitted, 3_000);
    assert!(fleet.messages.load(Ordering::Relaxed) < 5_000 / 20);
    assert!(start.elapsed() < Duration::from_millis(50));
}

#[tokio::test(start_paused = true)]
async fn keys_beyond_the_capacity_are_rejected_until_others_are_idle() {
    let mut config = Config::new(Quota::per_second(1, 2).unwrap());
    config.keys = 4;
    let fleet = Fleet::new(config);
    for first_key in [0_u64, 100] {
        let mut admitted = 0;
        for key in first_key..first_key + 20 {
            admitted += u32::from(fleet.limiters[0].check(&key).await.is_ok());
        }
        assert_eq!(admitted, 4);
        sleep(3 * SECOND).await;
    }
}
