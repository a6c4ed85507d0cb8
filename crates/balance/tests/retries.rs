//! The retry engine, without connections.

use std::time::Duration;

use quorate_balance::retry::{BudgetConfig, Failure, Outcome, Retrier};
use quorate_balance::{Balancer, Policy, Tried};
use tokio::time::Instant;

#[tokio::test]
async fn three_attempts_reach_the_third_backend_when_two_die() {
    let balancer = Balancer::new(Policy::RoundRobin).unwrap();
    balancer.update(["a:80", "b:80", "c:80"]).unwrap();
    let retrier = Retrier::new(balancer, 3, BudgetConfig::default()).unwrap().for_proxy();
    let (broken, deadline) = (Failure::new(Outcome::Unknown), Instant::now() + Duration::from_secs(60));
    let mut retries = retrier.begin(Tried::new());
    let mut first = retries.pick().unwrap();
    retries.record_failure(&mut first, broken);
    retries.retry(broken, true, deadline).await.unwrap();
    let mut second = retries.pick().unwrap();
    assert!(!retries.record_stale(&mut second, true));
    retries.retry(broken, true, deadline).await.unwrap();
    assert!(![first.name(), second.name()].contains(&retries.pick().unwrap().name()));
}
