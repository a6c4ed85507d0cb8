//! An operation that ends itself at its deadline is treated like one that the pipeline timed out.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use crate::fixture::{clock, millis, pipeline, retries, run, taking};
use quorate_resilience::adaptive_concurrency::{AdaptiveLimiter, Aimd, AimdConfig};
use quorate_resilience::circuit_breaker::{BreakerConfig, BreakerState};
use quorate_resilience::client_throttle::{Admission, AdmissionConfig};
use quorate_resilience::clock::{Clock, ManualClock, Timer};
use quorate_resilience::events::{EventKind, Recorder};
use quorate_resilience::pipeline::{ByCallError, ByResult, CallContext};
use quorate_resilience::retry::{ThrottleBudget, TokenBudget, TokenConfig};
use quorate_resilience::timeout::{AdaptiveTimeout, Deadline, TimeoutConfig};
use quorate_resilience::{Breaker, Caller, Failure, Pipeline, Rate, Stages, Verdict};

type Answer = Result<(), &'static str>;

fn breaker() -> Arc<Breaker> {
    let config = BreakerConfig { minimum_calls: 5, ..BreakerConfig::default() };
    Arc::new(Breaker::new(config).expect("it is right"))
}

fn patience(context: &CallContext) -> Duration {
    context.deadline.left(context.now).unwrap_or(Duration::MAX)
}

fn answer(takes: Duration, patience: Duration) -> Answer {
    if takes < patience { Ok(()) } else { Err("out of time") }
}

/// Takes this long, or gives up after `patience`.
fn waiting(clock: &ManualClock, takes: Duration, patience: Duration) -> impl Future<Output = Answer> + use<> {
    let sleep = clock.sleep(takes.min(patience));
    async move {
        sleep.await;
        answer(takes, patience)
    }
}

/// The blocking form of `waiting`.
fn block(clock: &ManualClock, takes: Duration, patience: Duration) -> Answer {
    clock.advance(takes.min(patience));
    answer(takes, patience)
}

fn by_timeout(result: &Answer) -> Verdict {
    if result.is_ok() { Verdict::Success } else { Verdict::Failure(Failure::timeout()) }
}

/// The breaker's view of ten 50 ms calls under a 500 ms timeout, for callers with this deadline.
fn judged_by_callers_with(
    allowed: Duration,
    call: impl Fn(&ManualClock, &Pipeline<ManualClock>, Deadline) -> bool,
) -> (BreakerState, u64) {
    let (clock, breaker) = (clock(), breaker());
    let policy = pipeline(&clock, Stages::new().breaker(breaker.clone()).timeout(millis(500)));
    for _ in 0..10 {
        assert!(!call(&clock, &policy, Deadline::after(clock.now(), allowed)), "it is out of time");
    }
    (breaker.state(clock.now()), breaker.counts(clock.now()).failed)
}

#[test]
fn honouring_a_callers_deadline_does_not_count_against_the_callee() {
    let takes = millis(50);
    // Exactly at the deadline, or early by the error of a millisecond header or a timer.
    for early in [Duration::ZERO, Duration::from_micros(900)] {
        let in_time = |context: &CallContext| patience(context) - early;
        let kept = judged_by_callers_with(millis(10), |clock, policy, deadline| {
            run(clock, policy.call(|ctx| waiting(clock, takes, in_time(&ctx))).until(deadline)).is_ok()
        });
        let blocking = judged_by_callers_with(millis(10), |clock, policy, deadline| {
            let op = |ctx: CallContext| block(clock, takes, in_time(&ctx));
            let wait = |pause| clock.advance(pause);
            policy.call_blocking_with((Caller::default(), deadline), op, ByResult, wait).is_ok()
        });
        assert_eq!((kept, blocking), ((BreakerState::Closed, 0), (BreakerState::Closed, 0)), "{early:?}");
    }
    // An operation that reserves time for the network reports a timeout itself.
    let early = judged_by_callers_with(millis(10), |clock, policy, deadline| {
        let call = policy.call(|ctx| waiting(clock, takes, patience(&ctx) - millis(2)));
        run(clock, call.classify(by_timeout).until(deadline)).is_ok()
    });
    assert_eq!(early, (BreakerState::Closed, 0));
    // An inner pipeline honours the deadline by itself.
    let nested = judged_by_callers_with(millis(10), |clock, policy, deadline| {
        let inside = pipeline(clock, Stages::new().timeout(millis(400)));
        let call = policy.call(|ctx| {
            let (inside, clock) = (&inside, clock);
            async move { inside.call(|_| taking(clock, takes)).until(ctx.deadline).await }
        });
        run(clock, call.classify_with(ByCallError).until(deadline)).is_ok()
    });
    assert_eq!(nested, (BreakerState::Closed, 0));
}

#[test]
fn a_hung_or_failing_callee_is_detected_however_the_call_ends() {
    let hangs = Duration::from_secs(3600);
    // The call ends at the stages' timeout, or at the operation's own, well before its deadline.
    for own in [Duration::MAX, millis(100)] {
        let (state, _) = judged_by_callers_with(Duration::from_secs(60), |clock, policy, deadline| {
            let call = policy.call(|ctx| waiting(clock, hangs, patience(&ctx).min(own)));
            run(clock, call.classify(by_timeout).until(deadline)).is_ok()
        });
        assert_eq!(state, BreakerState::Open, "{own:?}");
    }
    // Failures that have nothing to do with a short deadline.
    let (state, _) = judged_by_callers_with(millis(2), |clock, policy, deadline| {
        let call = policy.call(|_| waiting(clock, hangs, Duration::from_micros(500)));
        run(clock, call.until(deadline)).is_ok()
    });
    assert_eq!(state, BreakerState::Open);
}

#[test]
fn an_honoured_adaptive_timeout_follows_a_slowing_callee() {
    let failures = |call: &dyn Fn(&ManualClock, &Pipeline<ManualClock>, Duration) -> bool| {
        let clock = clock();
        let timeout = AdaptiveTimeout::new(TimeoutConfig::default()).expect("the defaults are right");
        let policy = pipeline(&clock, Stages::new().adaptive_timeout(Arc::new(timeout)));
        (0..1_000).for_each(|_| assert!(call(&clock, &policy, millis(10))));
        (0..1_000).take_while(|_| !call(&clock, &policy, millis(100))).count()
    };
    let cut = failures(&|clock, policy, takes| run(clock, policy.call(|_| taking(clock, takes))).is_ok());
    let kept = failures(&|clock, policy, takes| {
        run(clock, policy.call(|ctx| waiting(clock, takes, patience(&ctx)))).is_ok()
    });
    let blocking = failures(&|clock, policy, takes| {
        policy.call_blocking(|ctx| block(clock, takes, patience(&ctx)), |pause| clock.advance(pause)).is_ok()
    });
    assert!((1..100).contains(&cut), "{cut}");
    assert_eq!((kept, blocking), (cut, cut));
}

#[test]
fn concurrency_limits_see_honoured_timeouts() {
    let clock = clock();
    let limiter = Arc::new(AdaptiveLimiter::new(Aimd::new(AimdConfig::default()).expect("it is right")));
    let admission = Arc::new(Admission::new(AdmissionConfig::default()).expect("the defaults are right"));
    let stages = Stages::new().adaptive_limiter(limiter.clone()).gate("admission", admission.clone());
    let policy = pipeline(&clock, stages.timeout(millis(500)));
    let before = limiter.limit();
    for _ in 0..50 {
        let op = |ctx: CallContext| block(&clock, Duration::MAX, patience(&ctx));
        assert!(policy.call_blocking(op, |pause| clock.advance(pause)).is_err());
    }
    assert!(limiter.limit() < before, "{} of {before}", limiter.limit());
    assert!(admission.refusing(clock.now()) > Rate::percent(50), "{:?}", admission.refusing(clock.now()));
}

#[test]
fn an_honoured_timeout_is_charged_and_reported_like_an_enforced_one() {
    let seen = [None, Some(Duration::ZERO), Some(Duration::from_micros(900))].map(|early| {
        let (clock, recorder) = (clock(), Recorder::new(100));
        let budget = Arc::new(TokenBudget::new(TokenConfig::default()).expect("the defaults are right"));
        let stages = Stages::new().idempotent().retry(retries(3, budget.clone())).timeout(millis(500));
        let policy = pipeline(&clock, stages.observer(Arc::new(recorder.clone())));
        let patience = |ctx: &CallContext| early.map_or(Duration::MAX, |early| patience(ctx) - early);
        let call = policy.call(|ctx| waiting(&clock, Duration::MAX, patience(&ctx)));
        let error = run(&clock, call).expect_err("it hangs");
        assert!(error.is_timeout(), "{early:?}: {error:?}");
        let told = recorder.take().into_iter().filter(|event| matches!(event, EventKind::TimedOut { .. }));
        (budget.tokens(), told.count())
    });
    assert_eq!(seen, [(480, 3); 3]);
}

#[test]
fn callers_with_short_deadlines_take_nothing_from_the_throttle() {
    let clock = clock();
    let budget = Arc::new(ThrottleBudget::new(10, 100).expect("it is right"));
    let stages = Stages::new().idempotent().retry(retries(3, budget.clone()));
    let policy = pipeline(&clock, stages.timeout(millis(500)));
    for _ in 0..6 {
        let deadline = Deadline::after(clock.now(), millis(10));
        assert!(run(&clock, policy.call(|_| taking(&clock, millis(50))).until(deadline)).is_err());
        let deadline = Deadline::after(clock.now(), millis(10));
        let kept = policy.call(|ctx| waiting(&clock, millis(50), patience(&ctx)));
        assert!(run(&clock, kept.until(deadline)).is_err());
    }
    assert_eq!(budget.tokens(), 10_000);
    assert!(run(&clock, policy.call(|_| taking(&clock, millis(600)))).is_err());
    assert_eq!(budget.tokens(), 7_000, "each attempt that had its time");
}
