use quorate_balance::{Backend, Balancer, Policy, Rate, Tried};

use crate::support::*;

/// Backends 0 to 3 are in zone `a`, 4 is in `b` and 5 in none.
fn zoned(policy: Policy, zone: Option<&str>) -> Balancer<usize> {
    let mut config = config(policy);
    config.zone = zone.map(Into::into);
    config.outliers.ejected_max = Rate::ALL;
    let balancer = Balancer::new(config).expect("valid config");
    let local = (0..4).map(|backend| Backend::new(backend).with_zone("a"));
    balancer.update(local.chain([Backend::new(4).with_zone("b"), Backend::new(5)])).expect("short list");
    balancer
}

#[tokio::test(start_paused = true)]
async fn requests_stay_local_fail_over_and_return() {
    let balancer = zoned(Policy::RoundRobin, Some("a"));
    assert_eq!(counts(&balancer, 12), [3, 3, 3, 3, 0, 0]);
    eject(&balancer, 0);
    assert_eq!(counts(&balancer, 12), [0, 4, 4, 4, 0, 0]);
    eject(&balancer, 1);
    assert_eq!(counts(&balancer, 12), [0, 0, 3, 3, 3, 3]);
    eject(&balancer, 2);
    balancer.drain(3).unwrap();
    assert_eq!(counts(&balancer, 12), [0, 0, 0, 0, 6, 6]);
    pass(30_100).await;
    assert_eq!(counts(&balancer, 12), [4, 4, 4, 0, 0, 0]);
}

#[test]
fn retries_leave_the_zone_last() {
    for policy in POLICIES {
        let balancer = zoned(policy, Some("a"));
        for mut tried in [Tried::new(), Tried::with_key("session")] {
            let is_local = [(); 6].map(|()| *balancer.pick_untried(&mut tried).unwrap() < 4);
            assert_eq!(is_local, [true, true, true, true, false, false]);
        }
    }
}

#[test]
fn without_local_backends_all_zones_are_equal() {
    for zone in [None, Some("c")] {
        assert_eq!(counts(&zoned(Policy::RoundRobin, zone), 12), [2; 6]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_priority_serves_only_while_those_before_it_fail() {
    let balancer = zoned(Policy::RoundRobin, Some("a"));
    let backend = |(id, zone, priority)| Backend::new(id).with_zone(zone).with_priority(priority);
    balancer.update([(0, "b", 1), (1, "b", 1), (2, "a", 5), (3, "b", 5)].map(backend)).unwrap();
    assert_eq!(counts(&balancer, 12), [6, 6, 0, 0]);
    let mut tried = Tried::new();
    assert_eq!([(); 4].map(|()| *balancer.pick_untried(&mut tried).unwrap())[2..], [2, 3]);
    eject(&balancer, 0);
    assert_eq!(counts(&balancer, 12), [0, 12, 0, 0]);
    eject(&balancer, 1);
    assert_eq!(counts(&balancer, 12), [0, 0, 12, 0]);
    pass(30_100).await;
    assert_eq!(counts(&balancer, 12), [6, 6, 0, 0]);
}
