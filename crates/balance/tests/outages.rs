//! Requests reach a working backend while others freeze, fail fast or restart.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_balance::BackendState::{Ejected, Healthy, Unhealthy};
use quorate_balance::{Balancer, NoBackend, Policy, Rate, Tried};

use crate::support::*;

fn fail(balancer: &Balancer<usize>, backend: usize, times: usize) {
    (0..times).for_each(|_| pick_of(balancer, backend).failure());
}

/// Sends a request each millisecond, which fails at once or succeeds after 50 ms. Returns how many failed.
async fn failures(balancer: &Balancer<usize>, requests: u32, mut fails: impl FnMut(usize) -> bool) -> u32 {
    let (mut open, mut failed) = (VecDeque::new(), 0);
    for request in 0..requests {
        let mut pick = balancer.pick().expect("a usable backend");
        if fails(*pick) {
            pick.failure();
            failed += 1;
        } else {
            open.push_back((request + 50, pick));
        }
        pass(1).await;
        while open.front().is_some_and(|(end, _)| *end <= request) {
            open.pop_front().expect("it has a front").1.success();
        }
    }
    failed
}

#[tokio::test(start_paused = true)]
async fn backends_that_fail_fast_beyond_the_ejection_cap_get_few_requests() {
    for policy in POLICIES {
        let failed = failures(&balancer(config(policy), &[1; 10]), 1_000, |backend| backend < 2).await;
        assert!(failed < 40, "{policy:?}: {failed}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_ejection_fast_failures_attract_no_more_than_their_share() {
    for (policy, every) in POLICIES.into_iter().flat_map(|policy| [(policy, 1), (policy, 2)]) {
        let mut config = config(policy);
        (config.outliers.ejected_max, config.ewma_decay) = (Rate::ZERO, Duration::from_millis(2));
        let mut received = [0; 10];
        let fails = |backend: usize| {
            received[backend] += 1;
            backend < 2 && received[backend] % every == 0
        };
        failures(&balancer(config, &[1; 10]), 1_500, fails).await;
        assert!(received[0] + received[1] < 330, "{policy:?}: {received:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_backend_regains_its_weight_after_a_success() {
    let balancer = balancer(config(Policy::RoundRobin), &[1; 3]);
    eject(&balancer, 0);
    fail(&balancer, 1, 5);
    assert_eq!(counts(&balancer, 110), [0, 10, 100]);
    pick_of(&balancer, 1).success();
    pass(1_100).await;
    assert_eq!(counts(&balancer, 100), [0, 50, 50]);
}

#[tokio::test(start_paused = true)]
async fn retries_prefer_backends_without_recent_failures() {
    for policy in POLICIES {
        let balancer = balancer(config(policy), &[1; 6]);
        (0..4).for_each(|backend| fail(&balancer, backend, 3 + backend));
        for mut tried in (0..100).flat_map(|key| [Tried::new(), Tried::with_key([key])]) {
            let attempts = [(); 2].map(|()| *balancer.pick_untried(&mut tried).unwrap());
            assert!(attempts[1] >= 4, "{policy:?}: {attempts:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn peak_ewma_avoids_a_backend_while_its_requests_hang() {
    let mut config = config(Policy::PeakEwma);
    config.ewma_decay = Duration::from_millis(500);
    let (balancer, mut hung) = (balancer(config, &[1; 2]), Vec::new());
    for request in 0..520 {
        let mut pick = balancer.pick().unwrap();
        pass(20).await;
        if request >= 20 && *pick == 1 { hung.push(pick) } else { pick.success() }
    }
    assert!(hung.len() <= 2, "{}", hung.len());
    drop(hung);
    pass(10_000).await;
    assert!(counts::<2>(&balancer, 100)[1] == 0, "the cancelled requests count as slow");
    let _busy = pick_of(&balancer, 0);
    pass(20).await;
    assert_eq!(next(&balancer), 1);
}

#[tokio::test(start_paused = true)]
async fn the_last_usable_backend_stays_in_either_order_of_events() {
    for (way, fails_first) in (0..4).flat_map(|way| [(way, false), (way, true)]) {
        let (balancer, down) = checked(config(Policy::RoundRobin), 2);
        pass(20).await;
        if fails_first {
            // A passing check would end the first ejection, but not the second.
            eject(&balancer, 0);
            pass(30_100).await;
            eject(&balancer, 0);
        }
        match way {
            0 => drop(balancer.drain(1).unwrap()),
            1 => balancer.update(weighted(&[1, 0])).unwrap(),
            2 => balancer.update([0]).unwrap(),
            _ => {
                down.store(0b10, Relaxed);
                pass(16_000).await;
            }
        }
        for _ in 0..20 {
            assert_eq!((state(&balancer, 0), next(&balancer)), (Healthy, 0), "{way} {fails_first}");
            fail(&balancer, 0, 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_passing_check_ends_the_ejection_of_a_restarted_backend() {
    let (balancer, down) = checked(config(Policy::RoundRobin), 2);
    pass(20).await;
    for backend in [0, 1, 0, 1] {
        down.store(1 << backend, Relaxed);
        eject(&balancer, backend);
        pass(3_000).await;
        down.store(0, Relaxed);
        for _ in 0..60 {
            balancer.pick().unwrap().success();
            pass(100).await;
        }
        assert_eq!(state(&balancer, backend), Healthy);
        for _ in 0..if backend == 1 { 150 } else { 0 } {
            balancer.pick().unwrap().success();
            pass(100).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_ejected_backend_takes_over_when_the_others_fail() {
    for policy in POLICIES {
        let balancer = balancer(config(policy), &[1; 2]);
        eject(&balancer, 0);
        pass(9_000).await;
        let failed = failures(&balancer, 500, |backend| backend == 1).await;
        assert!(failed < 100, "{policy:?}: {failed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_requests_that_fail_everywhere_leaves_the_others_served() {
    for (policy, backends) in POLICIES.into_iter().flat_map(|policy| [(policy, 1), (policy, 2), (policy, 3)])
    {
        let (balancer, down) = checked(config(policy), backends + 1);
        down.store(1 << backends, Relaxed);
        pass(20).await;
        assert_eq!(state(&balancer, backends), Unhealthy);
        assert_eq!(failures(&balancer, 20, |_| true).await, 20);
        assert_eq!(failures(&balancer, 100, |backend| backend == backends).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn an_ejected_backend_that_fails_its_checks_does_not_take_over() {
    let (balancer, down) = checked(config(Policy::RoundRobin), 2);
    pass(20).await;
    down.store(0b01, Relaxed);
    eject(&balancer, 0);
    pass(16_000).await;
    fail(&balancer, 1, 20);
    assert_eq!((state(&balancer, 0), counts(&balancer, 10)), (Ejected, [0, 10]));
}

#[tokio::test(start_paused = true)]
async fn a_resumed_backend_starts_slowly() {
    for (policy, by_weight) in POLICIES.into_iter().flat_map(|policy| [(policy, false), (policy, true)]) {
        let mut config = config(policy);
        config.slow_start = Duration::from_secs(10);
        let balancer = balancer(config, &[1; 2]);
        pass(60_000).await;
        balancer.resume(1).unwrap();
        assert_near(counts::<2>(&balancer, 1_000)[1], 500, 15);
        if by_weight {
            [[1, 0], [1, 1]].iter().for_each(|weights| balancer.update(weighted(weights)).unwrap());
        } else {
            balancer.drain(1).unwrap();
            balancer.resume(1).unwrap();
        }
        assert_near(counts::<2>(&balancer, 2_200)[1], 200, 20);
        pass(10_100).await;
        assert_near(counts::<2>(&balancer, 1_000)[1], 500, 15);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_resort_is_ejected_and_then_unhealthy_backends_but_never_drained_ones() {
    for policy in POLICIES {
        let (balancer, down) = checked(config(policy), 4);
        down.store(0b0100, Relaxed);
        pass(20).await;
        eject(&balancer, 1);
        balancer.drain(3).unwrap();
        for mut tried in [Tried::new(), Tried::with_key("session")] {
            let picks = [(); 3].map(|()| balancer.pick_last_resort(&mut tried).unwrap());
            assert_eq!(picks.map(|pick| (*pick, pick.is_failing())), [(0, false), (1, true), (2, true)]);
            assert_eq!(balancer.pick_last_resort(&mut tried).err(), Some(NoBackend::AllTried));
        }
        (0..3).for_each(|backend| drop(balancer.drain(backend).unwrap()));
        assert_eq!(balancer.pick_last_resort(&mut Tried::new()).err(), Some(NoBackend::Unavailable));
    }
}
