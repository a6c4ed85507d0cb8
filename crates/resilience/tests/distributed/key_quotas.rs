//! A key with its tenant's plan.

use std::time::Duration;

use quorate_resilience::distributed::{Config, DistributedLimiter, Handle, Limiters};
use quorate_resilience::rate_limit::Quota;
use tokio::time::sleep;

use super::{Fleet, KEY, NODES};
use crate::fixture::SECOND;

fn per_day(permits: u32) -> Quota {
    Quota::new(permits, Duration::from_secs(86_400), permits).unwrap()
}

fn set_on_all(fleet: &Fleet, quota: Quota) {
    for limiter in &fleet.limiters {
        limiter.set_key_quota(KEY, quota).unwrap();
    }
}

/// Makes `checks` checks on the nodes in turn, and counts those that are admitted.
async fn admitted(limiters: &[DistributedLimiter], key: &str, checks: usize) -> u32 {
    let mut admitted = 0;
    for limiter in limiters.iter().cycle().take(checks) {
        admitted += u32::from(limiter.check(key).await.is_ok());
    }
    admitted
}

#[tokio::test(start_paused = true)]
async fn a_change_of_plan_applies_at_once_and_keeps_the_used_permits() {
    let fleet = Fleet::new(per_day(5));
    fleet.ready().await;
    assert_eq!(admitted(&fleet.limiters, KEY, 100).await, 5);
    set_on_all(&fleet, per_day(40));
    assert_eq!(admitted(&fleet.limiters, KEY, 100).await, 35);
    assert_eq!(admitted(&fleet.limiters, "bob", 100).await, 5);
    set_on_all(&fleet, per_day(40));
    assert_eq!(admitted(&fleet.limiters, KEY, 100).await, 0);

    for limiter in &fleet.limiters {
        limiter.remove_key_quota(KEY);
    }
    assert_eq!(admitted(&fleet.limiters, KEY, 100).await, 0);
    sleep(86_400 * SECOND).await;
    assert_eq!(admitted(&fleet.limiters, KEY, 100).await, 5);
    assert!(fleet.limiters.iter().all(|limiter| limiter.limiters().status().problems.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_busy_key_gets_its_own_rate_and_batches() {
    let fleet = Fleet::new(per_day(5));
    set_on_all(&fleet, Quota::per_second(1_000, 1_000).unwrap());
    fleet.ready().await;
    let within = fleet.offer(500, [1; 5], 4 * SECOND).await;
    assert_eq!(within.admitted.len(), 2_000);
    assert!(within.messages < 500, "{}", within.messages);

    set_on_all(&fleet, Quota::per_second(100, 10).unwrap());
    let above = fleet.offer(500, [1; 5], 4 * SECOND).await.admitted.len();
    assert!((380..=450).contains(&above), "{above}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_learns_of_an_upgrade_before_the_owner_does_not_keep_the_old_wait() {
    let fleet = Fleet::new(per_day(1));
    fleet.ready().await;
    let pro = Quota::per_second(10, 10).unwrap();
    let early = &fleet.limiters[fleet.other()];
    early.set_key_quota(KEY, pro).unwrap();
    early.check(KEY).await.unwrap();
    early.check(KEY).await.unwrap_err();
    set_on_all(&fleet, pro);
    sleep(SECOND / 10).await;
    early.check(KEY).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_used_permits_of_a_plan_move_with_the_key() {
    let mut fleet = Fleet::new(Quota::per_second(1, 5).unwrap());
    set_on_all(&fleet, per_day(40));
    fleet.ready().await;
    assert_eq!(admitted(&fleet.limiters, KEY, 30).await, 30);
    sleep(60 * SECOND).await;
    let owner = fleet.limiters.remove(fleet.owner());
    owner.limiters().shutdown().await;
    assert_eq!(admitted(&fleet.limiters, KEY, 100).await, 10);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_majority_admits_its_share_of_the_plan() {
    let fleet = Fleet::new(per_day(5));
    set_on_all(&fleet, per_day(50));
    fleet.ready().await;
    let alone = fleet.other();
    fleet.network.isolate((alone as u64 + 1).into());
    assert_eq!(admitted(&fleet.limiters[alone..=alone], KEY, 100).await, 10);
}

#[tokio::test(start_paused = true)]
async fn the_own_quotas_are_bounded() {
    let mut config = Config::new(per_day(5));
    config.keys = 1;
    let limiter = Fleet::new(config).limiters.remove(0);
    limiter.set_key_quota("first", per_day(6)).unwrap();
    limiter.set_key_quota("first", per_day(7)).unwrap();
    assert_eq!(limiter.set_key_quota("second", per_day(6)).unwrap_err().field(), "keys");
    limiter.remove_key_quota("first");
    limiter.set_key_quota("second", per_day(6)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_the_owner_renews_no_plan_that_is_in_the_config() {
    let config = Config::new(per_day(5)).with_key_quota(KEY, per_day(40));
    let mut fleet = Fleet::new(config.clone());
    fleet.ready().await;
    assert_eq!(admitted(&fleet.limiters, KEY, 30).await, 30);
    let owner = fleet.owner();
    fleet.limiters[owner].limiters().shutdown().await;
    let restarted = Limiters::start(fleet.links[owner].clone(), NODES).unwrap();
    fleet.limiters[owner] = restarted.limiter("api", config).unwrap();
    restarted.ready().await;
    sleep(5 * SECOND).await;
    assert_eq!(admitted(&fleet.limiters, KEY, 100).await, 10);
}
