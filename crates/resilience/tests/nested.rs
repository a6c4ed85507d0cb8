//! Nested pipelines behave as if all their stages were in one.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use crate::fixture::{budget, clock, millis, pipeline, retries};
use quorate_core::Outcome;
use quorate_resilience::adaptive_concurrency::{AdaptiveLimiter, Aimd, AimdConfig};
use quorate_resilience::circuit_breaker::{BreakerConfig, BreakerState};
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::pipeline::{ByCallError, CallContext, CallError};
use quorate_resilience::retry::{Hint, NoRetry};
use quorate_resilience::timeout::Deadline;
use quorate_resilience::{Breaker, Failure, Stages, Verdict};

type Answer = Result<(), &'static str>;

/// Calls `op` through `stages` with the deadline `allowed`, with or without an empty inner pipeline.
fn call(
    clock: &ManualClock,
    (stages, is_nested): (&Stages, bool),
    allowed: Duration,
    op: impl Fn(CallContext) -> Answer,
    verdict: Verdict,
) -> Option<NoRetry> {
    let (outer, inner) = (pipeline(clock, stages.clone()), pipeline(clock, Stages::new()));
    let wait = |pause| clock.advance(pause);
    let judge = |_: &Answer| verdict;
    let terms = (Default::default(), Deadline::after(clock.now(), allowed));
    if is_nested {
        let inside =
            |ctx: CallContext| inner.call_blocking_with((ctx.caller, ctx.deadline), &op, judge, wait);
        let result = outer.call_blocking_with(terms, inside, ByCallError, wait);
        result.expect_err("it fails").not_retried()
    } else {
        outer.call_blocking_with(terms, &op, judge, wait).expect_err("it fails").not_retried()
    }
}

#[test]
fn an_inner_classifiers_retry_decision_applies_outside() {
    let not_done = Failure::new(Outcome::NotDone);
    for (failure, calls, reason) in [
        (not_done, 3, NoRetry::Attempts),
        (not_done.with_pushback_millis(-1), 1, NoRetry::Told),
        (not_done.with_hint(Hint::Exactly(Duration::from_secs(10))), 3, NoRetry::Attempts),
        (Failure::permanent(Outcome::Unknown), 1, NoRetry::Permanent),
        (Failure::new(Outcome::Unknown), 1, NoRetry::Unknown),
    ] {
        let seen = [false, true].map(|is_nested| {
            let (clock, made) = (clock(), Cell::new(0));
            let stages = Stages::new().retry(retries(3, budget(100, 100)));
            let op = |_: CallContext| {
                made.set(made.get() + 1);
                Err("no")
            };
            let reason = call(&clock, (&stages, is_nested), Duration::MAX, op, Verdict::Failure(failure));
            (made.get(), reason, clock.now())
        });
        assert_eq!((seen[0].0, seen[0].1), (calls, Some(reason)), "{failure:?}");
        assert_eq!(seen[0], seen[1], "{failure:?}");
    }
}

#[test]
fn overload_rejections_propagate_to_the_outer_pipeline() {
    let limits = [false, true].map(|is_nested| {
        let clock = clock();
        let limiter = Arc::new(AdaptiveLimiter::new(Aimd::new(AimdConfig::default()).expect("it is right")));
        let stages = Stages::new().adaptive_limiter(limiter.clone());
        let busy = Verdict::Failure(Failure::new(Outcome::NotDone).for_load());
        for _ in 0..30 {
            call(&clock, (&stages, is_nested), Duration::MAX, |_| Err("busy"), busy);
        }
        limiter.limit()
    });
    assert_eq!(limits, [1, 1]);
}

/// The breaker outside after 30 calls that take all of 10 ms but two.
fn breaker_after(is_nested: bool, verdict: Verdict) -> (BreakerState, u64) {
    let (clock, breaker) = (clock(), Breaker::new(BreakerConfig::default()).expect("it is right"));
    let breaker = Arc::new(breaker);
    let stages = Stages::new().breaker(breaker.clone()).timeout(millis(500));
    for _ in 0..30 {
        let op = |ctx: CallContext| {
            clock.advance(ctx.deadline.left(clock.now()).expect("it has one") - millis(2));
            Err("no time left")
        };
        call(&clock, (&stages, is_nested), millis(10), op, verdict);
    }
    (breaker.state(clock.now()), breaker.counts(clock.now()).total)
}

#[test]
fn a_short_deadline_honoured_inside_opens_no_outer_breaker() {
    let timeout = Verdict::Failure(Failure::timeout());
    assert_eq!(
        [false, true].map(|is_nested| breaker_after(is_nested, timeout)),
        [(BreakerState::Closed, 0); 2]
    );
}

#[test]
fn answers_that_are_no_failures_inside_are_successes_outside() {
    let seen = [false, true].map(|is_nested| breaker_after(is_nested, Verdict::IGNORE));
    assert_eq!(seen, [(BreakerState::Closed, 30); 2]);
}

#[test]
fn a_rejection_after_an_unknown_attempt_stays_unknown() {
    let clock = clock();
    let config = BreakerConfig { minimum_calls: 1, ..BreakerConfig::default() };
    let breaker = Arc::new(Breaker::new(config).expect("it is right"));
    let stages = Stages::new().idempotent().retry(retries(2, budget(100, 100))).breaker(breaker);
    let inside = pipeline(&clock, stages);
    let call = || inside.call_blocking(|_| Err::<(), _>("down"), |pause| clock.advance(pause));
    let verdict = |error: CallError<_>| match error.verdict() {
        Verdict::Failure(failure) => failure,
        other => panic!("{other:?}"),
    };
    let error = call().expect_err("it is down");
    assert!(error.rejected().is_some() && error.inner() == Some(&"down"));
    let (outcome, failure) = (error.outcome(), verdict(error));
    assert_eq!((outcome, failure.outcome()), (Outcome::Unknown, Outcome::Unknown));
    assert!(!failure.is_own_rejection() && matches!(failure.hint(), Some(Hint::After(_))));
    assert!(verdict(call().expect_err("it is open")).is_own_rejection());
}
