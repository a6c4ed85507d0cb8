//! Pipelines among tower's own layers, before the mocked services of tower's own tests.

use std::error::Error;
use std::future::ready;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_core::{Jitter, Outcome, Time};
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
use quorate_resilience::circuit_breaker::BreakerConfig;
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::events::{EventKind, Recorder};
use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
use quorate_resilience::middleware::PipelineLayer;
use quorate_resilience::pipeline::{CallError, CallErrorKind, StageError};
use quorate_resilience::rate_limit::{PacedLimiter, Quota, RateLimiter};
use quorate_resilience::retry::{BudgetConfig, RetryConfig};
use quorate_resilience::{Breaker, Failure, Pipeline, RetryBudget, RetryPolicy, Stages, Verdict};
use tokio_test::{assert_pending, assert_ready_err, assert_ready_ok, task};
use tower::{Service, ServiceBuilder, ServiceExt};
use tower_test::mock::{self, Mock};
use tower_test::{assert_request_eq, mock::Spawn};

type Boxed = Box<dyn Error + Send + Sync>;

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn clock() -> ManualClock {
    ManualClock::at(Time::from_millis(1_000_000))
}

fn layer(clock: &ManualClock, stages: Stages) -> PipelineLayer<ManualClock> {
    PipelineLayer::new(Arc::new(Pipeline::new("test", clock.clone(), stages).expect("it makes sense")))
}

fn budget() -> Arc<RetryBudget> {
    let config = BudgetConfig { percent: 100, reserve_per_second: 100, ..BudgetConfig::default() };
    Arc::new(RetryBudget::new(config).expect("it is right"))
}

fn retries() -> Stages {
    let config = RetryConfig { attempts: 3, jitter: Jitter::None, ..RetryConfig::default() };
    let retry = RetryPolicy::new(config).expect("it is right").with_budget(budget());
    Stages::new().idempotent().retry(retry.idempotent())
}

fn hedges() -> Stages {
    let config = HedgeConfig { most: millis(100), ..HedgeConfig::default() };
    let hedge = Arc::new(HedgePolicy::new(config, budget()).expect("it is right"));
    Stages::new().idempotent().timeout(millis(1_000)).hedge(hedge)
}

/// A breaker that lets one probe through.
fn probing(clock: &ManualClock) -> Arc<Breaker> {
    let breaker = Breaker::new(BreakerConfig { probes: 1, ..BreakerConfig::default() }).expect("right");
    (0..20).for_each(|_| breaker.acquire(clock.now()).expect("it is closed").failure(clock.now()));
    clock.advance(Duration::from_secs(60));
    Arc::new(breaker)
}

/// Polls the future until it waits.
fn go_on(clock: &ManualClock) {
    clock.set(clock.next_due().expect("it waits for the clock"));
}

#[tokio::test(flavor = "current_thread")]
async fn the_service_is_ready_when_its_inner_service_is() {
    let (mut service, mut handle) = mock::spawn_layer::<u32, u32, _>(layer(&clock(), retries()));
    handle.allow(0);
    assert_pending!(service.poll_ready());
    handle.allow(1);
    assert!(service.is_woken());
    assert_ready_ok!(service.poll_ready());
    let mut answer = task::spawn(service.call(1));
    assert_pending!(service.poll_ready());
    assert_request_eq!(handle, 1).send_response(2);
    assert_eq!(assert_ready_ok!(answer.poll()), 2);
}

#[tokio::test(flavor = "current_thread")]
async fn a_service_that_fails_to_become_ready_says_why() {
    let (mut service, mut handle) = mock::spawn_layer::<u32, u32, _>(layer(&clock(), retries()));
    handle.send_error("shut down");
    let error = assert_ready_err!(service.poll_ready());
    assert_eq!((error.outcome(), error.attempts()), (Outcome::NotDone, 0));
    assert_eq!(format!("{error:#}"), "the call failed: shut down");
}

#[tokio::test(flavor = "current_thread")]
async fn a_retry_waits_until_a_clone_of_the_service_is_ready() {
    let clock = clock();
    let (mut service, mut handle) = mock::spawn_layer::<u32, u32, _>(layer(&clock, retries()));
    handle.allow(1);
    assert_ready_ok!(service.poll_ready());
    let mut answer = task::spawn(service.call(7));
    assert_request_eq!(handle, 7).send_error("no");
    assert_pending!(answer.poll());
    go_on(&clock);
    assert!(answer.is_woken());
    assert_pending!(answer.poll());
    assert_pending!(handle.poll_request(), "no service is ready for the second");
    handle.allow(1);
    assert!(answer.is_woken());
    assert_pending!(answer.poll());
    assert_request_eq!(handle, 7).send_response(8);
    assert_eq!(assert_ready_ok!(answer.poll()), 8);
}

#[tokio::test(flavor = "current_thread")]
async fn a_retry_whose_service_never_becomes_ready_can_be_cut_off_and_dropped() {
    let clock = clock();
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("it is right"));
    let bulkhead =
        Arc::new(Bulkhead::new(BulkheadConfig { limit: 1, ..BulkheadConfig::default() }).expect("right"));
    let stages = retries().breaker(breaker.clone()).bulkhead(bulkhead.clone()).timeout(millis(500));
    for is_dropped in [false, true] {
        let (mut service, mut handle) = mock::spawn_layer::<u32, u32, _>(layer(&clock, stages.clone()));
        handle.allow(1);
        assert_ready_ok!(service.poll_ready());
        let mut answer = task::spawn(service.call(7));
        assert_request_eq!(handle, 7).send_error("no");
        assert_pending!(answer.poll());
        go_on(&clock);
        assert_pending!(answer.poll());
        assert_eq!(bulkhead.in_use(), 1, "the second attempt has its place");
        if is_dropped {
            drop(answer);
        } else {
            // The sequence is a timeout, a backoff, a third attempt and another timeout.
            for _ in 0..3 {
                go_on(&clock);
                let _ = answer.poll();
            }
            drop(answer);
        }
        assert_eq!((bulkhead.in_use(), clock.sleepers()), (0, 0));
    }
}

#[tokio::test(flavor = "current_thread")]
async fn a_timeout_cuts_off_and_drops_the_request() {
    let clock = clock();
    let stages = Stages::new().timeout(millis(10));
    let (mut service, mut handle) = mock::spawn_layer::<u32, u32, _>(layer(&clock, stages));
    assert_ready_ok!(service.poll_ready());
    let mut answer = task::spawn(service.call(1));
    assert_pending!(answer.poll());
    let (_, respond) = handle.next_request().await.expect("it was sent");
    go_on(&clock);
    assert!(answer.is_woken());
    assert!(assert_ready_err!(answer.poll()).is_timeout());
    drop(answer);
    respond.send_error("nobody hears it");
    assert_eq!(clock.sleepers(), 0);
}

#[tokio::test(flavor = "current_thread")]
async fn a_timely_response_is_not_timed_out() {
    let clock = clock();
    let stages = Stages::new().timeout(millis(10));
    let (mut service, mut handle) = mock::spawn_layer::<u32, u32, _>(layer(&clock, stages));
    assert_ready_ok!(service.poll_ready());
    let mut answer = task::spawn(service.call(1));
    assert_pending!(answer.poll());
    clock.advance(millis(9));
    assert_pending!(answer.poll());
    assert_request_eq!(handle, 1).send_response(3);
    assert_eq!(assert_ready_ok!(answer.poll()), 3);
}

#[tokio::test(flavor = "current_thread")]
async fn a_hedge_goes_to_a_clone_that_is_ready_and_the_loser_is_dropped() {
    let clock = clock();
    let (mut service, mut handle) = mock::spawn_layer::<u32, u32, _>(layer(&clock, hedges()));
    assert_ready_ok!(service.poll_ready());
    let mut answer = task::spawn(service.call(5));
    assert_pending!(answer.poll());
    let (_, first) = handle.next_request().await.expect("it was sent");
    go_on(&clock);
    assert!(answer.is_woken());
    assert_pending!(answer.poll());
    assert_request_eq!(handle, 5).send_response(6);
    assert_eq!(assert_ready_ok!(answer.poll()), 6);
    drop(answer);
    drop(first);
    assert_eq!(clock.sleepers(), 0);
}

#[tokio::test(flavor = "current_thread")]
async fn permits_are_taken_in_call_and_not_in_poll_ready() {
    let clock = clock();
    let breaker = probing(&clock);
    let stages = Stages::new().breaker(breaker.clone());
    let (mut service, mut handle) = mock::spawn_layer::<u32, u32, _>(layer(&clock, stages));
    assert_ready_ok!(service.poll_ready());
    assert!(breaker.would_admit(clock.now()));
    let answer = service.call(1);
    assert!(!breaker.would_admit(clock.now()), "taken before it is polled");
    let request = task::spawn(handle.next_request()).poll();
    assert!(matches!(request, Poll::Ready(Some(_))), "and the service is called by then");
    drop(answer);
    assert!(breaker.would_admit(clock.now()));
}

#[tokio::test(flavor = "current_thread")]
async fn a_call_that_is_refused_never_reaches_the_service() {
    let clock = clock();
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("it is right"));
    breaker.force_open(clock.now());
    let (mut service, mut handle) =
        mock::spawn_layer::<u32, u32, _>(layer(&clock, Stages::new().breaker(breaker)));
    assert_ready_ok!(service.poll_ready());
    let mut answer = task::spawn(service.call(1));
    assert!(assert_ready_err!(answer.poll()).rejected().is_some());
    assert_pending!(handle.poll_request());
}

#[tokio::test(flavor = "current_thread")]
async fn a_call_that_is_held_back_is_made_once_its_turn_comes() {
    let clock = clock();
    let quota = Quota::per_second(10, 1).expect("it is right");
    let limiter = Arc::new(RateLimiter::new(quota).with_reservations(millis(1_000)));
    let stages = Stages::new().paced(PacedLimiter::new(limiter, millis(500)));
    let (mut service, mut handle): (Spawn<_>, _) = mock::spawn_layer::<u32, u32, _>(layer(&clock, stages));
    assert_ready_ok!(service.poll_ready());
    let mut first = task::spawn(service.call(1));
    assert_request_eq!(handle, 1).send_response(1);
    assert_ready_ok!(first.poll());
    assert_ready_ok!(service.poll_ready());
    let mut second = task::spawn(service.call(2));
    assert_pending!(handle.poll_request());
    assert_pending!(second.poll());
    go_on(&clock);
    assert!(second.is_woken());
    assert_pending!(second.poll());
    assert_request_eq!(handle, 2).send_response(2);
    assert_ready_ok!(second.poll());
}

#[tokio::test(flavor = "current_thread")]
async fn the_layer_works_at_any_position_in_a_tower_stack() {
    fn is_an_error_for_tower<S: Service<u32>>(service: S) -> S
    where
        S::Error: Into<Boxed>,
    {
        service
    }
    let clock = clock();
    let (mock, mut handle): (Mock<u32, u32>, _) = mock::pair();
    let service = ServiceBuilder::new()
        .layer(layer(&clock, Stages::new().timeout(millis(900))))
        .load_shed()
        .layer(layer(&clock, retries()))
        .concurrency_limit(5)
        .buffer(9)
        .layer(layer(&clock, Stages::new().timeout(millis(800))))
        .timeout(Duration::from_secs(60))
        .layer(layer(&clock, Stages::new().timeout(millis(700))))
        .service(mock);
    let service = is_an_error_for_tower(service);
    let mut answer = task::spawn(service.oneshot(4));
    for _ in 0..9 {
        assert_pending!(answer.poll());
        tokio::task::yield_now().await;
    }
    assert_request_eq!(handle, 4).send_response(5);
    let answer = loop {
        if let Poll::Ready(answer) = answer.poll() {
            break answer;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(answer.expect("it was answered"), 5);
}

#[test]
fn an_error_keeps_the_sources_of_what_is_in_the_box() {
    fn into_boxed<E: Into<Boxed>>() {}
    into_boxed::<CallError<std::io::Error>>();
    into_boxed::<CallError<Boxed>>();
    into_boxed::<CallError<CallError<Boxed>>>();
    into_boxed::<CallError<&'static str>>();
    let clock = clock();
    let policy = Pipeline::new("test", clock, Stages::new()).expect("it makes sense");
    #[derive(Debug)]
    struct Outer(std::fmt::Error);
    impl std::fmt::Display for Outer {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("outer")
        }
    }
    impl Error for Outer {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(&self.0)
        }
    }
    let error = policy.call_blocking(|_| Err::<(), Boxed>(Box::new(Outer(std::fmt::Error))), |_| {});
    let error = error.expect_err("it fails");
    assert!(error.source().is_some_and(|source| source.is::<std::fmt::Error>()), "not itself again");
    let error = policy.call_blocking(|_| Err::<(), Outer>(Outer(std::fmt::Error)), |_| {});
    assert!(error.expect_err("it fails").cause().is_some_and(|cause| cause.source().is_some()));
}

/// A body that cannot be cloned.
struct Streamed(u32);

#[tokio::test(flavor = "current_thread")]
async fn requests_that_can_be_made_only_once_pass_all_but_retries_and_hedges() {
    let clock = clock();
    let breaker = probing(&clock);
    for (stages, repeats) in [(retries(), "retries"), (hedges(), "hedges")] {
        assert_eq!(layer(&clock, stages).once().expect_err("it repeats"), StageError::MadeOnce(repeats));
    }
    let quota = Quota::per_second(10, 1).expect("it is right");
    let limiter = Arc::new(RateLimiter::new(quota).with_reservations(millis(1_000)));
    let stages = Stages::new().paced(PacedLimiter::new(limiter, millis(500))).breaker(breaker.clone());
    let pipeline = Arc::new(Pipeline::new("test", clock.clone(), stages).expect("it makes sense"));
    let once = PipelineLayer::new(pipeline.clone()).once().expect("it doesn't repeat");
    let double = tower::service_fn(|Streamed(number): Streamed| ready(Ok::<_, Boxed>(2 * number)));
    let mut service = ServiceBuilder::new().layer(once).service(double);
    let mut answer = task::spawn(service.ready().await.expect("it is").call(Streamed(4)));
    assert_eq!(assert_ready_ok!(answer.poll()), 8);
    let mut answer = task::spawn(service.ready().await.expect("it is").call(Streamed(5)));
    assert_pending!(answer.poll(), "it is held back");
    go_on(&clock);
    assert_eq!(assert_ready_ok!(answer.poll()), 10);
    // Stages that are added later still send such requests only once.
    pipeline.reconfigure(retries()).expect("it makes sense");
    let fails = tower::service_fn(|_: Streamed| ready(Err::<(), Boxed>("no".into())));
    let once =
        PipelineLayer::new(Arc::new(Pipeline::new("test", clock.clone(), Stages::new()).expect("right")));
    let once = once.once().expect("it doesn't repeat");
    let mut service = ServiceBuilder::new().layer(once).service(fails);
    let mut answer = task::spawn(service.ready().await.expect("it is").call(Streamed(6)));
    assert_eq!(assert_ready_err!(answer.poll()).attempts(), 1);
}

#[tokio::test(flavor = "current_thread")]
async fn later_stages_do_not_repeat_a_single_use_request() {
    let clock = clock();
    let pipeline = Arc::new(Pipeline::new("test", clock.clone(), Stages::new()).expect("it makes sense"));
    let once = PipelineLayer::new(pipeline.clone()).once().expect("it doesn't repeat");
    let mut service =
        ServiceBuilder::new().layer(once).service_fn(|_: Streamed| ready(Err::<(), Boxed>("no".into())));
    pipeline.reconfigure(retries()).expect("it makes sense");
    let mut answer = task::spawn(service.ready().await.expect("it is").call(Streamed(6)));
    let error = assert_ready_err!(answer.poll());
    assert_eq!((error.attempts(), error.not_retried()), (1, Some(quorate_resilience::retry::NoRetry::Once)));
    pipeline.reconfigure(hedges()).expect("it makes sense");
    let once = service.ready().await.expect("it is");
    assert_ready_err!(task::spawn(once.call(Streamed(7))).poll());
}

#[tokio::test(flavor = "current_thread")]
async fn a_fallback_answers_for_a_service_and_may_take_its_time() {
    let clock = clock();
    let recorder = Recorder::new(10);
    let stages = Stages::new().timeout(millis(10)).observer(Arc::new(recorder.clone()));
    let timer = clock.clone();
    let fallback = move |error: CallError<Boxed>| {
        let sleep = quorate_resilience::clock::Timer::sleep(&timer, millis(5));
        async move {
            sleep.await;
            if error.is_timeout() { Ok(99) } else { Err(error) }
        }
    };
    let (mut service, mut handle) =
        mock::spawn_layer::<u32, u32, _>(layer(&clock, stages).with_fallback(fallback));
    assert_ready_ok!(service.poll_ready());
    let mut answer = task::spawn(service.call(1));
    assert_pending!(answer.poll());
    go_on(&clock);
    assert_pending!(answer.poll(), "the fallback waits");
    go_on(&clock);
    assert_eq!(assert_ready_ok!(answer.poll()), 99);
    assert_eq!(recorder.take().last(), Some(&EventKind::FellBack));
    // The fallback may decline, and does not see successes.
    for is_good in [true, false] {
        assert_ready_ok!(service.poll_ready());
        let mut answer = task::spawn(service.call(2));
        let request = loop {
            let (number, respond) = handle.next_request().await.expect("it was sent");
            if number == 2 {
                break respond;
            }
        };
        if is_good {
            request.send_response(3);
            assert_eq!(assert_ready_ok!(answer.poll()), 3);
        } else {
            request.send_error("no");
            assert_pending!(answer.poll());
            go_on(&clock);
            let error = assert_ready_err!(answer.poll());
            assert!(matches!(error.kind(), CallErrorKind::Failed(_)));
        }
    }
}

#[tokio::test(flavor = "current_thread")]
async fn classifiers_see_responses() {
    let clock = clock();
    let judge = |result: &Result<u32, Boxed>| match result {
        Ok(503) => Verdict::Failure(Failure::new(Outcome::NotDone)),
        _ => Verdict::Success,
    };
    let (mut service, mut handle) =
        mock::spawn_layer::<u32, u32, _>(layer(&clock, retries()).classify(judge));
    assert_ready_ok!(service.poll_ready());
    let mut answer = task::spawn(service.call(1));
    assert_request_eq!(handle, 1).send_response(503);
    assert_pending!(answer.poll());
    go_on(&clock);
    assert_pending!(answer.poll());
    assert_request_eq!(handle, 1).send_response(200);
    assert_eq!(assert_ready_ok!(answer.poll()), 200);
}
