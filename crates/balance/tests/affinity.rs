use std::time::Duration;

use quorate_balance::{Balancer, Policy, Tried};

use crate::support::*;

fn owners(balancer: &Balancer<usize>) -> Vec<usize> {
    (0..4_000u32).map(|key| *balancer.pick_by_key(key.to_le_bytes()).expect("a usable backend")).collect()
}

fn share(owners: &[usize], backend: usize) -> usize {
    owners.iter().filter(|owner| **owner == backend).count()
}

#[test]
fn processes_agree_whatever_their_seed_and_list_order() {
    let other = Balancer::new(Policy::Affinity).unwrap();
    other.update((0..5).rev()).unwrap();
    assert_eq!(owners(&other), owners(&balancer(config(Policy::Affinity), &[1; 5])));
}

/// Old and new processes must agree during an upgrade.
#[test]
fn placement_is_frozen() {
    assert_eq!(
        owners(&balancer(config(Policy::Affinity), &[1, 2, 1, 1, 3]))[..12],
        [3, 1, 4, 2, 0, 4, 0, 0, 3, 4, 1, 1]
    );
}

#[test]
fn keys_follow_small_and_huge_weights() {
    for weights in [[1, 3], [u32::MAX / 3, u32::MAX]] {
        assert_near(share(&owners(&balancer(config(Policy::Affinity), &weights)), 0), 1_000, 20);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_failed_backends_keys_move_to_where_retries_go_and_they_return() {
    let balancer = balancer(config(Policy::Affinity), &[1; 5]);
    let before = owners(&balancer);
    let second_attempt = |key: u32| {
        let mut tried = Tried::with_key(key.to_le_bytes());
        [(); 2].map(|()| *balancer.pick_untried(&mut tried).unwrap())[1]
    };
    let expected: Vec<_> = (0..)
        .zip(&before)
        .map(|(key, owner)| if *owner == 2 { second_attempt(key) } else { *owner })
        .collect();
    eject(&balancer, 2);
    assert_eq!(owners(&balancer), expected);
    pass(30_100).await;
    assert_eq!(owners(&balancer), before);
}

#[tokio::test(start_paused = true)]
async fn a_new_backend_takes_its_keys_gradually_and_each_moves_once() {
    let mut config = config(Policy::Affinity);
    config.slow_start = Duration::from_secs(10);
    let balancer = balancer(config, &[1; 3]);
    let mut before = owners(&balancer);
    balancer.update(0..4).unwrap();
    assert_near(share(&owners(&balancer), 3), 100, 35);
    for _ in 0..6 {
        pass(2_000).await;
        let after = owners(&balancer);
        assert!(before.iter().zip(&after).all(|(before, after)| before == after || *after == 3));
        before = after;
    }
    assert_near(share(&before, 3), 1_000, 20);
}
