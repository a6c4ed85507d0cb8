use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use futures_util::FutureExt;
use quorate_balance::{Backend, BackendState, Balancer, Config, Pick, Policy, Tried};

pub(crate) const POLICIES: [Policy; 6] = [
    Policy::RoundRobin,
    Policy::WeightedRoundRobin,
    Policy::LeastRequests,
    Policy::PowerOfTwo,
    Policy::PeakEwma,
    Policy::Affinity,
];

pub(crate) fn config(policy: Policy) -> Config {
    let mut config = Config::from(policy);
    config.seed = Some(7);
    config
}

/// Backends 0, 1, 2 and so on, with these weights.
pub(crate) fn weighted(weights: &[u32]) -> Vec<Backend<usize>> {
    weights.iter().enumerate().map(|(index, weight)| Backend::new(index).with_weight(*weight)).collect()
}

pub(crate) fn balancer(config: Config, weights: &[u32]) -> Balancer<usize> {
    let balancer = Balancer::new(config).expect("valid config");
    balancer.update(weighted(weights)).expect("short list");
    balancer
}

/// A balancer whose checks take 10 ms, and the bit set of the backends that fail them.
pub(crate) fn checked(config: Config, backends: usize) -> (Balancer<usize>, Arc<AtomicU32>) {
    let down = Arc::new(AtomicU32::new(0));
    let seen = down.clone();
    let check = move |backend: &usize| {
        let is_up = seen.load(Relaxed) >> backend & 1 == 0;
        pass(10).map(move |()| is_up)
    };
    let balancer = Balancer::with_health_check(config, check).expect("valid config");
    balancer.update(0..backends).expect("short list");
    (balancer, down)
}

pub(crate) fn next(balancer: &Balancer<usize>) -> usize {
    *balancer.pick().expect("a usable backend")
}

/// How often each of the first `N` backends is picked by requests that do not overlap.
pub(crate) fn counts<const N: usize>(balancer: &Balancer<usize>, picks: usize) -> [usize; N] {
    let mut counts = [0; N];
    (0..picks).for_each(|_| counts[next(balancer)] += 1);
    counts
}

/// Starts a request on one backend, whatever the policy prefers.
pub(crate) fn pick_of(balancer: &Balancer<usize>, backend: usize) -> Pick<usize> {
    let mut tried = Tried::new();
    std::iter::repeat_with(|| balancer.pick_untried(&mut tried).expect("the backend is usable"))
        .find(|pick| **pick == backend)
        .expect("the iterator is endless")
}

pub(crate) fn eject(balancer: &Balancer<usize>, backend: usize) {
    (0..5).for_each(|_| pick_of(balancer, backend).failure());
    assert_eq!(state(balancer, backend), BackendState::Ejected);
}

pub(crate) fn state<T>(balancer: &Balancer<T>, backend: usize) -> BackendState {
    balancer.status().iter().find(|status| status.name == backend.to_string()).expect("it is listed").state
}

pub(crate) fn in_flight<T>(balancer: &Balancer<T>) -> Vec<u32> {
    balancer.status().iter().map(|status| status.in_flight).collect()
}

#[track_caller]
pub(crate) fn assert_near(actual: usize, expected: usize, percent: usize) {
    assert!(
        actual.abs_diff(expected) * 100 <= expected * percent,
        "{actual} is not within {percent} % of {expected}"
    );
}

/// Lets paused time pass, and background tasks run.
pub(crate) async fn pass(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}
