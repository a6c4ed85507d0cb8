//! The distributed limiter beside one local limiter, on the same arrivals, through random deploys and
//! resizing.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{Rng, Time};
use quorate_resilience::distributed::Handle;
use quorate_resilience::rate_limit::{Quota, RateLimiter};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use super::ONE_WAY_DELAY;
use super::deployment::{ANNOUNCEMENT_GAP, Deployment};
use crate::fixture::SECOND;

const TICK: Duration = Duration::from_millis(10);
const OPERATIONS: u32 = 5;
const NODES_MAX: usize = 7;
const TENANTS: u64 = 4;

struct Tenant {
    key: u64,
    /// A modest tenant sends only what this limiter admits, which has half the burst.
    restraint: Option<RateLimiter>,
    local: RateLimiter,
    admitted_locally: u32,
    checks: JoinSet<bool>,
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "simulation")]
async fn it_admits_what_one_local_limiter_does() {
    for seed in seeds() {
        compare(seed).await;
    }
}

/// `QUORATE_SEEDS` is a count or a range.
fn seeds() -> std::ops::Range<u64> {
    let text = std::env::var("QUORATE_SEEDS").unwrap_or("100".to_owned());
    let (first, end) = text.split_once("..").unwrap_or(("0", &text));
    first.parse().unwrap()..end.parse().unwrap()
}

async fn compare(seed: u64) {
    let mut rng = Rng::from_seed(seed);
    let quotas = [
        Quota::new(20, 86_400 * SECOND, 20),
        Quota::per_second(10, 20),
        Quota::per_second(40, 10),
        Quota::per_second(40, 100),
    ];
    let quota = quotas[seed as usize % quotas.len()].clone().unwrap();
    let deployment = Deployment::new(2 + rng.next_u64() % 4, quota).await;
    let mut tenants = Vec::from_iter((0..TENANTS).map(|number| {
        // One permit is left for the delay between a check and its arrival at the owner.
        let modest = Quota::new(quota.permits() * 9 / 10, quota.per(), quota.burst() / 2 - 1).unwrap();
        Tenant {
            key: rng.next_u64(),
            restraint: (number % 2 == 0).then(|| RateLimiter::new(modest)),
            local: RateLimiter::new(quota),
            admitted_locally: 0,
            checks: JoinSet::new(),
        }
    }));

    let is_done = Cell::new(false);
    let mut operator_rng = Rng::from_seed(rng.next_u64());
    let operator = async {
        let changes = operate(&deployment, quota, &mut operator_rng).await;
        is_done.set(true);
        changes
    };
    let (changes, ()) = tokio::join!(operator, offer(&deployment, &mut tenants, &mut rng, &is_done));

    // Two nodes serve a key from a change until all have heard of it. Nothing else may add or lose a permit.
    let overlap = ANNOUNCEMENT_GAP * NODES_MAX as u32 + 4 * ONE_WAY_DELAY;
    let per_change = overlap.as_secs_f64() * f64::from(quota.permits()) / quota.per().as_secs_f64();
    let excess_max = (per_change * f64::from(changes)).round() as u32;
    // Leased permits can stay unused, and a bucket does not refill while it is in a message.
    let shortfall_max = if quota.per() > SECOND { 0 } else { quota.burst() / 2 };
    for tenant in tenants {
        let results = tenant.checks.join_all().await;
        let admitted = results.iter().filter(|is_admitted| **is_admitted).count() as u32;
        let local = tenant.admitted_locally;
        let case =
            format!("seed {seed}, {quota}: admitted {admitted} of {}, and locally {local}", results.len());
        if tenant.restraint.is_some() {
            assert_eq!(admitted as usize, results.len(), "{case}");
        }
        assert!(admitted <= local + excess_max, "{case}");
        assert!(admitted + shortfall_max >= local, "{case}");
    }
}

/// Each tenant sends up to 100 checks a second, to random nodes.
async fn offer(deployment: &Deployment, tenants: &mut [Tenant], rng: &mut Rng, is_done: &Cell<bool>) {
    let start = Instant::now();
    let mut ticks = interval(TICK);
    while !is_done.get() {
        ticks.tick().await;
        let now = Time::ZERO + start.elapsed();
        let nodes = deployment.serving();
        for tenant in &mut *tenants {
            let is_pause = rng.next_u64() % 4 == 0;
            if is_pause || tenant.restraint.as_ref().is_some_and(|restraint| restraint.check(now).is_err()) {
                continue;
            }
            tenant.admitted_locally += u32::from(tenant.local.check(now).is_ok());
            let limiter = deployment.limiter(nodes[rng.next_u64() as usize % nodes.len()]);
            let key = tenant.key;
            tenant.checks.spawn(async move { limiter.check(&key).await.is_ok() });
        }
    }
}

/// Runs random operations, and returns how many times a node has started or stopped.
async fn operate(deployment: &Deployment, quota: Quota, rng: &mut Rng) -> u32 {
    let mut changes = 0;
    for operation in 0..OPERATIONS {
        sleep(Duration::from_millis(500 + rng.next_u64() % 500)).await;
        let nodes = deployment.serving();
        let node = nodes[rng.next_u64() as usize % nodes.len()];
        changes += 1;
        match rng.next_u64() % 5 {
            0 if nodes.len() < NODES_MAX => deployment.start(100 + u64::from(operation), quota).await,
            1 if nodes.len() > 2 => {
                deployment.stop(node).await;
                deployment.remove(node).await;
            }
            2 if nodes.len() > 2 => {
                let running = deployment.remove(node).await.unwrap();
                sleep(Duration::from_millis(100 + rng.next_u64() % 2_000)).await;
                running.limiters().shutdown().await;
            }
            // They stay members, as until a cluster has noticed that they are gone.
            3 if nodes.len() > 2 => {
                join_all(nodes[2..].iter().map(|node| deployment.stop(*node))).await;
            }
            _ => {
                for node in &nodes {
                    deployment.restart(*node, quota).await;
                }
                changes += 2 * nodes.len() as u32 - 1;
            }
        }
    }
    sleep(2 * SECOND).await;
    changes
}
