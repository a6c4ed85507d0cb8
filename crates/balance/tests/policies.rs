use std::collections::BTreeSet;
use std::time::Duration;

use quorate_balance::{Balancer, NoBackend, Policy, Tried};
use tokio::time::advance;

use crate::support::*;

#[test]
fn round_robin_takes_turns_and_ignores_weights() {
    let balancer = balancer(config(Policy::RoundRobin), &[1, 9, 3]);
    (0..10).for_each(|_| assert_eq!(counts(&balancer, 3), [1, 1, 1]));
}

#[test]
fn weighted_round_robin_is_exact_in_each_cycle_and_has_no_bursts() {
    for (weights, run_max) in [([11, 3, 0], 4), ([5, 1, 1], 3), ([600, 300, 100], 2)] {
        let balancer = balancer(config(Policy::WeightedRoundRobin), &weights);
        let cycle = weights.iter().sum::<u32>() as usize;
        assert_eq!(counts(&balancer, cycle), weights.map(|weight| weight as usize));
        let picks: Vec<_> = (0..2 * cycle).map(|_| next(&balancer)).collect();
        assert!(picks.chunk_by(usize::eq).all(|run| run.len() <= run_max), "{picks:?}");
    }
}

#[test]
fn huge_weights_keep_their_ratio_and_starve_nobody() {
    let balancer = balancer(config(Policy::WeightedRoundRobin), &[u32::MAX, u32::MAX / 3, 1]);
    let [large, third, tiny] = counts(&balancer, 66_000);
    assert_near(large, 3 * third, 1);
    assert!((1..=2).contains(&tiny));
}

#[tokio::test(start_paused = true)]
async fn shares_follow_the_weights_under_light_load() {
    for policy in &POLICIES[1..] {
        let [light, heavy] = counts(&balancer(config(*policy), &[1, 4]), 5_000);
        assert_near(light, 1_000, 10);
        assert_near(heavy, 4_000, 10);
    }
}

#[test]
fn processes_do_not_all_start_at_one_backend() {
    let first = |_| {
        let balancer = Balancer::new(Policy::RoundRobin).unwrap();
        balancer.update(0..1_000).unwrap();
        next(&balancer)
    };
    assert!((0..8).map(first).collect::<BTreeSet<_>>().len() > 1);
}

#[test]
fn least_requests_counts_a_request_from_its_pick() {
    let balancer = balancer(config(Policy::LeastRequests), &[1; 50]);
    let mut picks: Vec<_> = (0..150).map(|_| balancer.pick().unwrap()).collect();
    assert_eq!(in_flight(&balancer), [3; 50]);
    picks.retain(|pick| **pick != 17);
    assert!((0..100).all(|_| next(&balancer) == 17));
    drop(picks);
    assert_eq!(in_flight(&balancer), [0; 50]);
}

#[test]
fn requests_in_flight_follow_the_weights() {
    for policy in [Policy::LeastRequests, Policy::PowerOfTwo] {
        let balancer = balancer(config(policy), &[1, 3]);
        let _picks: Vec<_> = (0..400).map(|_| balancer.pick().unwrap()).collect();
        assert_near(in_flight(&balancer)[0] as usize, 100, 3);
    }
}

#[test]
fn power_of_two_never_picks_the_busiest() {
    let balancer = balancer(config(Policy::PowerOfTwo), &[1; 3]);
    let _busy = pick_of(&balancer, 1);
    assert_eq!(counts::<3>(&balancer, 1_000)[1], 0);
}

/// Sends requests one at a time. A latency of zero is an immediate failure.
async fn serve<const N: usize>(balancer: &Balancer<usize>, millis: [u64; N], requests: usize) -> [usize; N] {
    let mut counts = [0; N];
    for _ in 0..requests {
        let mut pick = balancer.pick().expect("a usable backend");
        counts[*pick] += 1;
        advance(Duration::from_millis(millis[*pick])).await;
        if millis[*pick] == 0 { pick.failure() } else { pick.success() }
    }
    counts
}

#[tokio::test(start_paused = true)]
async fn peak_ewma_avoids_a_slow_backend_and_returns_to_it() {
    let balancer = balancer(config(Policy::PeakEwma), &[1; 3]);
    assert!(serve(&balancer, [10, 100, 10], 1_000).await[1] <= 2);
    serve(&balancer, [10, 5, 10], 3_000).await;
    assert!(serve(&balancer, [10, 5, 10], 1_000).await[1] > 500);
}

#[tokio::test(start_paused = true)]
async fn peak_ewma_probes_a_new_backend_with_one_request() {
    let balancer = balancer(config(Policy::PeakEwma), &[1; 2]);
    serve(&balancer, [1, 1], 100).await;
    balancer.update(0..3).unwrap();
    let _picks: Vec<_> = (0..30).map(|_| balancer.pick().unwrap()).collect();
    assert_eq!(in_flight(&balancer)[2], 1);
}

#[tokio::test(start_paused = true)]
async fn peak_ewma_is_not_drawn_to_fast_failures() {
    let mut config = config(Policy::PeakEwma);
    config.outliers.ejected_max = quorate_balance::Rate::ZERO;
    let failed = serve(&balancer(config, &[1; 3]), [10, 0, 10], 1_000).await[1];
    assert!(failed < 20, "{failed}");
}

#[tokio::test(start_paused = true)]
async fn peak_ewma_learns_from_cancelled_requests() {
    let balancer = balancer(config(Policy::PeakEwma), &[1; 2]);
    serve(&balancer, [10, 5], 100).await;
    let abandoned = pick_of(&balancer, 1);
    pass(1_000).await;
    drop(abandoned);
    assert_eq!(serve(&balancer, [10, 5], 100).await, [100, 0]);
}

#[test]
fn retries_visit_each_backend_once() {
    for policy in POLICIES {
        let balancer = balancer(config(policy), &(1..=40).collect::<Vec<_>>());
        for mut tried in [Tried::new(), Tried::with_key("session")] {
            let mut seen: Vec<_> = (0..40).map(|_| *balancer.pick_untried(&mut tried).unwrap()).collect();
            seen.sort_unstable();
            assert_eq!((seen, tried.len()), ((0..40).collect(), 40));
            assert_eq!(balancer.pick_untried(&mut tried).err(), Some(NoBackend::AllTried));
            tried.clear();
            assert!(balancer.pick_untried(&mut tried).is_ok());
        }
    }
}

#[test]
fn retries_follow_the_weights_and_leave_first_attempts_alone() {
    let balancer = balancer(config(Policy::WeightedRoundRobin), &[16, 1, 3]);
    let (mut first, mut second) = ([0; 3], [0; 3]);
    for _ in 0..5_000 {
        let mut tried = Tried::new();
        let backend = *balancer.pick_untried(&mut tried).unwrap();
        first[backend] += 1;
        if backend == 0 {
            second[*balancer.pick_untried(&mut tried).unwrap()] += 1;
        }
    }
    assert_eq!(first, [4_000, 250, 750]);
    assert_near(second[1], 1_000, 10);
}

#[test]
fn the_only_usable_backend_is_found_wherever_it_is() {
    for policy in POLICIES {
        let balancer = balancer(config(policy), &[1; 24]);
        (0..24).for_each(|backend| drop(balancer.drain(backend).unwrap()));
        for only in 0..24 {
            balancer.resume(only).unwrap();
            assert!(
                (0..30u8).all(|key| next(&balancer) == only && *balancer.pick_by_key([key]).unwrap() == only)
            );
            balancer.drain(only).unwrap();
        }
    }
}

#[test]
fn no_usable_backend_is_a_typed_error() {
    for policy in POLICIES {
        let balancer = balancer(config(policy), &[]);
        assert_eq!(balancer.pick().err(), Some(NoBackend::Empty));
        balancer.update(weighted(&[0, 0])).unwrap();
        assert_eq!(balancer.pick().err(), Some(NoBackend::Unavailable));
        assert_eq!(balancer.pick_by_key("key").err(), Some(NoBackend::Unavailable));
        balancer.update(weighted(&[0, 1])).unwrap();
        assert_eq!(counts(&balancer, 20), [0, 20]);
    }
}
