//! After one reading far ahead or a backward step, each windowed policy keeps working and expiring old data.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_resilience::circuit_breaker::{BreakerConfig, BreakerState, Window};
use quorate_resilience::clock::{ManualClock, ManualSleep, Timer};
use quorate_resilience::fallback::LastGood;
use quorate_resilience::health::{Health, HealthConfig};
use quorate_resilience::load_shed::{Popped, ShedQueue, ShedQueueConfig};
use quorate_resilience::rate_limit::{KeyedLimiter, Quota, RateLimiter, SlidingCounter, SlidingLog};
use quorate_resilience::retry::BudgetConfig;
use quorate_resilience::timeout::{AdaptiveTimeout, TimeoutConfig};
use quorate_resilience::{Breaker, Priority, Quantile, Rate, RetryBudget};

use crate::extreme_times::WRONG;

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

#[test]
fn a_breakers_window_slides_after_a_clock_jump() {
    for (wrong, from) in WRONG {
        let window = Window::Time { span: Duration::from_secs(10), slices: 10 };
        let config = BreakerConfig { window, minimum_calls: 10, ..BreakerConfig::default() };
        let breaker = Breaker::new(config).expect("it is right");
        for now in wrong.iter().copied().chain([from]) {
            (0..1_000).for_each(|_| breaker.acquire(at(now)).expect("it is closed").success(at(now)));
        }
        // Eleven seconds later those results have expired, and half of the calls fail.
        let now = at(from + 11_000);
        assert_eq!(breaker.counts(now).total, 0, "{wrong:?}");
        (0..10).for_each(|_| breaker.acquire(now).expect("it is closed").failure(now));
        assert_eq!(breaker.state(now), BreakerState::Open, "{wrong:?}");
    }
}

#[test]
fn a_budget_expires_deposits_after_a_clock_jump() {
    for (wrong, from) in WRONG {
        let config = BudgetConfig { percent: 100, reserve_per_second: 0, ..BudgetConfig::default() };
        let budget = RetryBudget::new(config).expect("it is right");
        for now in wrong.iter().copied().chain([from]) {
            (0..100).for_each(|_| budget.deposit(at(now)));
        }
        assert!(budget.balance(at(from)) >= 100, "what was deposited just now is there: {wrong:?}");
        assert_eq!(budget.balance(at(from + 11_000)), 0, "and is gone after its span: {wrong:?}");
        budget.deposit(at(from + 11_000));
        assert!(budget.withdraw(at(from + 11_000)) && !budget.withdraw(at(from + 11_000)));
    }
}

#[test]
fn quantiles_and_timeouts_adapt_after_a_clock_jump() {
    for (wrong, from) in WRONG {
        let p50 = Quantile::new(Rate::percent(50), Duration::from_secs(10)).expect("it is in range");
        let timeout = AdaptiveTimeout::new(TimeoutConfig::default()).expect("the defaults are right");
        for now in wrong.iter().copied().chain([from]) {
            (0..100).for_each(|_| p50.record(at(now), Duration::from_millis(500)));
            (0..100).for_each(|_| timeout.record(at(now), Duration::from_millis(500)));
        }
        for second in 1..=100 {
            let now = at(from + second * 1_000);
            p50.record(now, Duration::from_millis(1));
            timeout.record(now, Duration::from_millis(1));
        }
        let now = at(from + 100_000);
        assert!(p50.get(now).is_none_or(|value| value < Duration::from_millis(2)), "{wrong:?}");
        assert_eq!(timeout.get(now), Duration::from_millis(10), "{wrong:?}");
    }
}

#[test]
fn the_last_good_response_is_replaced_and_expires_after_a_clock_jump() {
    for (wrong, from) in WRONG {
        let good = LastGood::new(Duration::from_secs(60));
        for now in wrong.iter().copied().chain([from]) {
            good.store(at(now), Arc::new(now));
        }
        assert_eq!(good.get(at(from)).as_deref(), Some(&from), "{wrong:?}");
        assert_eq!(good.get(at(from + 59_999)).as_deref(), Some(&from));
        assert_eq!(good.get(at(from + 60_000)), None);
    }
    let good = LastGood::new(Duration::from_secs(60));
    good.store(at(5_000), Arc::new("newer"));
    good.store(at(4_500), Arc::new("older, from a slower thread"));
    assert_eq!(good.get(at(5_000)).as_deref(), Some(&"newer"));
}

#[test]
fn limits_keep_their_rate_after_a_clock_jump() {
    for (wrong, from) in WRONG {
        let quota = Quota::per_second(10, 5).expect("it is in range");
        let (limiter, keyed) =
            (RateLimiter::new(quota), KeyedLimiter::new(quota, 100, 1).expect("it is in range"));
        let log = SlidingLog::new(10, Duration::from_secs(1)).expect("it is in range");
        let counter = SlidingCounter::new(10, Duration::from_secs(1)).expect("it is in range");
        let config = BudgetConfig { percent: 0, reserve_per_second: 10, ..BudgetConfig::default() };
        let budget = RetryBudget::new(config).expect("it is right");
        let all: [&dyn Fn(Time) -> bool; 5] = [
            &|now| limiter.check(now).is_ok(),
            &|now| keyed.check(now, &7_u64).is_ok(),
            &|now| log.check(now).is_ok(),
            &|now| counter.check(now).is_ok(),
            &|now| budget.withdraw(now),
        ];
        for (which, check) in all.into_iter().enumerate() {
            for now in wrong {
                let _ = (check(at(*now)), check(at(*now)));
            }
            let asked = (from..from + 100_000).step_by(10);
            let granted = asked.filter(|now| check(at(*now))).count();
            // The counter is slightly strict with a caller that asks continuously.
            assert!((880..=1_110).contains(&granted), "{which} after {wrong:?}: {granted} in 100 s");
        }
    }
}

#[test]
fn shed_calls_are_released_after_a_clock_jump() {
    for (wrong, from) in WRONG {
        let mut queue = ShedQueue::new(ShedQueueConfig::default()).expect("it is right");
        for now in wrong.iter().copied().chain([from]) {
            for _ in 0..3 {
                let _ = queue.push(at(now), (), Priority::Critical, Time::MAX);
            }
            let _ = queue.pop(at(now));
        }
        while queue.pop(at(from + 10_000)).is_some() {}
        let later = at(from + 10_001);
        queue.push(later, (), Priority::Critical, Time::MAX).expect("there is room");
        assert_eq!(queue.pop(later), Some(Popped::Run(())), "{wrong:?}");
    }
}

#[test]
fn health_checks_keep_their_interval_after_a_clock_jump() {
    for (wrong, from) in WRONG {
        let mut health = Health::new(HealthConfig::default()).expect("the defaults are right");
        health.insert(at(0), NodeId::new(1));
        let ask = |health: &mut Health, now| {
            let questions: Vec<_> = std::iter::from_fn(|| health.question(now)).take(100).collect();
            questions.iter().for_each(|question| health.answer(now, *question, true));
            questions.len()
        };
        wrong.iter().for_each(|now| drop((ask(&mut health, at(*now)), health.view(at(*now)))));
        let every = HealthConfig::default().checks.expect("it asks").every.as_millis() as u64;
        let asked: usize = (from..from + 100 * every).step_by(100).map(|now| ask(&mut health, at(now))).sum();
        assert!((99..=112).contains(&asked), "{wrong:?}: {asked} times");
        let now = at(from + 100 * every);
        let next = health.deadline().expect("there is an endpoint");
        assert!(next <= now + Duration::from_millis(every), "{wrong:?}: {next}");
    }
}

/// The last owner of a task that waits for the clock.
struct Owner(#[expect(dead_code, reason = "it is dropped, and that is all")] Mutex<Pin<Box<ManualSleep>>>);

impl Wake for Owner {
    fn wake(self: Arc<Self>) {}
}

#[test]
fn a_manual_clock_drops_wakers_outside_the_lock() {
    let clock = ManualClock::new();
    let owner = || {
        let mut other = Box::pin(clock.sleep(Duration::from_secs(1)));
        assert!(other.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        Waker::from(Arc::new(Owner(Mutex::new(other))))
    };
    let mut sleep = Box::pin(clock.sleep(Duration::from_secs(1)));
    assert!(sleep.as_mut().poll(&mut Context::from_waker(&owner())).is_pending());
    assert_eq!(clock.sleepers(), 2);
    assert!(sleep.as_mut().poll(&mut Context::from_waker(&owner())).is_pending());
    assert_eq!(clock.sleepers(), 2, "the first waker is gone, with what it owned");
    drop(sleep);
    assert_eq!(clock.sleepers(), 0);
    assert!(pin!(clock.sleep(Duration::ZERO)).poll(&mut Context::from_waker(&owner())).is_ready());
}
