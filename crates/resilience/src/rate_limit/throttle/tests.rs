//! The throttle and its fair queue, without timers.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;

use super::{Released, Throttle};
use crate::clock::extremes::{WRONG, moments};
use crate::error::{Rejected, RejectedBy};
use crate::rate_limit::fair_queue::FairQueue;
use crate::rate_limit::{FairQueueConfig, Quota};

impl<T> FairQueue<T> {
    /// Enqueues an item with weight 1.
    fn push(&mut self, tenant: u64, cost: u32, item: T) -> Result<(), (T, Rejected)> {
        self.put(tenant, 1, cost, item).map(drop)
    }
}

impl<T> Throttle<T> {
    /// Enqueues a call with weight 1.
    fn push(
        &mut self,
        now: Time,
        tenant: u64,
        cost: u32,
        deadline: Time,
        item: T,
    ) -> Result<(), (T, Rejected)> {
        self.put(now, (tenant, 1), cost, deadline, item).map(drop)
    }
}

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn fair(tenants: usize) -> FairQueue<u32> {
    let config = FairQueueConfig { tenants, entries_per_tenant: 100, entries: 1_000 };
    FairQueue::new(config).expect("the bounds are right")
}

#[test]
fn a_loud_tenant_takes_nothing_from_a_quiet_one() {
    let mut queue = fair(10);
    (0..100).for_each(|item| queue.push(1, 1, item).expect("there is room"));
    let refused = queue.push(1, 1, 100).expect_err("it has a hundred");
    assert_eq!(refused.1.reason, RejectedBy::QueueFull);
    (0..50).for_each(|_| assert!(queue.pop().is_some()));
    queue.push(2, 1, 7).expect("the other has room");
    let next: Vec<u64> = (0..2).filter_map(|_| queue.pop()).map(|entry| entry.tenant).collect();
    assert!(next.contains(&2), "{next:?}: it hardly waits, though fifty came before it");
}

#[test]
fn coming_back_at_once_gains_nothing() {
    let mut queue = fair(2);
    queue.push(1, 100, 0).expect("there is room");
    queue.push(2, 1, 0).expect("there is room");
    assert_eq!(queue.pop().map(|entry| entry.tenant), Some(1));
    queue.push(1, 1, 1).expect("it has room");
    for _ in 0..50 {
        queue.push(2, 1, 0).expect("there is room");
    }
    assert!((0..51).all(|_| queue.pop().is_some_and(|entry| entry.tenant == 2)), "the first had a hundred");
    assert_eq!(queue.pop().map(|entry| entry.tenant), Some(1));
    assert!(queue.pop().is_none());
}

#[test]
fn tenants_are_bounded() {
    let mut queue = fair(2);
    queue.push(1, 1, 0).expect("there is room");
    queue.push(2, 1, 0).expect("there is room");
    assert_eq!(queue.push(3, 1, 0).expect_err("two may be").1.reason, RejectedBy::TooManyTenants);
    while queue.pop().is_some() {}
    assert!(queue.push(3, 1, 0).is_ok());
}

#[test]
fn costly_tenants_that_are_gone_keep_nobody_out() {
    let mut queue = fair(100);
    queue.push(0, 1, 0).expect("there is room");
    (1..100).for_each(|tenant| queue.push(tenant, u32::MAX, 0).expect("there is room"));
    (0..99).for_each(|_| assert!(queue.pop().is_some()));
    for stranger in 1_000..10_000 {
        queue.push(0, 1, 0).expect("the steady one has room");
        queue.push(stranger, 1, 0).expect("one that is gone makes room");
        (0..2).for_each(|_| assert!(queue.pop().is_some()));
    }
    assert_eq!(queue.tenants(), 100);
}

#[test]
fn a_call_behind_the_head_of_the_queue_expires_on_time() {
    let quota = Quota::new(1, Duration::from_secs(24 * 3600), 1).expect("the quota is right");
    let bounds = FairQueueConfig { entries_per_tenant: 2, ..FairQueueConfig::default() };
    let mut throttle = Throttle::new(quota, bounds).expect("the bounds are right");
    throttle.push(at(0), 1, 1, Time::MAX, "today").expect("there is room");
    assert_eq!(throttle.poll(at(0)), Some(Released::Run("today")));
    throttle.push(at(0), 1, 1, Time::MAX, "tomorrow").expect("there is room");
    throttle.push(at(0), 1, 1, at(1_000), "soon").expect("there is room");
    assert_eq!(
        throttle.push(at(0), 1, 1, Time::MAX, "more").expect_err("it is full").1.reason,
        RejectedBy::QueueFull
    );
    assert_eq!(throttle.poll(at(0)), None);
    assert_eq!(throttle.deadline(), Some(at(1_000)), "and not only tomorrow");
    assert_eq!(throttle.poll(at(999)), None);
    assert_eq!(throttle.poll(at(1_000)), Some(Released::TooLate("soon")));
    throttle.push(at(1_000), 1, 1, Time::MAX, "in its place").expect("there is room again");
    assert_eq!(throttle.poll(at(1_000)), None);
    assert_eq!(throttle.deadline(), Some(at(24 * 3_600_000)));
}

#[test]
fn an_expired_call_is_not_charged_to_its_tenant() {
    let quota = Quota::per_second(1, 1).expect("the quota is right");
    let mut throttle = Throttle::new(quota, FairQueueConfig::default()).expect("the bounds are right");
    throttle.push(at(0), 9, 1, Time::MAX, "first").expect("there is room");
    assert_eq!(throttle.poll(at(0)), Some(Released::Run("first")));
    (0..50).for_each(|_| throttle.push(at(0), 1, 1, at(500), "late").expect("there is room"));
    throttle.push(at(0), 1, 1, Time::MAX, "live").expect("there is room");
    (0..3).for_each(|_| throttle.push(at(0), 2, 1, Time::MAX, "other").expect("there is room"));
    (0..50).for_each(|_| assert_eq!(throttle.poll(at(500)), Some(Released::TooLate("late"))));
    let order: Vec<_> = (1..=4).map(|second| throttle.poll(at(second * 1_000))).collect();
    let run = |name| Some(Released::Run(name));
    assert_eq!(order, [run("live"), run("other"), run("other"), run("other")]);
}

#[test]
fn a_throttle_delays_and_keeps_its_rate() {
    let quota = Quota::per_second(10, 1).expect("the quota is right");
    let mut throttle = Throttle::new(quota, FairQueueConfig::default()).expect("the bounds are right");
    for tenant in [1, 1, 1, 2, 2] {
        throttle.push(at(0), tenant, 1, at(350), tenant).expect("there is room");
    }
    assert_eq!(throttle.push(at(5), 1, 1, at(5), 1).expect_err("it is over").1.reason, RejectedBy::TooLate);
    assert_eq!(throttle.push(at(5), 1, 2, Time::MAX, 1).expect_err("never").1.reason, RejectedBy::AboveBurst);
    let mut went = Vec::new();
    // Poll only at the times that the queue asks for.
    let mut now = Some(at(0));
    while let Some(due) = now {
        while let Some(released) = throttle.poll(due) {
            went.push((due.as_nanos() / 1_000_000, released));
        }
        assert!(throttle.deadline().is_none_or(|deadline| deadline > due));
        now = throttle.deadline();
    }
    let run = |millis, tenant| (millis, Released::Run(tenant));
    assert_eq!(went[..4], [run(0, 1), run(100, 2), run(200, 1), run(300, 2)]);
    assert_eq!(went[4..], [(350, Released::TooLate(1))]);
    assert_eq!(throttle.len(), 0);
}

#[test]
fn delayed_calls_are_released_after_a_clock_jump() {
    for (wrong, from) in WRONG {
        let quota = Quota::per_second(10, 1).expect("it is in range");
        let mut throttle = Throttle::new(quota, FairQueueConfig::default()).expect("it is right");
        for now in wrong.iter().copied().chain([from]) {
            for item in 0..3 {
                let _ = throttle.push(at(now), item, 1, Time::MAX, ());
            }
            let _ = (throttle.poll(at(now)), throttle.poll(at(now)));
        }
        let (mut now, mut looks) = (at(from), 0);
        while let Some(next) = throttle.deadline() {
            now = now.max(next);
            while throttle.poll(now).is_some() {}
            looks += 1;
            assert!(looks < 100 && now < at(from + 10_000), "{wrong:?}: {now}");
        }
    }
}

#[test]
fn the_queues_allocate_only_when_they_grow() {
    let at = |number: u64| Time::from_nanos(1_000_000_000_000 + number * 1_000);
    let mut fair = FairQueue::new(FairQueueConfig::default()).expect("in range");
    let quota = Quota::per_second(1_000_000, 100).expect("the quota is right");
    let mut throttle = Throttle::new(quota, FairQueueConfig::default()).expect("in range");
    (0..7).for_each(|tenant| fair.push(tenant, 1, tenant).expect("there is room"));
    (0..7).for_each(|tenant| throttle.push(at(0), tenant, 1, at(9_000), tenant).expect("there is room"));
    let mut turn = |number| {
        black_box(fair.pop());
        fair.push(number % 7, 1, number).expect("there is room");
        black_box(throttle.poll(at(number)));
        throttle.push(at(number), number % 7, 1, at(number + 9_000), number).expect("there is room");
    };
    // Let the queues grow to their full length first.
    (0..=100).for_each(&mut turn);
    assert_eq!(allocation_counter::measure(|| (101..1_100).for_each(&mut turn)).count_total, 0);
}

proptest! {
    #[test]
    fn two_backlogged_tenants_differ_by_at_most_one_entry_each(
        weights in (1_u32..8, 1_u32..8),
        costs in prop::collection::vec((1_u32..10, 1_u32..10), 50),
        from in 0_usize..30,
    ) {
        let mut queue = fair(10);
        for (left, right) in &costs {
            queue.put(1, weights.0, *left, 0).expect("there is room");
            queue.put(2, weights.1, *right, 0).expect("there is room");
        }
        (0..from).for_each(|_| assert!(queue.pop().is_some()));
        let mut got: BTreeMap<u64, u32> = BTreeMap::new();
        let bound = 9.0 / f64::from(weights.0) + 9.0 / f64::from(weights.1);
        let mut left = [1, 2].map(|_| 0_usize);
        while let Some(entry) = queue.pop() {
            left[(entry.tenant - 1) as usize] += 1;
            *got.entry(entry.tenant).or_default() += entry.cost;
            let of = |tenant| f64::from(got.get(&tenant).copied().unwrap_or(0));
            let apart = (of(1) / f64::from(weights.0) - of(2) / f64::from(weights.1)).abs();
            prop_assert!(apart <= bound + 1e-6, "{apart} apart, {bound} allowed");
            if left.iter().any(|count| *count + from >= 50) {
                break;
            }
        }
    }

    #[test]
    fn a_throttle_keeps_its_rate_and_drains_under_any_clock(
        steps in prop::collection::vec(
            (prop_oneof![6 => 0_i64..200, 1 => -300_i64..0], 0_u64..4, 1_u32..3, 1_u64..1_500), 1..150),
    ) {
        let quota = Quota::per_second(10, 3).expect("the quota is right");
        let bounds = FairQueueConfig { tenants: 3, entries_per_tenant: 5, entries: 10 };
        let mut throttle = Throttle::new(quota, bounds).expect("the bounds are right");
        let (mut now, mut newest, mut forward, mut has_jumped) = (10_000_u64, 0, 0_u64, false);
        let mut inside: BTreeMap<u32, (u64, u32)> = BTreeMap::new();
        let mut permits = 0;
        for (number, (step, tenant, cost, patience)) in steps.into_iter().enumerate() {
            now = now.saturating_add_signed(step);
            // After a backward jump of over a second, time may have restarted anywhere. Before that, only a
            // new maximum counts.
            has_jumped |= now + 1_000 < newest;
            if number > 0 {
                forward += if has_jumped { step.max(0) as u64 } else { now.saturating_sub(newest) };
            }
            newest = newest.max(now);
            let (number, deadline) = (number as u32, now + patience);
            if throttle.push(at(now), tenant, cost, at(deadline), number).is_ok() {
                inside.insert(number, (deadline, cost));
            }
            while let Some(released) = throttle.poll(at(now)) {
                let (item, run) = match released {
                    Released::Run(item) => (item, true),
                    Released::TooLate(item) => (item, false),
                };
                let (deadline, cost) = inside.remove(&item).expect("it comes out once");
                prop_assert_eq!(run, now < deadline);
                permits += if run { u64::from(cost) } else { 0 };
            }
            prop_assert!(permits <= 3 + forward / 100);
            prop_assert_eq!(throttle.len(), inside.len());
            prop_assert!(inside.values().all(|(deadline, _)| *deadline > now));
        }
        // With no more pushes, polling only at the requested times drains all entries.
        let mut now = at(now);
        while let Some(due) = throttle.deadline() {
            now = now.max(due);
            while let Some(Released::Run(item) | Released::TooLate(item)) = throttle.poll(now) {
                prop_assert!(inside.remove(&item).is_some());
            }
        }
        prop_assert!(inside.is_empty());
    }

    #[test]
    fn a_throttle_accepts_any_time(moments in moments()) {
        let quota = Quota::per_second(1, 1).expect("it is right");
        let mut throttle = Throttle::new(quota, FairQueueConfig::default()).expect("it is right");
        for (number, now) in moments.iter().enumerate() {
            let other = moments[number / 2];
            let _ = throttle.push(*now, number as u64 % 3, u32::MAX, other, number);
            let _ = throttle.push(*now, number as u64 % 3, 1, other, number);
            while throttle.poll(other).is_some() {}
            let _ = throttle.deadline();
        }
    }
}
