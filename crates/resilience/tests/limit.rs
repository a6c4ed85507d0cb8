//! Rate limiters: the cases where other limiters have bugs, and a comparison with a naive model.

use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;
use quorate_resilience::error::RejectedBy;
use quorate_resilience::rate_limit::{IpPrefix, KeyedLimiter, KeysFull, Quota, RateLimiter};

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn limiter(permits: u32, burst: u32) -> RateLimiter {
    RateLimiter::new(Quota::per_second(permits, burst).expect("the quota is right"))
}

#[test]
fn the_burst_is_independent_of_the_rate() {
    let limiter = limiter(100, 10);
    let passed = (0..1_000).filter(|millis| limiter.check(at(*millis)).is_ok()).count();
    assert_eq!(passed, 109, "ten at once, and one each 10 ms from then on");
}

#[test]
fn several_permits_come_all_or_none() {
    let limiter = limiter(2, 5);
    assert_eq!(limiter.check_n(at(0), 6).expect_err("it never has six").reason, RejectedBy::AboveBurst);
    assert!(limiter.check_n(at(0), 0).is_ok());
    assert!(limiter.check_n(at(0), 5).is_ok());
    let rejected = limiter.check_n(at(0), 1).expect_err("none is left");
    assert_eq!(
        (rejected.reason, rejected.retry_after),
        (RejectedBy::RateLimited, Some(Duration::from_millis(500)))
    );
    assert!(limiter.check_n(at(0), 0).is_ok(), "nothing is always there");
    assert!(limiter.check_n(at(999), 2).is_err());
    assert!(limiter.check_n(at(1_000), 2).is_ok());
}

#[test]
fn six_hundred_million_a_second_are_exact() {
    let limiter = limiter(600_000_000, 1);
    let mut passed = 0;
    for nanos in 0..3_000_000 {
        passed += u32::from(limiter.check(Time::from_nanos(nanos)).is_ok());
    }
    // A permit each 5/3 ns, asked for once a nanosecond, of which two in five come too early.
    assert_eq!(passed, 1_500_000);
    let in_pairs = RateLimiter::new(Quota::per_second(600_000_000, 600).expect("the quota is right"));
    let mut passed = 600;
    assert!(in_pairs.check_n(Time::ZERO, 600).is_ok());
    for micros in 1..=1_000 {
        while in_pairs.check(Time::from_nanos(micros * 1_000)).is_ok() {
            passed += 1;
        }
    }
    assert_eq!(passed, 600 + 600_000);
}

#[test]
fn time_resumes_from_a_clock_that_was_set_back() {
    let limiter = limiter(10, 5);
    assert!(limiter.check(at(3_600_000)).is_ok());
    // The clock has been permanently set back by nearly an hour.
    assert_eq!(limiter.remaining(at(100_000)), 4);
    let granted = (100_000..1_100_000).filter(|millis| limiter.check(at(*millis)).is_ok()).count();
    assert_eq!(granted, 4 + 9_999, "what was left, and ten a second from then on");
}

#[test]
fn a_clock_that_steps_back_refuses_nothing_that_is_in_the_burst() {
    for back in [1, 1_000, 999_999_999] {
        for permits in [1, 1_000, 1_000_000] {
            let limiter = limiter(permits, 5);
            let keyed = KeyedLimiter::new(limiter.quota(), 1, 3).expect("the number is in range");
            let now = 3_600_000_000_000;
            for step in 0..5 {
                let now = Time::from_nanos(if step == 0 { now } else { now - back });
                assert!(limiter.check(now).is_ok(), "{step} of five at {permits} a second, {back} ns back");
                assert!(keyed.check(now, "key").is_ok());
            }
            assert!(limiter.check(Time::from_nanos(now)).is_err(), "and there are five");
        }
    }
}

#[test]
fn two_clocks_a_second_apart_share_one_limit() {
    let limiter = limiter(10, 1).with_reservations(Duration::from_millis(200));
    let patience = Duration::from_millis(200);
    let (mut granted, mut waits) = (0, Vec::new());
    for _ in 0..50 {
        granted += u32::from(limiter.check(at(10_000)).is_ok());
        let reserved = limiter.reserve(at(9_000), 1, patience);
        waits.extend(reserved.map(|reserved| reserved.wait().as_millis()));
    }
    assert_eq!((granted, waits), (1, vec![100, 200]), "one now, and two in advance");
}

#[test]
fn a_key_refills_and_is_evicted_after_the_clock_goes_back() {
    let quota = Quota::per_second(10, 5).expect("the quota is right");
    let limiter = KeyedLimiter::new(quota, 1, 3).expect("the number is in range");
    assert!(limiter.check(at(3_600_000), "asks on").is_ok());
    for stranger in 0..1_000_u64 {
        let _ = limiter.check(at(3_600_000), &stranger);
    }
    assert!((0..4).all(|_| limiter.check(at(1_000), "asks on").is_ok()), "it had used one of five");
    assert!(limiter.check(at(1_000), "asks on").is_err());
    assert!(limiter.check(at(1_050), "new").is_err(), "all places are held");
    assert!(limiter.check(at(1_100), "asks on").is_ok());
    assert!(limiter.check(at(2_000), "new").is_ok(), "for no longer than under any clock");
}

#[test]
fn the_maximum_time_causes_no_panic() {
    let limiter = limiter(1, 1);
    assert!(limiter.check(Time::MAX).is_ok());
    assert!(limiter.check(Time::MAX).is_err());
}

fn quota(permits: u32, burst: u32) -> Quota {
    Quota::per_second(permits, burst).expect("the quota is right")
}

#[test]
fn a_change_of_quota_grants_nothing_at_once() {
    let used = || {
        let limiter = limiter(1, 10);
        assert!(limiter.check_n(at(0), 8).is_ok());
        limiter
    };
    let limiter = used();
    limiter.change_quota(at(0), quota(100, 100));
    assert_eq!((limiter.remaining(at(0)), limiter.quota()), (2, quota(100, 100)));
    let limiter = used();
    limiter.change_quota(at(0), quota(1, 1));
    assert_eq!(limiter.remaining(at(0)), 1);
    assert!(limiter.check(at(0)).is_ok() && limiter.check(at(0)).is_err());
}

#[test]
fn a_change_of_quota_forgets_no_reservation() {
    let (limiter, patience) =
        (limiter(10, 1).with_reservations(Duration::from_secs(10)), Duration::from_secs(10));
    let reserve = || std::iter::from_fn(|| limiter.reserve(at(0), 1, patience).ok()).count();
    assert_eq!(reserve(), 101);
    limiter.change_quota(at(0), limiter.quota());
    assert_eq!(reserve(), 0, "all of the ten seconds are given away");
    limiter.change_quota(at(0), quota(100, 1));
    assert_eq!(reserve(), 900, "at ten times the rate a hundred are one second");
}

#[test]
fn a_slower_quota_and_back_forgives_nothing_that_was_reserved() {
    let (limiter, patience) =
        (limiter(10, 1).with_reservations(Duration::from_secs(10)), Duration::from_secs(10));
    let reserve = |now| std::iter::from_fn(|| limiter.reserve(now, 1, patience).ok()).count();
    assert_eq!(reserve(at(0)), 101);
    for _ in 0..5 {
        limiter.change_quota(at(0), quota(1, 1));
        assert_eq!(reserve(at(0)), 0, "a hundred permits are owed, which is a hundred seconds now");
        limiter.change_quota(at(0), quota(10, 1));
        assert_eq!(reserve(at(0)), 0, "and ten seconds again");
    }
    assert_eq!(reserve(at(1_000)), 10, "the rate goes on");
    limiter.change_quota(at(1_000), quota(1, 1));
    assert!(limiter.check(at(101_999)).is_err());
    assert!(limiter.check(at(102_001)).is_ok(), "what was owed is paid at the slower rate");
}

#[test]
fn reservations_allowed_after_a_change_of_quota_are_allowed() {
    let limiter = limiter(10, 1);
    limiter.change_quota(at(0), quota(1, 1));
    let limiter = limiter.with_reservations(Duration::from_secs(3));
    let reserved = std::iter::from_fn(|| limiter.reserve(at(0), 1, Duration::from_secs(9)).ok()).count();
    assert_eq!(reserved, 4);
}

#[test]
fn a_quota_that_changes_all_the_time_starves_nobody() {
    let limiter = limiter(1, 1);
    assert!(limiter.check(at(0)).is_ok());
    let mut granted = 0;
    for step in 1..1_000 {
        limiter.change_quota(at(step * 900), quota(1, 1));
        granted += u32::from(limiter.check(at(step * 900)).is_ok());
    }
    // Each 900 ms, so that only every second time a whole second has passed, or a part of one is left over.
    assert!(granted >= 499, "{granted}");
}

#[test]
fn a_change_of_quota_holds_for_all_keys_and_forgives_none() {
    let limiter = KeyedLimiter::new(quota(1, 4), 10, 3).expect("the number is in range");
    assert!(limiter.check_n(at(0), "throttled", 4).is_ok() && limiter.check_n(at(0), "half", 2).is_ok());
    limiter.change_quota(at(0), quota(10, 8));
    assert!(limiter.check(at(0), "throttled").is_err());
    assert!(limiter.check_n(at(0), "half", 2).is_ok() && limiter.check(at(0), "half").is_err());
    assert!(limiter.check_n(at(0), "new", 8).is_ok(), "who comes now has the new burst");
    assert!(limiter.check(at(100), "throttled").is_ok(), "and the new rate");
    for _ in 0..9 {
        limiter.change_quota(at(100), quota(10, 8));
    }
    assert!(limiter.check(at(100), "throttled").is_err() && limiter.check(at(200), "throttled").is_ok());
}

#[test]
fn a_full_table_applies_its_policy_to_new_keys() {
    let filled = |full| {
        let limiter = KeyedLimiter::new(quota(1, 1), 1, 3).expect("the number is in range").when_full(full);
        let mut stranger = 0_u64;
        while limiter.keys_in_use(at(0)) < limiter.places() {
            stranger += 1;
            let _ = limiter.check(at(0), &stranger);
        }
        limiter
    };
    let refused = filled(KeysFull::Refuse).check(at(0), "new").expect_err("there is no room");
    assert_eq!(refused.reason, RejectedBy::TooManyKeys);
    let limiter = filled(KeysFull::Admit);
    assert!((0..10).all(|_| limiter.check(at(0), "new").is_ok()));
    let limiter = filled(KeysFull::ShareOne);
    let keys = ["one", "two", "three"];
    assert!(
        keys.iter().filter(|key| limiter.check(at(0), **key).is_ok()).count() <= 1,
        "one permit for all of them"
    );
    assert!(limiter.check(at(0), "four").is_err());
    assert!(limiter.check_n(at(0), "five", 2).is_err_and(|why| why.reason == RejectedBy::AboveBurst));
}

#[test]
fn one_subscriber_has_one_slot_for_all_its_addresses() {
    let limiter = KeyedLimiter::new(quota(1, 1), 100, 3).expect("the number is in range");
    let address = |text: &str| text.parse().expect("it is an address");
    assert!(limiter.check(at(0), &IpPrefix::of(address("2001:db8:0:1::1"))).is_ok());
    for host in 2..1_000 {
        let other = format!("2001:db8:0:1::{host:x}");
        assert!(limiter.check(at(0), &IpPrefix::of(address(&other))).is_err());
    }
    assert_eq!(limiter.keys_in_use(at(0)), 1);
    assert!(limiter.check(at(0), &IpPrefix::of(address("2001:db8:0:2::1"))).is_ok());
    assert!(limiter.check(at(0), &IpPrefix::new(address("192.0.2.7"), 24, 48)).is_ok());
    assert!(limiter.check(at(0), &IpPrefix::new(address("::ffff:192.0.2.8"), 24, 48)).is_err());
}

#[test]
fn reservations_wait_their_turn_and_can_be_cancelled() {
    let limiter = limiter(10, 1).with_reservations(Duration::from_secs(1));
    let patience = Duration::from_millis(250);
    let waits = [0, 100, 200].map(|_| limiter.reserve(at(0), 1, patience).expect("it comes in time"));
    assert_eq!(waits.each_ref().map(|reserved| reserved.wait().as_millis()), [0, 100, 200]);
    let rejected = limiter.reserve(at(0), 1, patience).expect_err("300 ms is too long");
    assert_eq!(rejected.retry_after, Some(Duration::from_millis(50)));
    let [_, _, last] = waits;
    last.cancel(at(0));
    assert_eq!(limiter.reserve(at(0), 1, patience).expect("there is room").wait().as_millis(), 200);
}

#[test]
fn a_cancelled_reservation_is_fully_refunded() {
    let limiter = limiter(10, 5);
    let [first, second] = [(); 2].map(|()| limiter.reserve(at(0), 1, Duration::ZERO).expect("it is there"));
    first.cancel(at(0));
    assert_eq!(limiter.remaining(at(0)), 4, "the second is taken, and had not to wait");
    second.cancel(at(50));
    assert_eq!(limiter.remaining(at(50)), 5);
    let whole = limiter.reserve(at(1_000), 5, Duration::ZERO).expect("all are there");
    whole.cancel(at(1_020));
    assert!(limiter.check_n(at(1_020), 5).is_ok(), "nobody came meanwhile");
}

#[test]
fn a_late_cancellation_refunds_nothing_twice() {
    let limiter = limiter(10, 1).with_reservations(Duration::from_secs(10));
    let reservations: Vec<_> = (0..100)
        .map(|step| limiter.reserve(at(step * 100), 1, Duration::ZERO).expect("it is there"))
        .collect();
    let mut granted = u32::from(limiter.check(at(60_000)).is_ok());
    for reservation in reservations {
        reservation.cancel(at(60_000));
        granted += u32::from(limiter.check(at(60_000)).is_ok());
    }
    assert_eq!(granted, 1, "the burst");
}

#[test]
fn intervening_reservations_do_not_increase_a_refund() {
    let limiter = limiter(10, 2);
    let [first, second] =
        [(); 2].map(|()| limiter.reserve(at(1_000), 1, Duration::ZERO).expect("it is there"));
    first.cancel(at(1_000));
    assert!(limiter.check(at(1_100)).is_ok());
    // The state is the same as when the second permit was taken.
    second.cancel(at(1_110));
    assert!(limiter.check_n(at(1_110), 2).is_err(), "three within 10 ms");
}

#[test]
fn a_reservation_with_later_ones_behind_it_is_not_refunded() {
    let limiter = limiter(10, 1).with_reservations(Duration::from_secs(10));
    let patience = Duration::from_secs(10);
    let [first, second, third] =
        [0, 1, 2].map(|_| limiter.reserve(at(0), 1, patience).expect("it comes in time"));
    second.cancel(at(0));
    // The third still starts at 200 ms, so no other call may start then.
    assert_eq!(limiter.reserve(at(0), 1, patience).expect("it comes").wait().as_millis(), 300);
    drop((first, third));
}

#[test]
fn a_throttled_key_is_never_forgotten() {
    let quota = Quota::per_second(1, 1).expect("the quota is right");
    let limiter = KeyedLimiter::new(quota, 100, 7).expect("the number is in range");
    assert!(limiter.check(at(0), "throttled").is_ok());
    let mut refused = 0;
    for stranger in 0..100_000_u64 {
        match limiter.check(at(1), &stranger) {
            Ok(()) => {}
            Err(rejected) => {
                assert_eq!(rejected.reason, RejectedBy::TooManyKeys);
                refused += 1;
            }
        }
        assert!(limiter.check(at(1), "throttled").is_err(), "after {stranger}");
    }
    assert!(refused >= 100_000 - limiter.places() && limiter.keys_in_use(at(1)) > limiter.places() * 9 / 10);
    assert!(limiter.check(at(2_000), "new").is_ok(), "once their permits are back, places are free");
    assert_eq!(limiter.keys_in_use(at(2_000)), 1);
}

#[test]
fn as_many_keys_fit_as_were_asked_for() {
    for keys in [1, 10, 1_000, 100_000] {
        let quota = Quota::per_second(1, 1).expect("the quota is right");
        let limiter = KeyedLimiter::new(quota, keys, 1).expect("the number is in range");
        let refused = (0..keys as u64).filter(|key| limiter.check(at(0), key).is_err()).count();
        assert_eq!(refused, 0, "of {keys}");
        let refused = (0..keys as u64).filter(|key| limiter.check(at(0), key).is_err()).count();
        assert_eq!(refused, keys, "each has its own limit");
    }
}

/// Tokens as exact fractions.
struct Oracle {
    permits: u128,
    per: u128,
    burst: u128,
    /// In units of 1/`per` of a permit.
    left: u128,
    now: u128,
}

impl Oracle {
    fn check(&mut self, now: u128, wanted: u128) -> bool {
        self.left = (self.left + (now - self.now) * self.permits).min(self.burst * self.per);
        self.now = now;
        let granted = self.left >= wanted * self.per;
        self.left -= if granted { wanted * self.per } else { 0 };
        granted
    }
}

proptest! {
    #[test]
    fn a_limiter_agrees_with_an_exact_token_bucket(
        // The intervals of these are exact.
        permits in prop::sample::select(vec![1_u32, 2, 3, 5, 100, 999, 1_000, 600_000_000]),
        per in prop::sample::select(vec![999_u64, 3_000, 1_000_000_000]),
        burst in 1_u32..20,
        asked in prop::collection::vec((0_u64..2_000_000_000, 0_u32..4), 1..200),
    ) {
        prop_assume!(permits as u64 <= per || per == 1_000_000_000);
        let quota = Quota::new(permits, Duration::from_nanos(per), burst).expect("the quota is right");
        let limiter = RateLimiter::new(quota);
        let (permits, per) = (u128::from(permits), u128::from(per));
        let mut oracle = Oracle { permits, per, burst: burst.into(), left: per * u128::from(burst), now: 0 };
        let mut now = 0_u64;
        for (step, wanted) in asked {
            now += step % (3 * per as u64 / permits as u64 + 2);
            let granted = limiter.check_n(Time::from_nanos(now), wanted).is_ok();
            prop_assert_eq!(granted, wanted <= burst && oracle.check(now.into(), wanted.into()), "at {}", now);
        }
    }

    #[test]
    fn no_interval_exceeds_burst_plus_rate_under_reservations_and_quota_changes(
        steps in prop::collection::vec((0_u64..150, 0_u8..8, 0_u64..1_000, 1_u32..4), 1..150),
    ) {
        let (burst, patience) = (4_u32, Duration::from_millis(500));
        let limiter = limiter(10, burst).with_reservations(patience);
        // When each permit that was taken and not cancelled is used.
        let mut used: Vec<u64> = Vec::new();
        let mut reserved = Vec::new();
        let mut now = 0;
        for (step, what, which, permits) in steps {
            now += step;
            // Due reservations are used, except those that are marked to be cancelled at a random time.
            reserved.retain(|(due, permits, is_wanted, _): &(u64, u32, bool, _)| {
                let is_used = *is_wanted && *due <= now;
                used.extend((0..if is_used { *permits } else { 0 }).map(|_| *due));
                !is_used
            });
            match what {
                0..=2 => if limiter.check_n(at(now), permits).is_ok() {
                    used.extend((0..permits).map(|_| now));
                },
                3 | 4 => if let Ok(reservation) = limiter.reserve(at(now), permits, patience) {
                    let due = now + u64::try_from(reservation.wait().as_millis()).expect("it is short");
                    reserved.push((due, permits, which % 3 > 0, reservation));
                },
                5 | 6 => if !reserved.is_empty() {
                    let (_, _, _, reservation) = reserved.swap_remove(which as usize % reserved.len());
                    reservation.cancel(at(now));
                },
                _ => limiter.change_quota(at(now), limiter.quota()),
            }
        }
        for (due, permits, _, _) in reserved.iter().filter(|(_, _, is_wanted, _)| *is_wanted) {
            used.extend((0..*permits).map(|_| *due));
        }
        used.sort_unstable();
        for (from, first) in used.iter().enumerate() {
            for (to, last) in used.iter().enumerate().skip(from) {
                let allowed = u64::from(burst) + (last - first) / 100;
                prop_assert!((to - from) as u64 <= allowed, "{} from {first} to {last}", to - from + 1);
            }
        }
    }

    #[test]
    fn clocks_that_are_apart_share_a_limit_exactly(
        permits in prop::sample::select(vec![1_u32, 2, 5, 10, 16, 1_000, 1_000_000]),
        burst in 1_u32..9,
        steps in prop::collection::vec((0_u64..5_000, 0_u64..1_000, 0_u8..12, 1_u32..4), 1..200),
    ) {
        let quota = quota(permits, burst);
        let (limiter, keyed) = (RateLimiter::new(quota), KeyedLimiter::new(quota, 1, 3).expect("in range"));
        // A permit in nanoseconds; the clock; the newest permit, and when the next would come without a
        // burst.
        let interval = 1_000_000_000 / u64::from(permits);
        let (mut clock, mut gone_back, mut newest, mut arrival) = (1_000_000_000_000_000_u64, 0, 0, 0);
        for (on, back, what, wanted) in steps {
            clock += on * interval / 1_000;
            // Some readings are late or from a slower clock, and occasionally the clock is set back
            // permanently.
            clock -= if what == 0 { 3_600_000_000 * back } else { 0 };
            let read = clock - if what > 8 { back * 1_000_000 } else { 0 };
            let behind = u64::saturating_sub(newest, read + gone_back);
            gone_back += if behind > 1_000_000_000 { behind } else { 0 };
            let now = newest.max(read + gone_back);
            let used = u64::saturating_sub(arrival, now) + interval * u64::from(wanted);
            let fits = used <= interval * u64::from(burst);
            prop_assert_eq!(limiter.check_n(Time::from_nanos(read), wanted).is_ok(), fits, "at {}", read);
            prop_assert_eq!(keyed.check_n(Time::from_nanos(read), "key", wanted).is_ok(), fits);
            if fits {
                (newest, arrival) = (now, now + used);
            }
        }
    }

    #[test]
    fn a_limiter_grants_only_for_forward_time_under_any_clock(
        steps in prop::collection::vec(prop_oneof![6 => 0_i64..120, 2 => -900_i64..0, 1 => -5_000_000_i64..5_000_000], 1..200),
    ) {
        let limiter = limiter(10, 5);
        let keyed = KeyedLimiter::new(quota(10, 5), 1, 3).expect("the number is in range");
        let (mut now, mut newest, mut forward) = (10_000_000_u64, 0, 0_u64);
        let (mut granted, mut of_key, mut has_jumped) = (0_u64, 0_u64, false);
        for (turn, step) in steps.into_iter().enumerate() {
            now = now.saturating_add_signed(step);
            // After a backward jump of over a second, time may have restarted anywhere. Before that, only a
            // new maximum counts.
            has_jumped |= now + 1_000 < newest;
            if turn > 0 {
                forward += if has_jumped { step.max(0) as u64 } else { now.saturating_sub(newest) };
            }
            newest = newest.max(now);
            granted += u64::from(limiter.check(at(now)).is_ok());
            of_key += u64::from(keyed.check(at(now), "key").is_ok());
            prop_assert_eq!(granted, of_key);
            prop_assert!(granted <= 5 + forward / 100, "{granted} granted in {forward} ms");
        }
        // From the current reading on, the limiter grants at its rate.
        let later = (1..=20).filter(|step| limiter.check(at(now + step * 100)).is_ok()).count();
        prop_assert!(later >= 9, "{later} in two seconds");
    }

    #[test]
    fn keys_behave_like_separate_limiters(
        steps in prop::collection::vec((0_u64..400, 0_u64..6, 0_u32..4), 1..300),
    ) {
        let keyed = KeyedLimiter::new(quota(5, 3), 100, 3).expect("the number is in range");
        let own: Vec<RateLimiter> = (0..6).map(|_| RateLimiter::new(quota(5, 3))).collect();
        let mut now = 0;
        for (step, key, permits) in steps {
            now += step;
            let expected = own[key as usize].check_n(at(now), permits).is_ok();
            prop_assert_eq!(keyed.check_n(at(now), &key, permits).is_ok(), expected, "{} at {}", key, now);
        }
    }
}

#[test]
fn the_wrap_of_a_limiters_time_forgives_nothing() {
    // A nanosecond is four units of 64 bits under this quota, so the third permit is the next at exactly
    // zero.
    let limiter = RateLimiter::new(Quota::per_second(1_000_000_000, 10).expect("the quota is right"));
    let now = Time::from_nanos((1 << 62) - 3);
    (0..3).for_each(|_| assert!(limiter.check(now).is_ok()));
    assert!(limiter.remaining(now) <= 7, "{}", limiter.remaining(now));
}
