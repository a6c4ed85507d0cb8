use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_balance::BackendState::{Ejected, Healthy, Unchecked, Unhealthy};
use quorate_balance::{Balancer, NoBackend, Policy, Rate};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn consecutive_failures_eject_at_once_and_for_30_seconds() {
    for policy in POLICIES {
        let balancer = balancer(config(policy), &[1; 3]);
        eject(&balancer, 1);
        pass(29_900).await;
        assert_eq!(counts::<3>(&balancer, 100)[1], 0);
        pass(200).await;
        assert_near(counts::<3>(&balancer, 900)[1], 300, 20);
    }
}

#[tokio::test(start_paused = true)]
async fn a_success_ends_a_run_of_failures_and_only_the_first_result_counts() {
    let balancer = balancer(config(Policy::RoundRobin), &[1; 2]);
    for _ in 0..10 {
        (0..4).for_each(|_| pick_of(&balancer, 0).failure());
        let mut pick = pick_of(&balancer, 0);
        pick.success();
        (0..5).for_each(|_| pick.failure());
    }
    assert_eq!(state(&balancer, 0), Healthy);
}

#[tokio::test(start_paused = true)]
async fn cancelled_requests_neither_fail_nor_succeed() {
    let balancer = balancer(config(Policy::RoundRobin), &[1; 2]);
    (0..4).for_each(|_| pick_of(&balancer, 0).failure());
    counts::<2>(&balancer, 100);
    assert_eq!(state(&balancer, 0), Healthy);
    pick_of(&balancer, 0).failure();
    assert_eq!(state(&balancer, 0), Ejected);
}

#[tokio::test(start_paused = true)]
async fn a_backend_that_fails_every_other_call_is_ejected_for_longer_each_time() {
    let balancer = balancer(config(Policy::RoundRobin), &[1; 5]);
    let (mut fails, mut ejected) = (false, Vec::new());
    for _second in 0..230 {
        for _ in 0..100 {
            let mut pick = balancer.pick().unwrap();
            fails ^= *pick == 3;
            if *pick == 3 && fails { pick.failure() } else { pick.success() }
        }
        pass(1_000).await;
        assert_eq!([0, 1, 2, 4].map(|backend| state(&balancer, backend)), [Healthy; 4]);
        ejected.push(state(&balancer, 3) == Ejected);
    }
    let spans: Vec<_> = ejected.chunk_by(bool::eq).filter(|span| span[0]).map(<[_]>::len).collect();
    [30, 60, 90].into_iter().enumerate().for_each(|(at, seconds)| assert_near(spans[at], seconds, 4));
}

#[tokio::test(start_paused = true)]
async fn old_requests_do_not_eject_a_backend_that_was_added_again() {
    let balancer = balancer(config(Policy::RoundRobin), &[1; 2]);
    let mut old = [0; 5].map(|backend| pick_of(&balancer, backend));
    balancer.update([1]).unwrap();
    balancer.update([0, 1]).unwrap();
    old.iter_mut().for_each(|pick| pick.failure());
    assert_eq!(state(&balancer, 0), Healthy);
}

#[tokio::test(start_paused = true)]
async fn active_checks_remove_and_restore_backends() {
    let (balancer, down) = checked(config(Policy::RoundRobin), 2);
    pass(20).await;
    down.store(0b01, Relaxed);
    pass(11_000).await;
    assert_eq!(state(&balancer, 0), Healthy, "two failed checks are not enough");
    pass(5_000).await;
    assert_eq!((state(&balancer, 0), counts(&balancer, 10)), (Unhealthy, [0, 10]));
    down.store(0b11, Relaxed);
    pass(16_000).await;
    assert_eq!(balancer.pick().err(), Some(NoBackend::Unavailable));
    down.store(0, Relaxed);
    pass(11_000).await;
    assert_eq!(counts(&balancer, 10), [5, 5]);
}

#[tokio::test(start_paused = true)]
async fn unchecked_backends_serve_only_while_no_other_can() {
    let (balancer, _) = checked(config(Policy::RoundRobin), 1);
    assert_eq!((state(&balancer, 0), next(&balancer)), (Unchecked, 0));
    pass(20).await;
    balancer.update(0..2).unwrap();
    assert_eq!(counts(&balancer, 10), [10, 0]);
    pass(20).await;
    assert_eq!(counts(&balancer, 10), [5, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_check_that_hangs_or_panics_fails_alone() {
    let check = |&backend: &usize| {
        assert_ne!(backend, 0, "this check panics");
        pass(if backend == 1 { 60_000 } else { 0 }).map(|()| true)
    };
    let balancer = Balancer::with_health_check(config(Policy::RoundRobin), check).unwrap();
    balancer.update(0..3).unwrap();
    pass(1_100).await;
    assert_eq!([0, 1, 2].map(|backend| state(&balancer, backend)), [Unhealthy, Unhealthy, Healthy]);
}

#[tokio::test(start_paused = true)]
async fn below_the_panic_threshold_health_is_ignored_but_drains_are_not() {
    let mut config = config(Policy::RoundRobin);
    config.panic_below = Rate::percent(50);
    let (balancer, down) = checked(config, 4);
    down.store(0b0111, Relaxed);
    balancer.drain(0).unwrap();
    pass(20).await;
    assert_eq!(counts(&balancer, 30), [0, 10, 10, 10]);
}

#[tokio::test(start_paused = true)]
async fn slow_start_ramps_new_and_recovered_backends_under_each_policy() {
    for policy in POLICIES {
        let mut config = config(policy);
        config.slow_start = Duration::from_secs(10);
        let balancer = balancer(config, &[1]);
        balancer.update(0..2).unwrap();
        for _ in ["new", "recovered"] {
            assert_near(counts::<2>(&balancer, 5_500)[1], 500, 15);
            pass(5_500).await;
            balancer.update(0..2).unwrap();
            assert_near(counts::<2>(&balancer, 3_000)[1], 1_000, 10);
            pass(4_600).await;
            assert_near(counts::<2>(&balancer, 2_000)[1], 1_000, 10);
            eject(&balancer, 1);
            while state(&balancer, 1) == Ejected {
                pass(100).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_start_holds_under_load() {
    for policy in [Policy::LeastRequests, Policy::PowerOfTwo] {
        let mut config = config(policy);
        config.slow_start = Duration::from_secs(10);
        let balancer = balancer(config, &[1]);
        balancer.update(0..2).unwrap();
        let _picks: Vec<_> = (0..1_100).map(|_| balancer.pick().unwrap()).collect();
        assert_near(in_flight(&balancer)[1] as usize, 100, 5);
    }
}
