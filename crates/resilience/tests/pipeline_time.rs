//! Timing in pipelines: calls that are delayed, timed out, late or dropped, and which stages record that.

use std::future::{pending, ready};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use crate::fixture::{
    SECOND, budget, clock, millis, not_done, pipeline, poll, retries as retry, run, taking,
};
use quorate_core::Time;
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
use quorate_resilience::circuit_breaker::{BreakerConfig, BreakerState, Window};
use quorate_resilience::clock::{Clock, ManualClock, Timer};
use quorate_resilience::error::RejectedBy;
use quorate_resilience::events::{EventKind, Recorder};
use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
use quorate_resilience::rate_limit::{PacedLimiter, Quota, RateLimiter};
use quorate_resilience::timeout::{AdaptiveTimeout, Deadline, TimeoutConfig};
use quorate_resilience::{Breaker, Pipeline, Rate, Stages, Verdict};

/// A limiter with this rate per second and a burst of one, which delays excess calls.
fn limiter(per_second: u32) -> Arc<RateLimiter> {
    let quota = Quota::per_second(per_second, 1).expect("it is right");
    Arc::new(RateLimiter::new(quota).with_reservations(Duration::from_secs(10)))
}

/// A breaker that opens when half of four calls took 50 ms.
fn slow_breaker() -> Arc<Breaker> {
    let config = BreakerConfig {
        window: Window::Calls(4),
        minimum_calls: 4,
        slow_after: millis(50),
        slow_rate: Rate::percent(50),
        ..BreakerConfig::default()
    };
    Arc::new(Breaker::new(config).expect("it is right"))
}

#[test]
fn a_local_limiters_delay_does_not_count_as_slow() {
    let clock = clock();
    let (outside, inside, around) = (slow_breaker(), slow_breaker(), slow_breaker());
    for stages in [
        Stages::new().paced(PacedLimiter::new(limiter(10), millis(500))).breaker(inside.clone()),
        Stages::new().breaker(outside.clone()).paced(PacedLimiter::new(limiter(10), millis(500))),
        Stages::new()
            .breaker(around.clone())
            .retry(retry(2, budget(100, 100)))
            .paced(PacedLimiter::new(limiter(10), millis(500))),
    ] {
        let policy = pipeline(&clock, stages);
        (0..5).for_each(|_| assert_eq!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))), Ok(())));
    }
    for breaker in [outside, inside, around] {
        assert_eq!((breaker.state(clock.now()), breaker.counts(clock.now()).slow), (BreakerState::Closed, 0));
    }
}

#[test]
fn an_inner_timeout_starts_after_pacing_and_an_outer_one_before() {
    let clock = clock();
    let paced = || PacedLimiter::new(limiter(10), millis(500));
    let inside = pipeline(&clock, Stages::new().paced(paced()).timeout(millis(90)));
    let outside = pipeline(&clock, Stages::new().timeout(millis(150)).paced(paced()));
    for (policy, is_good) in [(inside, true), (outside, false)] {
        assert!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))).is_ok());
        // The call is delayed for 100 ms, and takes 80.
        let held = run(&clock, policy.call(|_| taking(&clock, millis(80))));
        assert_eq!(held.is_ok(), is_good, "{held:?}");
    }
}

#[test]
fn hedges_and_timeouts_do_not_sample_pacing_delays() {
    let clock = clock();
    let config = HedgeConfig { least: millis(1), most: millis(400), ..HedgeConfig::default() };
    let hedge = Arc::new(HedgePolicy::new(config, budget(100, 100)).expect("it is right"));
    let adaptive = Arc::new(AdaptiveTimeout::new(TimeoutConfig::default()).expect("it is right"));
    let stages = Stages::new().idempotent().paced(PacedLimiter::new(limiter(10), Duration::from_secs(9)));
    let policy = pipeline(&clock, stages.adaptive_timeout(adaptive.clone()).hedge(hedge.clone()));
    (0..50).for_each(|_| assert_eq!(run(&clock, policy.call(|_| taking(&clock, millis(5)))), Ok(())));
    assert!(hedge.after(clock.now()) < millis(6), "{:?}", hedge.after(clock.now()));
    assert!(adaptive.get(clock.now()) < millis(11), "{:?}", adaptive.get(clock.now()));
}

#[test]
fn a_reservation_of_a_second_attempt_that_is_dropped_is_given_back() {
    let clock = clock();
    let limiter = limiter(1);
    let stages = Stages::new().retry(retry(3, budget(100, 100)));
    let policy = pipeline(&clock, stages.paced(PacedLimiter::new(limiter.clone(), Duration::from_secs(5))));
    {
        let mut call = pin!(policy.call(|_| ready(Err::<(), _>("no"))).classify(not_done));
        assert!(poll(call.as_mut()).is_pending());
        clock.set(clock.next_due().expect("it pauses"));
        assert!(poll(call.as_mut()).is_pending(), "the limiter holds the second attempt back");
    }
    let wait = limiter.reserve(clock.now(), 1, Duration::from_secs(9)).expect("it comes").wait();
    assert_eq!(wait, millis(950), "as if the second had not been");
}

#[test]
fn locally_rejected_calls_deposit_nothing_in_the_budget() {
    let clock = clock();
    let shared = budget(20, 0);
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("it is right"));
    breaker.force_open(clock.now());
    let policy = pipeline(&clock, Stages::new().retry(retry(4, shared.clone())).breaker(breaker.clone()));
    for _ in 0..1_000 {
        assert!(run(&clock, policy.call(|_| ready(Ok::<_, &str>(()))).classify(not_done)).is_err());
    }
    assert_eq!(shared.balance(clock.now()), 0);
    breaker.reset(clock.now());
    let mut made = 0;
    for _ in 0..15 {
        let call = policy.call(|_| {
            made += 1;
            ready(Err::<(), _>("no"))
        });
        assert!(run(&clock, call.classify(not_done)).is_err());
    }
    assert_eq!(made, 15 + 3, "a fifth more");
}

#[test]
fn no_attempt_starts_at_its_deadline_however_late_the_timer_is() {
    let clock = clock();
    let policy = pipeline(&clock, Stages::new().timeout(millis(1_000)).retry(retry(3, budget(100, 100))));
    let mut made = 0;
    let error = {
        let mut call = pin!(
            policy
                .call(|_| {
                    made += 1;
                    ready(Err::<(), _>("no"))
                })
                .classify(not_done)
        );
        assert!(poll(call.as_mut()).is_pending());
        clock.advance(Duration::from_secs(5));
        match poll(call.as_mut()) {
            Poll::Ready(result) => result.expect_err("it is too late"),
            Poll::Pending => panic!("there is nothing to wait for"),
        }
    };
    assert_eq!(error.rejected().map(|rejected| rejected.reason), Some(RejectedBy::TooLate));
    assert_eq!(made, 1);
    // The same holds if the timer fires late.
    let mut made = 0;
    let op = |_| {
        made += 1;
        Err::<(), _>("no")
    };
    let oversleep = |pause| clock.advance(pause + Duration::from_secs(5));
    assert!(policy.call_blocking_with(Default::default(), op, not_done, oversleep).is_err());
    assert_eq!(made, 1);
}

#[test]
fn a_call_paced_beyond_its_deadline_does_not_start() {
    let clock = clock();
    let paced = PacedLimiter::new(limiter(10), millis(500));
    let policy = pipeline(&clock, Stages::new().paced(paced));
    let deadline = Deadline::after(clock.now(), millis(150));
    assert!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))).is_ok());
    let mut made = 0;
    let mut call = pin!(
        policy
            .call(|_| {
                made += 1;
                ready(Ok::<_, ()>(()))
            })
            .until(deadline)
    );
    assert!(poll(call.as_mut()).is_pending());
    clock.advance(millis(150));
    assert!(matches!(poll(call.as_mut()), Poll::Ready(Err(_))));
    assert_eq!(made, 0);
}

#[test]
fn a_callers_own_deadline_counts_against_no_callee() {
    let clock = clock();
    let adaptive = Arc::new(AdaptiveTimeout::new(TimeoutConfig::default()).expect("it is right"));
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("it is right"));
    let stages = Stages::new().breaker(breaker.clone()).adaptive_timeout(adaptive.clone());
    let policy = pipeline(&clock, stages);
    let mut cut = 0;
    for number in 0..2_000 {
        let is_free = number % 200 == 0;
        let deadline = if is_free { Deadline::NEVER } else { Deadline::after(clock.now(), millis(1)) };
        let result = run(&clock, policy.call(|_| taking(&clock, millis(20))).until(deadline));
        cut += u32::from(is_free && result.is_err());
    }
    assert_eq!(cut, 0, "none of those that had the time was cut off");
    assert_eq!((breaker.state(clock.now()), breaker.counts(clock.now()).failed), (BreakerState::Closed, 0));
}

#[test]
fn an_attempt_that_the_total_left_little_time_counts_against_no_callee() {
    let clock = clock();
    let breaker = slow_breaker();
    let stages =
        Stages::new().idempotent().timeout(millis(100)).retry(retry(9, budget(100, 100)).idempotent());
    let policy = pipeline(&clock, stages.breaker(breaker.clone()).timeout(millis(60)));
    // The first fails at 45 ms, the second would take 20 and has 5.
    let call = policy.call(|ctx| {
        let sleep = clock.sleep(millis(if ctx.attempt == 1 { 45 } else { 20 }));
        async move {
            sleep.await;
            if ctx.attempt == 1 { Err("no") } else { Ok(()) }
        }
    });
    assert!(run(&clock, call).expect_err("the total is over").is_timeout());
    let counts = breaker.counts(clock.now());
    assert_eq!((counts.total, counts.failed), (1, 1), "the first alone");
    // Without an attempt timeout, the total applies. Otherwise a hung callee would never be detected.
    let breaker = slow_breaker();
    let policy = pipeline(&clock, Stages::new().timeout(millis(100)).breaker(breaker.clone()));
    (0..4).for_each(|_| assert!(run(&clock, policy.call(|_| pending::<Result<(), ()>>())).is_err()));
    assert_eq!(breaker.state(clock.now()), BreakerState::Open);
}

#[test]
fn a_limit_behind_a_pace_runs_on_while_attempts_are_refused() {
    let clock = clock();
    let breaker = slow_breaker();
    breaker.force_open(clock.now());
    let retry = retry(9, budget(100, 100)).retrying_own_rejections();
    let limiter = limiter(10);
    let paced = PacedLimiter::new(limiter.clone(), millis(500));
    let stages = Stages::new().paced(paced).timeout(millis(150)).retry(retry).breaker(breaker);
    let policy = pipeline(&clock, stages);
    limiter.check(clock.now()).expect("it is the first");
    let error = run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))).expect_err("it is refused");
    // The call is delayed for 100 ms, attempted then and 50 ms later, but not after 100 more, which is past
    // its deadline.
    assert_eq!(error.attempts(), 2);
}

#[test]
fn an_attempt_that_is_cut_counts_once_however_many_raced() {
    let clock = clock();
    let config = TimeoutConfig { most: millis(100), ..TimeoutConfig::default() };
    let adaptive = Arc::new(AdaptiveTimeout::new(config).expect("it is right"));
    let config = HedgeConfig { least: millis(10), most: millis(10), ..HedgeConfig::default() };
    let hedge = Arc::new(HedgePolicy::new(config, budget(100, 100)).expect("it is right"));
    let stages = Stages::new().idempotent().adaptive_timeout(adaptive.clone()).hedge(hedge);
    let policy = pipeline(&clock, stages);
    let raced = std::cell::Cell::new(0);
    let hung = || {
        policy.call(|_| {
            raced.set(raced.get() + 1);
            pending::<Result<(), ()>>()
        })
    };
    let known = || format!("{adaptive:?}");
    let mut calls = 0;
    let before = known();
    while known() == before {
        assert!(run(&clock, hung()).expect_err("it hangs").is_timeout());
        calls += 1;
    }
    assert_eq!(raced.get(), 2 * calls, "each was hedged");
    let alone = AdaptiveTimeout::new(*adaptive.config()).expect("it is right");
    let mut cuts = 0;
    let before = format!("{alone:?}");
    while format!("{alone:?}") == before {
        alone.record_cut(clock.now(), millis(100));
        cuts += 1;
    }
    assert_eq!(calls, cuts);
}

#[test]
fn a_rejected_call_is_reported_once_and_without_attempts() {
    let clock = clock();
    let recorder = Recorder::new(10);
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("it is right"));
    breaker.force_open(clock.now());
    let stages = Stages::new().retry(retry(3, budget(100, 100))).breaker(breaker);
    let policy = pipeline(&clock, stages.observer(Arc::new(recorder.clone())));
    assert!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))).is_err());
    let refused = EventKind::Rejected { stage: "breaker", reason: RejectedBy::BreakerForced };
    assert_eq!(recorder.take(), [refused]);
}

#[test]
fn unlimited_hedges_are_refused() {
    let fault =
        |config| HedgePolicy::without_budget(config).expect_err("it is out of range").field().to_owned();
    assert_eq!(fault(HedgeConfig { hedges: 9, ..HedgeConfig::default() }), "hedges");
    assert_eq!(fault(HedgeConfig { hedges: 0, ..HedgeConfig::default() }), "hedges");
    let none = HedgeConfig { least: Duration::ZERO, most: Duration::ZERO, ..HedgeConfig::default() };
    assert_eq!(fault(none), "most");
}

#[test]
fn a_classifier_and_an_observer_may_reenter_the_pipeline() {
    // No lock or guard is held while user code runs, so it may query, call and reconfigure the pipeline.
    struct Nosy(std::sync::OnceLock<Arc<Pipeline<ManualClock>>>, Arc<Breaker>);
    impl quorate_resilience::events::Observer for Nosy {
        fn observe(&self, event: &quorate_resilience::events::Event<'_>) {
            let policy = self.0.get().expect("it was set before the first call");
            assert_eq!(policy.name(), event.policy);
            assert_eq!(self.1.state(event.at), BreakerState::Closed);
            let _ = self.1.counts(event.at);
            policy.reconfigure(Stages::new().timeout(millis(9))).expect("it makes sense");
        }
    }
    let clock = clock();
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("it is right"));
    let nosy = Arc::new(Nosy(std::sync::OnceLock::new(), breaker.clone()));
    let stages = Stages::new().timeout(millis(5)).breaker(breaker.clone()).observer(nosy.clone());
    let policy = Arc::new(pipeline(&clock, stages));
    assert!(nosy.0.set(policy.clone()).is_ok());
    let again = policy.clone();
    let judge = |result: &Result<u32, &'static str>| {
        assert_eq!(breaker.state(clock.now()), BreakerState::Closed);
        assert_eq!(breaker.acquire(clock.now()).map(drop), Ok(()));
        assert_eq!(again.call_blocking(|_| Ok::<_, ()>(7), |_| {}), Ok(7));
        not_done(result)
    };
    assert_eq!(run(&clock, policy.call(|_| ready(Ok(1))).classify(judge)), Ok(1));
    assert_eq!(policy.stages(), ["timeout"]);
}

#[test]
fn ignored_results_do_not_affect_the_adaptive_timeout() {
    let clock = clock();
    let timeout = Arc::new(AdaptiveTimeout::new(TimeoutConfig::default()).expect("the defaults are right"));
    let policy = pipeline(&clock, Stages::new().adaptive_timeout(timeout.clone()));
    for _ in 0..50 {
        assert!(run(&clock, policy.call(|_| taking(&clock, millis(200)))).is_ok());
    }
    let learnt = timeout.get(clock.now());
    for _ in 0..1_000 {
        let call =
            policy.call(|_| ready(Err::<(), _>("not found"))).classify(|_: &Result<(), _>| Verdict::IGNORE);
        assert!(run(&clock, call).is_err());
    }
    assert_eq!(timeout.get(clock.now()), learnt);
}

#[test]
fn enabling_slow_call_detection_applies_immediately() {
    let clock = clock();
    let config = BreakerConfig { window: Window::Calls(4), minimum_calls: 4, ..BreakerConfig::default() };
    let state_after = |call: &dyn Fn(&Pipeline<ManualClock>) -> bool| {
        let breaker = Arc::new(Breaker::new(config.clone()).expect("it is right"));
        let policy = pipeline(&clock, Stages::new().breaker(breaker.clone()));
        let slow = BreakerConfig { slow_after: millis(100), ..config.clone() };
        breaker.reconfigure(&slow).expect("it is right");
        (0..4).for_each(|_| assert!(call(&policy)));
        breaker.state(clock.now())
    };
    let take = || {
        clock.advance(millis(100));
        Ok::<_, ()>(())
    };
    assert_eq!(
        state_after(&|policy| run(&clock, policy.call(|_| ready(take()))).is_ok()),
        BreakerState::Open
    );
    assert_eq!(state_after(&|policy| policy.call_blocking(|_| take(), |_| {}).is_ok()), BreakerState::Open);
}

#[test]
fn the_clock_is_read_once_unless_time_matters() {
    /// Counts its readings.
    #[derive(Default)]
    struct Counting(AtomicU64);
    impl Clock for Counting {
        fn now(&self) -> Time {
            Time::from_millis(1_000 + self.0.fetch_add(1, Ordering::Relaxed))
        }
    }
    let over = |window| {
        let breaker = Breaker::new(BreakerConfig { window, ..BreakerConfig::default() });
        Arc::new(breaker.expect("it is right"))
    };
    let bulkhead = || Arc::new(Bulkhead::new(BulkheadConfig::default()).expect("the defaults are right"));
    let limiter = || Arc::new(RateLimiter::new(Quota::per_second(10, 10).expect("it is right")));
    let timeless = || Stages::new().limiter(limiter()).timeout(SECOND).bulkhead(bulkhead());
    let in_time = Window::Time { span: SECOND, slices: 10 };
    for (stages, readings) in [
        (timeless(), 1),
        (timeless().breaker(over(Window::Calls(10))), 1),
        (timeless().breaker(over(in_time)), 2),
    ] {
        let policy = Arc::new(Pipeline::new("test", Counting::default(), stages).expect("it makes sense"));
        let taken = || policy.clock().0.swap(0, Ordering::Relaxed);
        assert!(policy.call_blocking(|_| Ok::<_, ()>(()), |_| {}).is_ok());
        assert_eq!(taken(), readings, "{policy:?}");
        let with = policy.clone().with_fallback(Err);
        assert!(with.call_blocking(|_| Ok::<_, ()>(()), |_| {}).is_ok());
        assert_eq!(taken(), readings, "{policy:?} with a fallback");
    }
}
