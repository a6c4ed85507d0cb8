//! A node's rate limiter through starts and deploys.
#![expect(clippy::unwrap_used, reason = "a test helper panics as its test would")]

use std::time::Duration;

use futures_util::future::join_all;
use quorate::cluster::{Cluster, Error, Handle, TestCluster};
use quorate::resilience::distributed::DistributedLimiter;
use quorate::resilience::rate_limit::Quota;
use tokio::time::{Instant, sleep};

use crate::fixture::{Counter, soon};

const USERS: usize = 40;

async fn daily(node: &Cluster) -> Result<DistributedLimiter, Error> {
    node.rate_limiter("api", Quota::new(1, Duration::from_secs(86_400), 1).unwrap()).await
}

async fn start_app(node: &Cluster) -> Result<DistributedLimiter, Error> {
    node.raft("counter", Counter::<true>::default()).await?;
    daily(node).await
}

/// Three nodes on which each user has used up the quota.
async fn used_up() -> TestCluster<DistributedLimiter> {
    let cluster = TestCluster::start(3, start_app).await.unwrap();
    assert_eq!(admitted(cluster.app(0)).await, USERS);
    cluster
}

async fn admitted(limiter: &DistributedLimiter) -> usize {
    let check = async |user: u64| limiter.check(&user).await;
    join_all((0..USERS as u64).map(check)).await.iter().filter(|result| result.is_ok()).count()
}

/// Waits as a load balancer's probe does, without `Cluster::ready`.
async fn until_healthy(node: &Cluster) {
    while node.health().is_err() {
        sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_node_renews_no_quota_from_the_moment_that_it_is_healthy() {
    let mut cluster = used_up().await;
    let new = cluster.add_node().await.unwrap();
    soon(until_healthy(cluster.node(new))).await;
    assert_eq!(admitted(cluster.app(new)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_deploy_that_adds_a_service_above_the_others_renews_no_quota() {
    let mut cluster = used_up().await;
    let next_release = async |node: &Cluster| {
        node.raft("added", Counter::<true>::default()).await?;
        start_app(node).await
    };
    for number in 0..3 {
        cluster.stop_when_safe(number).await.unwrap();
        cluster.restart_with(number, next_release).await.unwrap();
        cluster.ready().await.unwrap();
        assert_eq!(admitted(cluster.app(number)).await, 0, "on node {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_disk_renews_no_quota_while_the_first_service_awaits_init() {
    let mut cluster = used_up().await;
    let next_release = async |node: &Cluster| {
        node.raft("added", Counter::<true>::default()).await?;
        start_app(node).await
    };
    cluster.stop_when_safe(2).await.unwrap();
    cluster.config_mut(2).may_bootstrap = false;
    cluster.restart_with(2, next_release).await.unwrap();
    cluster.ready().await.unwrap();
    let new = cluster.add_node().await.unwrap();
    cluster.ready().await.unwrap();
    assert_eq!(admitted(cluster.app(new)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_limiter_that_is_created_on_a_ready_node_has_its_buckets_and_keeps_the_node_ready() {
    let start_app = async |node: &Cluster| node.raft("counter", Counter::<true>::default()).await;
    let mut cluster = TestCluster::start(3, start_app).await.unwrap();
    cluster.set_round_trip(Duration::from_millis(60));
    for number in 0..3 {
        daily(cluster.node(number)).await.unwrap();
        assert_eq!(cluster.node(number).health(), Ok(()));
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(admitted(&daily(cluster.node(1)).await.unwrap()).await, USERS);
    cluster.restart(0).await.unwrap();
    cluster.ready().await.unwrap();
    assert_eq!(admitted(&daily(cluster.node(0)).await.unwrap()).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_call_returns_at_once_while_a_member_is_silent() {
    let cluster = used_up().await;
    // No answer arrives within the answer time.
    cluster.set_round_trip(Duration::from_secs(10));
    admitted(cluster.app(1)).await;
    sleep(Duration::from_secs(2)).await;
    assert!(!cluster.app(1).limiters().status().problems.is_empty());
    let began = Instant::now();
    daily(cluster.node(1)).await.unwrap();
    assert_eq!(began.elapsed(), Duration::ZERO);
}

/// Checks one new user after another on each limiter, without end.
async fn keep_checking(limiters: Vec<DistributedLimiter>) {
    for user in 1_000_000_u64.. {
        join_all(limiters.iter().map(|limiter| limiter.check(&user))).await;
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_node_starts_although_members_with_too_short_a_deadline_keep_probing_it() {
    let mut cluster = TestCluster::start(3, start_app).await.unwrap();
    cluster.stop_when_safe(0).await.unwrap();
    // One pass over a member's buckets then takes longer than the pause between two probes.
    let limiter = cluster.app(1).clone();
    join_all((0..30_000_u64).map(async |user| limiter.check(&user).await)).await;
    let round_trip = Duration::from_millis(160);
    cluster.set_round_trip(round_trip);
    tokio::spawn(keep_checking(vec![cluster.app(1).clone(), cluster.app(2).clone()]));

    cluster.config_mut(0).round_trip = round_trip;
    cluster.restart(0).await.unwrap();
    soon(cluster.node(0).ready()).await.unwrap();
    assert_eq!(admitted(cluster.app(0)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_deploy_that_replaces_the_only_service_renews_no_quota() {
    let mut cluster = used_up().await;
    let next_release = async |node: &Cluster| {
        node.raft("added", Counter::<true>::default()).await?;
        start_app(node).await
    };
    for number in 0..3 {
        cluster.stop_when_safe(number).await.unwrap();
        cluster.config_mut(number).removing.push("counter".to_owned());
        cluster.restart_with(number, next_release).await.unwrap();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(admitted(cluster.app(number)).await, 0, "on node {number}");
    }
    cluster.node(0).init(Duration::from_secs(60)).await.unwrap();
    cluster.ready().await.unwrap();
    assert_eq!(admitted(cluster.app(0)).await, 0);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn growing_and_shrinking_reject_nothing_at_90_percent_and_renew_no_quota() {
    let start_both = async |node: &Cluster| {
        start_app(node).await?;
        node.rate_limiter("busy", Quota::per_second(20, 10).unwrap()).await
    };
    let mut cluster = TestCluster::start(3, start_both).await.unwrap();
    cluster.set_round_trip(Duration::from_millis(2));
    assert_eq!(admitted(&daily(cluster.node(0)).await.unwrap()).await, USERS);
    let (serving, targets) = tokio::sync::watch::channel(Vec::<DistributedLimiter>::new());
    let serve_on = |cluster: &TestCluster<DistributedLimiter>, numbers: std::ops::Range<usize>| {
        serving.send_replace(numbers.map(|number| cluster.app(number).clone()).collect());
    };
    serve_on(&cluster, 0..3);
    let load = async {
        for turn in 0.. {
            let limiter = targets.borrow().iter().cycle().nth(turn % 60).unwrap().clone();
            let checks = join_all((0..8_u64).map(async |tenant| limiter.check(&tenant).await));
            let results = tokio::join!(checks, sleep(Duration::from_secs(1) / 18)).0;
            assert!(results.iter().all(Result::is_ok), "{results:?} in turn {turn}");
        }
    };
    let resize = async {
        for _ in 0..3 {
            let new = cluster.add_node().await.unwrap();
            soon(cluster.node(new).ready()).await.unwrap();
            serve_on(&cluster, 0..new + 1);
            assert_eq!(admitted(&daily(cluster.node(new)).await.unwrap()).await, 0, "on node {new}");
        }
        for old in 0..3 {
            serve_on(&cluster, old + 1..6);
            cluster.remove_node(old).await.unwrap();
            sleep(Duration::from_secs(2)).await;
            assert_eq!(admitted(&daily(cluster.node(5)).await.unwrap()).await, 0, "without node {old}");
        }
    };
    tokio::select! {
        biased;
        () = resize => {}
        () = load => {}
    }
}
