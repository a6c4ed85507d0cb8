//! Pipelines: invalid stages, behaviour, and cleanup when their futures are dropped.

use std::future::{pending, ready};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::fixture::{SECOND, budget, clock, millis, not_done, pipeline, poll, run};
use quorate_core::{Outcome, Time};
use quorate_resilience::circuit_breaker::{BreakerConfig, BreakerState, Window};
use quorate_resilience::clock::{Clock, Timer};
use quorate_resilience::error::RejectedBy;
use quorate_resilience::events::{EventKind, Recorder};
use quorate_resilience::fallback::LastGood;
use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
use quorate_resilience::pipeline::{CallErrorKind, Gate, Registry, RegistryError, StageError, StageWarning};
use quorate_resilience::rate_limit::{PacedLimiter, Quota, RateLimiter, SlidingCounter, SlidingLog};
use quorate_resilience::retry::{NoRetry, RetryConfig};
use quorate_resilience::timeout::{AdaptiveTimeout, Deadline, TimeoutConfig};
use quorate_resilience::{Breaker, Pipeline, Rate, RetryPolicy, Stages, Verdict};

fn retry(attempts: u32) -> RetryPolicy {
    crate::fixture::retries(attempts, budget(100, 100))
}

fn hedge() -> Arc<HedgePolicy> {
    let config = HedgeConfig { most: millis(100), ..HedgeConfig::default() };
    Arc::new(HedgePolicy::new(config, budget(100, 100)).expect("it is right"))
}

fn breaker() -> Arc<Breaker> {
    let config = BreakerConfig { window: Window::Calls(4), jitter: Rate::ZERO, ..BreakerConfig::default() };
    Arc::new(Breaker::new(config).expect("it is right"))
}

fn fault(stages: Stages) -> StageError {
    Pipeline::new("test", clock(), stages).expect_err("it makes no sense")
}

#[test]
fn invalid_stages_are_refused_by_name() {
    let idempotent = || Stages::new().idempotent();
    assert_eq!(fault(Stages::new().retry(retry(2)).retry(retry(2))), StageError::TwoRetries);
    assert_eq!(fault(idempotent().hedge(hedge()).hedge(hedge())), StageError::TwoHedges);
    assert_eq!(fault(idempotent().hedge(hedge()).retry(retry(2))), StageError::RetryInsideHedge);
    let unbudgeted = RetryPolicy::new(RetryConfig::default()).expect("it is right");
    assert_eq!(fault(Stages::new().retry(unbudgeted)), StageError::RetryWithoutBudget);
    assert_eq!(fault(Stages::new().retry(retry(2).idempotent())), StageError::RetryNotIdempotent);
    assert_eq!(fault(Stages::new().hedge(hedge())), StageError::HedgeNotIdempotent);
    let free = Arc::new(HedgePolicy::without_budget(HedgeConfig::default()).expect("it is right"));
    assert_eq!(
        fault(idempotent().hedge(free.clone()).breaker(breaker())),
        StageError::BreakerInsideUnbudgetedHedge
    );
    assert!(Pipeline::new("test", clock(), idempotent().breaker(breaker()).hedge(free)).is_ok());
    assert_eq!(fault(Stages::new().timeout(SECOND).timeout(SECOND)), StageError::TimeoutNeverReached);
    assert_eq!(fault(Stages::new().timeout(Duration::ZERO)), StageError::TimeoutZero);
    assert_eq!(fault(idempotent().hedge(hedge()).timeout(millis(1))), StageError::HedgeNeverReached);
    assert_eq!(fault(idempotent().timeout(millis(1)).hedge(hedge())), StageError::HedgeNeverReached);
    let twice = breaker();
    assert_eq!(
        fault(Stages::new().breaker(twice.clone()).breaker(twice)),
        StageError::SameGateTwice("breaker")
    );
    let many = (0..7).fold(Stages::new(), |stages, _| stages.breaker(breaker()));
    assert_eq!(fault(many), StageError::TooManyGates);
}

#[test]
fn questionable_stages_give_a_warning() {
    let stages = Stages::new().timeout(SECOND).breaker(breaker()).retry(retry(2));
    let warnings = pipeline(&clock(), stages).warnings();
    assert_eq!(warnings, [StageWarning::BreakerOutsideRetry, StageWarning::NoAttemptTimeout]);
    assert_eq!(pipeline(&clock(), Stages::new()).warnings(), [StageWarning::NoTimeout]);
}

#[test]
fn a_failure_is_tried_again_after_its_pause() {
    let clock = clock();
    let recorder = Recorder::new(10);
    let policy = pipeline(&clock, Stages::new().retry(retry(3)).observer(Arc::new(recorder.clone())));
    let begun = clock.now();
    let call = policy.call(|ctx| ready(if ctx.attempt < 3 { Err("no") } else { Ok(ctx.attempt) }));
    assert_eq!(run(&clock, call.classify(not_done)), Ok(3));
    assert_eq!(clock.now().since(begun), millis(50 + 100));
    let failed = |attempt| EventKind::AttemptFailed { attempt, outcome: Outcome::NotDone };
    let retrying = |attempt, pause| EventKind::Retrying { attempt, pause: millis(pause) };
    assert_eq!(
        recorder.take(),
        [
            failed(1),
            retrying(2, 50),
            failed(2),
            retrying(3, 100),
            EventKind::Succeeded { attempts: 3, hedged: false }
        ]
    );
}

#[test]
fn an_unknown_outcome_is_retried_only_if_idempotent() {
    let clock = clock();
    let policy = pipeline(&clock, Stages::new().retry(retry(3)));
    let error = run(&clock, policy.call(|_| ready(Err::<(), _>("lost")))).expect_err("it fails");
    assert_eq!((error.attempts(), error.not_retried()), (1, Some(NoRetry::Unknown)));
    let policy = pipeline(&clock, Stages::new().idempotent().retry(retry(3).idempotent()));
    let error = run(&clock, policy.call(|_| ready(Err::<(), _>("lost")))).expect_err("it fails");
    assert_eq!((error.attempts(), error.not_retried()), (3, Some(NoRetry::Attempts)));
    assert_eq!((error.outcome(), error.into_inner()), (Outcome::Unknown, Some("lost")));
}

#[test]
fn idempotent_calls_are_retried_without_a_classifier() {
    let clock = clock();
    let stages = || Stages::new().timeout(9 * SECOND).retry(crate::fixture::retries(3, budget(100, 100)));
    for (stages, attempts) in [(stages(), 1), (stages().idempotent(), 3)] {
        let policy = pipeline(&clock, stages);
        let error = run(&clock, policy.call(|_| ready(Err::<(), _>("no")))).expect_err("it fails");
        assert_eq!(error.attempts(), attempts);
    }
}

#[test]
fn a_refusal_does_not_undo_what_an_earlier_attempt_may_have_done() {
    let clock = clock();
    let limiter = Arc::new(RateLimiter::new(Quota::per_second(1, 1).expect("it is right")));
    let stages = Stages::new().idempotent().retry(retry(3).idempotent()).limiter(limiter);
    let policy = pipeline(&clock, stages);
    let error = run(&clock, policy.call(|_| ready(Err::<(), _>("lost")))).expect_err("it fails");
    assert_eq!(error.rejected().map(|rejected| rejected.reason), Some(RejectedBy::RateLimited));
    assert_eq!((error.outcome(), error.not_retried()), (Outcome::Unknown, Some(NoRetry::OwnRejection)));
}

#[test]
fn local_rejections_are_neither_retried_nor_counted_by_the_breaker() {
    let clock = clock();
    let (breaker, inner) = (breaker(), breaker());
    inner.force_open(clock.now());
    let stages = Stages::new().breaker(breaker.clone()).retry(retry(9)).breaker(inner);
    let policy = pipeline(&clock, stages);
    for _ in 0..20 {
        let error = run(&clock, policy.call(|_| ready(Ok::<_, &str>(())))).expect_err("it is held open");
        assert_eq!((error.attempts(), error.not_retried()), (1, Some(NoRetry::OwnRejection)));
        assert_eq!(error.outcome(), Outcome::NotDone);
    }
    assert_eq!(breaker.state(clock.now()), BreakerState::Closed);
    assert_eq!(breaker.counts(clock.now()).total, 0);
}

#[test]
fn an_answer_that_is_no_failure_is_a_success_for_the_breaker() {
    let clock = clock();
    let breaker = breaker();
    let policy = pipeline(&clock, Stages::new().retry(retry(9)).breaker(breaker.clone()));
    for _ in 0..9 {
        let call = policy
            .call(|_| ready(Err::<(), _>("not found")))
            .classify(|_: &Result<(), &str>| Verdict::IGNORE);
        assert_eq!(run(&clock, call).expect_err("it isn't there").attempts(), 1);
        let counts = breaker.counts(clock.now());
        assert_eq!((counts.total > 0, counts.failed), (true, 0));
    }
}

#[test]
fn an_attempt_times_out_and_the_breaker_counts_it() {
    let clock = clock();
    let breaker = breaker();
    let stages = Stages::new().timeout(SECOND).breaker(breaker.clone()).timeout(millis(100));
    let policy = pipeline(&clock, stages);
    for count in 1..=4 {
        let error = run(&clock, policy.call(|_| pending::<Result<(), ()>>())).expect_err("it hangs");
        assert_eq!(error.kind(), &CallErrorKind::TimedOut { after: millis(100) });
        assert_eq!((error.outcome(), count), (Outcome::Unknown, count));
    }
    assert_eq!(breaker.state(clock.now()), BreakerState::Open);
    assert_eq!(clock.sleepers(), 0);
}

#[test]
fn the_total_ends_the_last_attempt() {
    let clock = clock();
    let stages =
        Stages::new().idempotent().timeout(millis(250)).retry(retry(9).idempotent()).timeout(millis(100));
    let policy = pipeline(&clock, stages);
    let begun = clock.now();
    let error = run(&clock, policy.call(|_| pending::<Result<(), ()>>())).expect_err("it hangs");
    // 100, a pause of 50, and 100 again: another pause would end at the total.
    assert_eq!((error.attempts(), error.not_retried()), (2, Some(NoRetry::Deadline)));
    assert!(clock.now().since(begun) <= millis(250));
}

#[test]
fn a_deadline_goes_with_the_call_and_shortens_it() {
    let clock = clock();
    let policy = pipeline(&clock, Stages::new().timeout(SECOND));
    let deadline = Deadline::after(clock.now(), millis(30));
    let call = policy.call(|ctx| ready(Ok::<_, ()>(ctx.deadline))).until(deadline);
    assert_eq!(run(&clock, call), Ok(deadline));
    let call =
        policy.call(|ctx| ready(Ok::<_, ()>(ctx.deadline))).until(Deadline::after(clock.now(), 9 * SECOND));
    assert_eq!(run(&clock, call), Ok(Deadline::after(clock.now(), SECOND)));
    let call = policy.call(|_| ready(Ok::<_, ()>(()))).until(Deadline::at(clock.now()));
    let error = run(&clock, call).expect_err("it is too late");
    assert_eq!(error.rejected().map(|rejected| rejected.reason), Some(RejectedBy::TooLate));
}

#[test]
fn a_slow_call_is_hedged_and_the_loser_is_not_counted() {
    let clock = clock();
    let breaker = breaker();
    let recorder = Recorder::new(10);
    let stages = Stages::new().idempotent().timeout(SECOND).hedge(hedge()).breaker(breaker.clone());
    let policy = pipeline(&clock, stages.observer(Arc::new(recorder.clone())));
    let begun = clock.now();
    let answer = run(&clock, {
        let clock = clock.clone();
        policy.call(move |ctx| {
            let clock = clock.clone();
            async move {
                if ctx.hedge == 0 {
                    pending::<()>().await;
                }
                clock.sleep(millis(7)).await;
                Ok::<_, ()>(ctx.hedge)
            }
        })
    });
    assert_eq!((answer, clock.now().since(begun)), (Ok(1), millis(107)));
    assert_eq!(recorder.take(), [EventKind::Hedged, EventKind::Succeeded { attempts: 1, hedged: true }]);
    let counts = breaker.counts(clock.now());
    assert_eq!((counts.total, counts.failed, clock.sleepers()), (1, 0, 0), "the winner's alone");
}

#[test]
fn a_hedge_that_is_not_covered_is_not_made() {
    let clock = clock();
    let recorder = Recorder::new(10);
    let config = HedgeConfig { most: millis(100), ..HedgeConfig::default() };
    let hedge = Arc::new(HedgePolicy::new(config, budget(0, 0)).expect("it is right"));
    let stages = Stages::new().idempotent().timeout(SECOND).hedge(hedge).observer(Arc::new(recorder.clone()));
    let policy = pipeline(&clock, stages);
    let calls = AtomicU32::new(0);
    let error = run(
        &clock,
        policy.call(|_| {
            calls.fetch_add(1, Ordering::Relaxed);
            pending::<Result<(), ()>>()
        }),
    );
    assert!(error.expect_err("it hangs").is_timeout());
    assert_eq!(calls.load(Ordering::Relaxed), 1);
    assert!(recorder.take().contains(&EventKind::HedgeRefused));
}

#[test]
fn a_failed_attempt_waits_for_its_hedges() {
    let clock = clock();
    let stages = Stages::new().idempotent().timeout(SECOND).hedge(hedge());
    let policy = pipeline(&clock, stages);
    let answer = run(&clock, {
        let clock = clock.clone();
        policy.call(move |ctx| {
            let clock = clock.clone();
            async move {
                clock.sleep(millis(150)).await;
                if ctx.hedge == 0 { Err("the first fails") } else { Ok(ctx.hedge) }
            }
        })
    });
    assert_eq!(answer, Ok(1));
}

#[test]
fn retries_and_hedges_share_a_budget_with_one_deposit_a_call() {
    let clock = clock();
    let shared = budget(100, 0);
    let hedge = Arc::new(HedgePolicy::new(HedgeConfig::default(), shared.clone()).expect("it is right"));
    let retry = RetryPolicy::new(RetryConfig::default()).expect("it is right").with_budget(shared.clone());
    let policy = pipeline(&clock, Stages::new().idempotent().timeout(9 * SECOND).retry(retry).hedge(hedge));
    assert_eq!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))), Ok(()));
    assert_eq!(shared.balance(clock.now()), 1);
}

#[test]
fn futures_dropped_at_any_point_leave_nothing() {
    let clock = clock();
    let config =
        BreakerConfig { probes: 3, jitter: Rate::ZERO, window: Window::Calls(2), ..BreakerConfig::default() };
    let breaker = Arc::new(Breaker::new(config).expect("it is right"));
    while breaker.state(clock.now()) == BreakerState::Closed {
        breaker.acquire(clock.now()).expect("it is closed").failure(clock.now());
    }
    clock.advance(5 * SECOND);
    let stages = Stages::new().idempotent().timeout(9 * SECOND).retry(retry(3).idempotent());
    let stages = stages.hedge(hedge()).breaker(breaker.clone());
    let policy = pipeline(&clock, stages);
    let room = || {
        let probes: Vec<_> = (0..9).map_while(|_| breaker.acquire(clock.now()).ok()).collect();
        probes.len()
    };
    for steps in 0..6 {
        {
            let mut call = pin!(policy.call(|_| pending::<Result<(), ()>>()));
            for step in 0..steps {
                assert!(poll(call.as_mut()).is_pending());
                if step > 0 {
                    clock.advance(millis(60));
                }
            }
            let held = if steps == 0 {
                0
            } else if steps < 4 {
                1
            } else {
                2
            };
            assert_eq!(room(), 3 - held, "after {steps} steps");
        }
        assert_eq!(room(), 3, "after {steps} steps and a drop");
        assert_eq!((clock.sleepers(), breaker.counts(clock.now()).total), (0, 0));
    }
    assert_eq!(breaker.state(clock.now()), BreakerState::HalfOpen);
}

#[test]
fn three_dropped_probes_free_three_slots() {
    let clock = clock();
    let breaker =
        Arc::new(Breaker::new(BreakerConfig { probes: 3, ..BreakerConfig::default() }).expect("right"));
    for _ in 0..20 {
        breaker.acquire(clock.now()).expect("it is closed").failure(clock.now());
    }
    clock.advance(60 * SECOND);
    let policy = pipeline(&clock, Stages::new().breaker(breaker.clone()));
    for polled in [false, true] {
        let mut calls: Vec<_> =
            (0..3).map(|_| Box::pin(policy.call(|_| pending::<Result<(), ()>>()))).collect();
        if polled {
            calls.iter_mut().for_each(|call| assert!(poll(call.as_mut()).is_pending()));
            assert!(!breaker.would_admit(clock.now()));
        }
        drop(calls);
        assert!(breaker.would_admit(clock.now()));
    }
}

#[test]
fn a_pause_can_be_dropped() {
    let clock = clock();
    let policy = pipeline(&clock, Stages::new().retry(retry(9)));
    {
        let mut call = pin!(policy.call(|_| ready(Err::<(), _>("no"))).classify(not_done));
        assert!(poll(call.as_mut()).is_pending());
        assert_eq!(clock.sleepers(), 1);
    }
    assert_eq!(clock.sleepers(), 0);
}

#[test]
fn the_operations_error_is_kept_when_its_retry_is_rejected() {
    let clock = clock();
    let config = BreakerConfig { window: Window::Calls(1), minimum_calls: 1, ..BreakerConfig::default() };
    let breaker = Arc::new(Breaker::new(config).expect("it is right"));
    let policy = pipeline(&clock, Stages::new().retry(retry(3)).breaker(breaker));
    let call = policy.call(|_| ready(Err::<(), _>("the disk is full"))).classify(not_done);
    let error = run(&clock, call).expect_err("it fails");
    assert_eq!(error.rejected().map(|rejected| rejected.reason), Some(RejectedBy::BreakerOpen));
    assert_eq!(error.inner(), Some(&"the disk is full"));
    assert!(error.to_string().contains("the disk is full"), "{error}");
    assert_eq!(error.into_inner(), Some("the disk is full"));
}

#[test]
fn a_paced_limiter_delays_calls_and_refunds_cancelled_ones() {
    let clock = clock();
    let quota = Quota::per_second(10, 1).expect("it is right");
    let limiter = Arc::new(RateLimiter::new(quota).with_reservations(SECOND));
    let paced = Arc::new(PacedLimiter::new(limiter.clone(), millis(250)));
    let policy = pipeline(&clock, Stages::new().gate("pace", paced));
    let begun = clock.now();
    for _ in 0..3 {
        assert_eq!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))), Ok(()));
    }
    assert_eq!(clock.now().since(begun), millis(200));
    {
        let mut dropped = pin!(policy.call(|_| ready(Ok::<_, ()>(()))));
        assert!(poll(dropped.as_mut()).is_pending());
    }
    let waited = limiter.reserve(clock.now(), 1, SECOND).expect("it comes").wait();
    assert_eq!(waited, millis(100), "as if the dropped one had not been");
}

#[test]
fn a_paced_limiter_needs_no_reservations_to_have_been_allowed() {
    let clock = clock();
    let limiter = Arc::new(RateLimiter::new(Quota::per_second(10, 1).expect("it is right")));
    let policy = pipeline(&clock, Stages::new().paced(PacedLimiter::new(limiter, millis(250))));
    let begun = clock.now();
    for _ in 0..3 {
        assert_eq!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))), Ok(()));
    }
    assert_eq!(clock.now().since(begun), millis(200));
}

#[test]
fn windows_that_slide_limit_calls() {
    let clock = clock();
    let counter = Arc::new(SlidingCounter::new(3, SECOND).expect("it is in range"));
    let log = Arc::new(SlidingLog::new(2, SECOND).expect("it is in range"));
    let policy = pipeline(&clock, Stages::new().gate("counter", counter).gate("log", log));
    let calls = [(); 4].map(|()| run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))));
    let reasons = calls.map(|call| call.err().and_then(|error| error.rejected()).map(|why| why.reason));
    assert_eq!(reasons, [None, None, Some(RejectedBy::RateLimited), Some(RejectedBy::RateLimited)]);
}

#[test]
fn a_permit_of_a_call_that_a_later_gate_refuses_is_given_back() {
    let clock = clock();
    let limiter = Arc::new(RateLimiter::new(Quota::per_second(1, 1).expect("it is right")));
    let breaker = breaker();
    breaker.force_open(clock.now());
    let policy = pipeline(&clock, Stages::new().limiter(limiter.clone()).breaker(breaker));
    for _ in 0..5 {
        let error = run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))).expect_err("it is held open");
        assert_eq!(error.rejected().map(|rejected| rejected.reason), Some(RejectedBy::BreakerForced));
    }
    assert_eq!(limiter.remaining(clock.now()), 1);
}

#[test]
fn new_stages_apply_to_later_calls() {
    let clock = clock();
    let breaker = breaker();
    let policy = pipeline(&clock, Stages::new().breaker(breaker.clone()));
    let mut before = pin!(policy.call(|_| pending::<Result<(), ()>>()));
    assert!(poll(before.as_mut()).is_pending());
    assert!(policy.reconfigure(Stages::new().timeout(Duration::ZERO)).is_err());
    assert_eq!(policy.stages(), ["breaker"]);
    policy.reconfigure(Stages::new().timeout(millis(5)).breaker(breaker)).expect("it makes sense");
    let after = run(&clock, policy.call(|_| pending::<Result<(), ()>>()));
    assert!(after.expect_err("it hangs").is_timeout());
    assert!(poll(before.as_mut()).is_pending(), "it began without a timeout");
}

#[test]
fn a_breaker_is_changed_while_it_counts() {
    let clock = clock();
    let breaker = breaker();
    let now = clock.now();
    let mut config = breaker.config();
    breaker.acquire(now).expect("it is closed").failure(now);
    config.failure_rate = Rate::percent(25);
    config.minimum_calls = 2;
    breaker.reconfigure(&config).expect("it is right");
    breaker.acquire(now).expect("it is closed").success(now);
    assert_eq!(breaker.state(now), BreakerState::Open, "one of two, counted before and after");
    assert_eq!(breaker.config(), config);
    config.window = Window::Calls(5);
    assert_eq!(breaker.reconfigure(&config).expect_err("it is another window").field(), "window");
    config.window = Window::Calls(4);
    config.probes = 0;
    assert_eq!(breaker.reconfigure(&config).expect_err("it is out of range").field(), "probes");
}

#[test]
fn a_fallback_answers_with_the_last_good() {
    let clock = clock();
    let recorder = Recorder::new(10);
    let policy = pipeline(&clock, Stages::new().observer(Arc::new(recorder.clone())));
    let good = LastGood::new(SECOND);
    let ask = |fails: bool| {
        let call = policy.call(move |_| ready(if fails { Err("down") } else { Ok(Arc::new(7)) }));
        run(&clock, call.or_else(|error| good.get(clock.now()).ok_or(error)))
    };
    assert!(ask(true).is_err(), "there is none yet");
    good.store(clock.now(), ask(false).expect("it works"));
    assert_eq!(ask(true).as_deref(), Ok(&7));
    assert_eq!(recorder.take().last(), Some(&EventKind::FellBack));
    clock.advance(SECOND);
    assert!(ask(true).is_err(), "it is too old");
}

#[test]
fn a_timeout_follows_what_calls_take_and_does_not_get_stuck() {
    let clock = clock();
    let adaptive = Arc::new(AdaptiveTimeout::new(TimeoutConfig::default()).expect("the defaults are right"));
    let policy = pipeline(&clock, Stages::new().adaptive_timeout(adaptive.clone()));
    let call = |takes: Duration| {
        let inner = clock.clone();
        run(
            &clock,
            policy.call(move |_| {
                let sleep = inner.sleep(takes);
                async move {
                    sleep.await;
                    Ok::<_, ()>(())
                }
            }),
        )
    };
    (0..100).for_each(|_| assert!(call(millis(20)).is_ok()));
    assert!(adaptive.get(clock.now()) < millis(42));
    // The callee has become slower. Calls time out at first, and then the timeout adapts.
    let cut = (0..500).take_while(|_| call(millis(200)).is_err()).count();
    assert!(cut < 400, "{cut} were cut off");
}

#[test]
fn a_blocking_call_waits_for_the_requested_delays() {
    let clock = clock();
    let policy = pipeline(&clock, Stages::new().timeout(SECOND).retry(retry(3)));
    let op = |ctx: quorate_resilience::pipeline::CallContext| {
        if ctx.attempt < 3 { Err("no") } else { Ok(ctx.deadline) }
    };
    let begun = clock.now();
    let answer = policy.call_blocking_with(Default::default(), op, not_done, |pause| clock.advance(pause));
    assert_eq!(answer, Ok(Deadline::after(begun, SECOND)));
    assert_eq!(clock.now().since(begun), millis(150));
}

#[test]
fn policies_are_looked_up_by_name() {
    let registry = Registry::new(2);
    let named = |name| Pipeline::new(name, clock(), Stages::new()).expect("it makes sense");
    registry.insert(named("a")).expect("there is room");
    assert_eq!(registry.insert(named("a")).expect_err("it is there"), RegistryError::NameTaken);
    registry.insert(named("b")).expect("there is room");
    assert_eq!(registry.insert(named("c")).expect_err("there are two"), RegistryError::Full);
    assert!(registry.remove("a").is_some() && registry.get("a").is_none());
    assert_eq!(registry.names(), ["b".into()]);
}

#[test]
fn pauses_of_two_calls_differ() {
    let clock = clock();
    let policy = RetryPolicy::new(RetryConfig::default()).expect("it is right").with_budget(budget(100, 100));
    let policy = pipeline(&clock, Stages::new().retry(policy)).with_seed(7);
    let pause = || {
        let begun = clock.now();
        let call = policy.call(|ctx| ready(if ctx.attempt < 2 { Err("no") } else { Ok(()) }));
        run(&clock, call.classify(not_done)).expect("the second works");
        clock.now().since(begun)
    };
    assert_ne!(pause(), pause());
}

#[test]
fn a_custom_gate_is_released_once_per_admission() {
    #[derive(Default)]
    struct Counted(AtomicU32, AtomicU32);
    impl Gate for Counted {
        fn enter(
            &self,
            _: Time,
        ) -> Result<quorate_resilience::pipeline::Pass, quorate_resilience::error::Rejected> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(quorate_resilience::pipeline::Pass::default())
        }
        fn leave(&self, _: u64, _: Time, _: Time, _: quorate_resilience::pipeline::Ended) {
            self.1.fetch_add(1, Ordering::Relaxed);
        }
    }
    let clock = clock();
    let gate = Arc::new(Counted::default());
    let policy = pipeline(&clock, Stages::new().retry(retry(4)).gate("counted", gate.clone()));
    let call = policy.call(|_| ready(Err::<(), _>("no"))).classify(not_done);
    assert!(run(&clock, call).is_err());
    assert_eq!((gate.0.load(Ordering::Relaxed), gate.1.load(Ordering::Relaxed)), (4, 4));
}
