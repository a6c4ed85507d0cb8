//! For any sequence of times up to the maximum, nothing panics, overflows or stalls, and limits hold.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use quorate_core::{NodeId, Outcome, Time};
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
use quorate_resilience::circuit_breaker::{BreakerConfig, Window};
use quorate_resilience::client_throttle::{Admission, AdmissionConfig, AdmissionRule};
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::fallback::LastGood;
use quorate_resilience::health::{Health, HealthConfig};
use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
use quorate_resilience::load_shed::{
    Codel, CodelConfig, Dagor, DagorConfig, LoadShedder, ShedQueue, ShedQueueConfig,
};
use quorate_resilience::rate_limit::{KeyedLimiter, Quota, RateLimiter, SlidingCounter, SlidingLog};
use quorate_resilience::retry::{BudgetConfig, Hint, RetryConfig, TokenBudget, TokenConfig};
use quorate_resilience::timeout::Deadline;
use quorate_resilience::{Breaker, Caller, Failure, Pipeline, Priority, RetryBudget, RetryPolicy, Stages};

use crate::extreme_times::moments;

const DAY: Duration = Duration::from_secs(24 * 3_600);

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn breakers_and_budgets_accept_any_time(moments in moments()) {
        let windows = [
            Window::Calls(1),
            Window::Time { span: Duration::from_millis(1), slices: 10 },
            Window::Time { span: DAY, slices: 1_024 },
        ];
        for window in windows {
            let config = BreakerConfig {
                window,
                minimum_calls: 1,
                open_for: DAY,
                open_max: DAY,
                half_open_max: DAY,
                slow_after: Duration::from_secs(1),
                ..BreakerConfig::default()
            };
            let breaker = Breaker::new(config).expect("it is right");
            for (number, now) in moments.iter().enumerate() {
                let _ = (breaker.state(*now), breaker.would_admit(*now), breaker.counts(*now));
                if let Ok(permit) = breaker.acquire(*now) {
                    let ends = moments[number / 2];
                    if number % 3 == 0 { permit.failure(ends) } else { permit.success(ends) }
                }
            }
        }
        let config = BudgetConfig { percent: 100_000, span: Duration::from_secs(1), reserve_per_second: 10_000 };
        let budget = Arc::new(RetryBudget::new(config).expect("it is right"));
        let hedges = HedgePolicy::new(HedgeConfig::default(), budget.clone()).expect("it is right");
        for now in &moments {
            budget.deposit(*now);
            let _ = (budget.withdraw(*now), budget.balance(*now), hedges.charge(*now), hedges.after(*now));
            hedges.record(*now, Duration::MAX);
        }
    }

    #[test]
    fn limits_hold_for_any_time(
        moments in moments(),
        permits in prop_oneof![1_u32..5, Just(600_000_000)],
        burst in prop_oneof![1_u32..5, Just(4_000_000_000)],
    ) {
        let quota = Quota::per_second(permits, burst).or_else(|_| Quota::per_second(permits, 1)).expect("it is right");
        let limiter = RateLimiter::new(quota).with_reservations(DAY);
        let keyed = KeyedLimiter::new(quota, 1, 1).expect("it is in range");
        let (counter, log) = (SlidingCounter::new(1_000_000, DAY), SlidingLog::new(3, Duration::from_millis(1)));
        let (counter, log) = (counter.expect("in range"), log.expect("in range"));
        for (number, now) in moments.iter().enumerate() {
            let taken = (0..10).filter(|_| limiter.check(*now).is_ok()).count() as u64;
            prop_assert!(taken <= u64::from(quota.burst()), "{taken} at once of {quota:?}");
            let _ = (limiter.check_n(*now, u32::MAX), limiter.remaining(*now), keyed.keys_in_use(*now));
            if let Ok(reserved) = limiter.reserve(*now, 1, Duration::MAX) {
                prop_assert!(reserved.wait() <= DAY + Duration::from_nanos(1));
                reserved.cancel(moments[number / 2]);
            }
            let taken = (0..10).filter(|_| keyed.check(*now, &7_u64).is_ok()).count() as u64;
            prop_assert!(taken <= u64::from(quota.burst()), "{taken} at once of {quota:?}");
            let _ = (keyed.check_n(*now, "other", u32::MAX), counter.check_n(*now, 999_999), counter.remaining(*now));
            prop_assert!((0..10).filter(|_| log.check(*now).is_ok()).count() <= 3);
            if number % 7 == 0 {
                limiter.change_quota(*now, Quota::per_second(1 + number as u32, 3).expect("it is right"));
                limiter.change_quota(*now, quota);
                keyed.change_quota(*now, quota);
            }
        }
    }

    #[test]
    fn policies_make_progress_after_any_clock_readings(moments in moments(), from in 0_u64..10_000_000_000_000) {
        let quota = Quota::per_second(10, 5).expect("it is right");
        let (limiter, keyed) = (RateLimiter::new(quota), KeyedLimiter::new(quota, 9, 1).expect("it is in range"));
        let log = SlidingLog::new(10, Duration::from_secs(1)).expect("it is in range");
        let counter = SlidingCounter::new(10, Duration::from_secs(1)).expect("it is in range");
        let config = BudgetConfig { percent: 0, reserve_per_second: 10, ..BudgetConfig::default() };
        let budget = RetryBudget::new(config).expect("it is right");
        let window = Window::Time { span: Duration::from_secs(10), slices: 10 };
        let breaker = Breaker::new(BreakerConfig { window, ..BreakerConfig::default() }).expect("it is right");
        let mut health = Health::new(HealthConfig::default()).expect("it is right");
        let all: [&dyn Fn(Time) -> bool; 5] = [
            &|now| limiter.check(now).is_ok(),
            &|now| keyed.check(now, &now.as_nanos().min(7)).is_ok(),
            &|now| log.check(now).is_ok(),
            &|now| counter.check(now).is_ok(),
            &|now| budget.withdraw(now),
        ];
        let good = |now| breaker.acquire(now).expect("nothing fails").success(now);
        for now in &moments {
            all.iter().for_each(|check| _ = check(*now));
            good(*now);
            health.insert(*now, NodeId::new(1));
        }
        let mut granted = [0; 5];
        let mut asked = 0;
        for step in 0..1_200 {
            let now = Time::from_nanos(from) + Duration::from_millis(50) * step;
            all.iter().zip(&mut granted).for_each(|(check, granted)| *granted += u32::from(check(now)));
            good(now);
            while let Some(question) = health.question(now) {
                health.answer(now, question, true);
                asked += 1;
                prop_assert!(asked < 100, "it is asked without end");
            }
        }
        // A burst more, or as many fewer as clocks may be apart: eight windows for the counter.
        prop_assert!(granted.iter().all(|granted| (440..720).contains(granted)), "{granted:?} in a minute");
        let counted = breaker.counts(Time::from_nanos(from) + Duration::from_secs(60)).total;
        prop_assert!((170..=201).contains(&counted), "{counted} in ten seconds");
        prop_assert!(asked > 9, "it was asked {asked} times");
    }

    #[test]
    fn queues_and_shedders_accept_any_time(moments in moments()) {
        let config = BulkheadConfig { limit: 2, weights: vec![1, 1], ..BulkheadConfig::default() };
        let bulkhead = Bulkhead::new(config).expect("it is right");
        let mut queue = ShedQueue::new(ShedQueueConfig::default()).expect("it is right");
        queue.set_service_time(Duration::MAX);
        let mut codel = Codel::new(CodelConfig::default()).expect("it is right");
        let dagor = Dagor::new(DagorConfig { window_calls: 3, ..DagorConfig::default() }).expect("it is right");
        let rule = AdmissionRule::success_rate();
        let admission = Admission::new(AdmissionConfig { rule, ..AdmissionConfig::default() }).expect("it is right");
        let mut held = Vec::new();
        for (number, now) in moments.iter().enumerate() {
            let other = moments[number / 2];
            held.extend(bulkhead.try_acquire_in(*now, number % 2).ok());
            let waiting = bulkhead.enter(*now, number % 2, other);
            let _ = (bulkhead.expire(other), bulkhead.deadline());
            drop(waiting);
            held.truncate(1);
            let _ = queue.push(*now, number, Priority::ALL[number % 4], other);
            let _ = (queue.pop(other), codel.should_drop(*now, other.since(*now)));
            let _ = (dagor.admit(*now, u16::MAX), admission.admit(*now).is_ok(), admission.refusing(other));
            dagor.queued(other, Duration::MAX);
            admission.record(other, number % 2 == 0);
        }
        drop(held);
        prop_assert_eq!((bulkhead.in_use(), bulkhead.queued()), (0, 0));
    }

    #[test]
    fn health_checks_and_deadlines_accept_any_time(moments in moments()) {
        let mut health = Health::new(HealthConfig::default()).expect("it is right");
        let good = LastGood::new(Duration::MAX);
        for (number, now) in moments.iter().enumerate() {
            let node = NodeId::new(number as u64 % 3);
            health.insert(*now, node);
            if let Some(question) = health.question(*now) {
                health.answer(moments[number / 2], question, number % 2 == 0);
            }
            health.record(*now, node, number % 5 == 0);
            let _ = (health.view(*now), health.deadline());
            good.store(*now, Arc::new(number));
            let _ = (good.get(*now), good.age(moments[number / 2]));
            let deadline = Deadline::after(*now, Duration::MAX);
            let _ = (deadline.to_grpc_timeout(*now), deadline.leaves(*now, Duration::MAX), deadline.left(*now));
            let header = Deadline::at(moments[number / 2]).to_grpc_timeout(*now);
            prop_assert!(header.is_none_or(|header| header.len() <= 9));
        }
    }

    #[test]
    fn calls_release_their_permits_for_any_time(moments in moments(), pauses in prop::collection::vec(any::<u64>(), 3)) {
        let clock = ManualClock::at(moments[0]);
        let tokens = TokenBudget::new(TokenConfig::default()).expect("it is right");
        let config = RetryConfig {
            attempts: u32::MAX,
            first_pause: Duration::ZERO,
            longest_pause: Duration::MAX,
            total: Some(Duration::MAX),
            ..RetryConfig::default()
        };
        let retry = RetryPolicy::new(config).expect("it is right").with_budget(Arc::new(tokens));
        let config = BulkheadConfig { limit: 1, ..BulkheadConfig::default() };
        let bulkhead = Arc::new(Bulkhead::new(config).expect("it is right"));
        let line = Arc::new(LoadShedder::new(1, ShedQueueConfig::default()).expect("it is right"));
        let stages = Stages::new().timeout(Duration::MAX).retry(retry).queued_bulkhead(bulkhead.clone());
        let policy = Pipeline::new("test", clock.clone(), stages.shedding(line.clone())).expect("it makes sense");
        for now in &moments {
            clock.set(*now);
            let judge = |result: &Result<(), u64>| match result {
                Ok(()) => quorate_resilience::Verdict::Success,
                Err(after) => {
                    let hint = Hint::After(Duration::from_nanos(*after));
                    quorate_resilience::Verdict::Failure(Failure::new(Outcome::NotDone).with_hint(hint))
                }
            };
            let op = |ctx: quorate_resilience::pipeline::CallContext| {
                clock.set(moments[ctx.attempt as usize % moments.len()]);
                pauses.get(ctx.attempt as usize).map_or(Ok(()), |pause| Err(*pause))
            };
            let deadline = Deadline::after(clock.now(), Duration::from_nanos(pauses[0]));
            let _ = policy.call_blocking_with((Caller::default(), deadline), op, judge, |_| {});
            let _ = crate::fixture::poll(std::pin::pin!(policy.call(|_| ready(Err::<(), _>("no")))));
            prop_assert_eq!((bulkhead.in_use(), bulkhead.queued(), line.running(), line.queued()), (0, 0, 0, 0));
        }
    }
}
