use std::time::Duration;

use quorate_balance::{Balancer, Policy, Tried};

use crate::support::*;

fn owners(balancer: &Balancer<usize>) -> Vec<usize> {
    owners_of(balancer, 4_000)
}

fn owners_of(balancer: &Balancer<usize>, keys: u32) -> Vec<usize> {
    (0..keys).map(|key| *balancer.pick_by_key(key.to_le_bytes()).expect("a usable backend")).collect()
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

/// Asserts that keys move only to or from `backend`, and returns how many do.
fn moved(before: &[u32], after: &[u32], backend: usize, keys: u32) -> usize {
    let [before, after] =
        [before, after].map(|weights| owners_of(&balancer(config(Policy::Affinity), weights), keys));
    let moves: Vec<_> = before.into_iter().zip(after).filter(|(from, to)| from != to).collect();
    let others = moves.iter().filter(|(from, to)| *from != backend && *to != backend).count();
    assert_eq!(others, 0, "keys moved between other backends");
    moves.len()
}

#[test]
fn one_more_backend_takes_only_its_share_of_keys() {
    for weight in [1, 100] {
        assert_near(moved(&[weight; 32], &[weight; 33], 32, 12_000), 12_000 / 33, 25);
    }
}

#[test]
fn one_more_backend_of_a_huge_weight_takes_only_its_share_of_keys() {
    for weight in [65_535, u32::MAX] {
        assert_near(moved(&[weight; 32], &[weight; 33], 32, 12_000), 12_000 / 33, 25);
    }
}

#[test]
fn a_change_of_one_weight_moves_only_that_backends_keys() {
    for weight in [0, 20, 4_000, u32::MAX] {
        moved(&[10, 30, 60, 5_000], &[weight, 30, 60, 5_000], 0, 4_000);
        moved(&[10, 30, 60], &[weight, 30, 60], 0, 4_000);
    }
}

/// The first is the placement of version 0.1.1.
#[test]
fn placement_is_frozen_at_high_weights() {
    let placed = |weights: &[u32]| owners(&balancer(config(Policy::Affinity), weights));
    assert_eq!(placed(&[100; 32])[..12], [9, 22, 19, 10, 15, 2, 11, 7, 0, 12, 7, 25]);
    assert_eq!(placed(&[9_000, 500, 4_000])[..12], [0, 0, 0, 0, 0, 2, 0, 2, 0, 2, 2, 0]);
}

#[test]
fn keys_follow_weights_on_and_off_the_ring() {
    let owners = owners(&balancer(config(Policy::Affinity), &[500, 500, 4_000]));
    [400, 400, 3_200].into_iter().zip(0..).for_each(|(keys, at)| assert_near(share(&owners, at), keys, 15));
}

#[test]
fn placement_does_not_depend_on_earlier_lists() {
    let updated = balancer(config(Policy::Affinity), &[3, 1, 5_000, 2, 7]);
    for weights in [&[3, 2, 1, 2][..], &[3, 9_000, 0, 2, 1, 1]] {
        updated.update(weighted(weights)).unwrap();
        assert_eq!(owners(&updated), owners(&balancer(config(Policy::Affinity), weights)));
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_full_ring_moves_at_most_twice_the_least_share() {
    let [before, after] =
        [32, 33].map(|count| owners(&balancer(config(Policy::Affinity), &vec![3_000; count])));
    let moved = before.iter().zip(&after).filter(|(from, to)| from != to).count();
    assert!(moved < 4_000 * 7 / 100, "{moved}");
}
