//! Waiting for an inner tower service to become ready is not the server's fault.

use std::sync::Arc;
use std::time::Duration;

use quorate_resilience::circuit_breaker::BreakerConfig;
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
use quorate_resilience::middleware::PipelineLayer;
use quorate_resilience::pipeline::CallContext;
use quorate_resilience::timeout::Deadline;
use quorate_resilience::{Breaker, Caller, Failure, Outcome, Stages, Time, Verdict};
use tokio_test::{assert_pending, assert_ready_err, assert_ready_ok, task};
use tower::limit::ConcurrencyLimit;
use tower::{BoxError, Layer, Service, ServiceExt};
use tower_test::mock::{self, Handle, Mock};

use crate::fixture::{SECOND, budget, clock, millis, pipeline, retries, run};

/// A request is its deadline header: the time that it has left.
type Backend = Mock<Duration, ()>;
type Response =
    std::pin::Pin<Box<dyn Future<Output = Result<(), quorate_resilience::pipeline::CallError<BoxError>>>>>;

struct Setup {
    clock: ManualClock,
    breaker: Arc<Breaker>,
    limited: ConcurrencyLimit<Backend>,
    backend: Handle<Duration, ()>,
    response: task::Spawn<Response>,
}

/// Sends one request through `stages`, a circuit breaker, a timeout of 500 ms and a concurrency limit of one.
fn send(stages: Stages) -> Setup {
    let (clock, (service, backend)) = (clock(), mock::pair());
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("valid config"));
    let limited = ConcurrencyLimit::new(service, 1);
    let read = |_: Time, _: &Duration| (Caller::default(), Deadline::NEVER);
    let write =
        |context: &CallContext, left: &mut Duration| *left = context.deadline.time().since(context.now);
    let judge = |result: &Result<(), BoxError>| match result {
        Ok(()) => Verdict::Success,
        Err(error) if error.to_string() == "refused" => Verdict::Failure(Failure::new(Outcome::NotDone)),
        Err(_) => Verdict::Failure(Failure::new(Outcome::Unknown)),
    };
    let policy = Arc::new(pipeline(&clock, stages.breaker(breaker.clone()).timeout(millis(500))));
    let service =
        PipelineLayer::new(policy).classify(judge).with_context((read, write)).layer(limited.clone());
    let mut response = task::spawn(Box::pin(service.oneshot(Duration::ZERO)) as Response);
    assert_pending!(response.poll());
    Setup { clock, breaker, limited, backend, response }
}

/// The first attempt is refused, another client takes the only permit, and the retry starts to wait.
fn retry_waiting() -> Setup {
    let mut setup = send(Stages::new().retry(retries(2, budget(100, 100))));
    run(&setup.clock, setup.backend.next_request()).expect("a request").1.send_error("refused");
    assert_pending!(setup.response.poll());
    assert_ready_ok!(task::spawn(setup.limited.ready()).poll());
    setup.clock.advance(millis(50));
    assert_pending!(setup.response.poll());
    setup
}

#[test]
fn a_retry_that_times_out_waiting_is_not_done_and_not_counted() {
    let Setup { clock, breaker, limited, mut response, backend: _backend } = retry_waiting();
    clock.advance(millis(500));
    let error = assert_ready_err!(response.poll());
    assert_eq!((error.outcome(), error.is_timeout()), (Outcome::NotDone, true));
    assert!(!error.to_string().contains("may have taken effect"), "{error}");
    assert_eq!(breaker.counts(clock.now()).total, 1, "only the first attempt");
    let mut other = limited.clone();
    drop(limited);
    assert_ready_ok!(task::spawn(other.ready()).poll(), "the finished call has left the queue");
}

#[test]
fn the_deadline_header_is_written_when_the_retry_is_sent() {
    for (waited, counted) in [(100, 2), (490, 1)] {
        let Setup { clock, breaker, limited, mut backend, mut response } = retry_waiting();
        clock.advance(millis(waited));
        drop(limited);
        assert!(response.is_woken());
        assert_pending!(response.poll());
        let (left, _respond) = run(&clock, backend.next_request()).unwrap();
        assert_eq!(left, millis(500 - waited));
        clock.advance(left);
        assert_eq!(assert_ready_err!(response.poll()).outcome(), Outcome::Unknown);
        assert_eq!(breaker.counts(clock.now()).failed, counted, "a server with little time is not to blame");
    }
}

#[test]
fn a_readiness_error_of_a_retry_is_not_done() {
    let Setup { limited, mut backend, mut response, .. } = retry_waiting();
    backend.send_error("shut down");
    drop(limited);
    let error = assert_ready_err!(response.poll());
    assert_eq!((error.outcome(), error.inner().unwrap().to_string()), (Outcome::NotDone, "shut down".into()));
}

fn hedging() -> Stages {
    let config = HedgeConfig { most: millis(100), ..HedgeConfig::default() };
    let policy = HedgePolicy::new(config, budget(100, 100)).expect("valid config");
    Stages::new().idempotent().timeout(SECOND).hedge(Arc::new(policy))
}

#[test]
fn a_hedge_that_is_never_sent_is_not_counted() {
    let Setup { clock, breaker, mut backend, response, .. } = send(hedging());
    let _first = run(&clock, backend.next_request());
    backend.allow(0);
    assert!(run(&clock, response).unwrap_err().is_timeout());
    assert_eq!(breaker.counts(clock.now()).total, 1);
}

#[test]
fn a_hedge_is_sent_with_a_fresh_header_once_the_service_is_ready() {
    let (clock, (mut service, mut backend)) = (clock(), mock::pair::<Time, ()>());
    let read = |_: Time, _: &Time| (Caller::default(), Deadline::NEVER);
    let write = |context: &CallContext, sent_at: &mut Time| *sent_at = context.now;
    let layer = PipelineLayer::new(Arc::new(pipeline(&clock, hedging()))).with_context((read, write));
    backend.allow(1);
    assert_ready_ok!(task::spawn(service.ready()).poll());
    let mut service = layer.layer(service);
    let mut response = task::spawn(service.call(Time::ZERO));
    let _first = run(&clock, backend.next_request());
    for _ in 0..2 {
        clock.advance(millis(150));
        assert_pending!(response.poll());
    }
    backend.allow(1);
    assert!(response.is_woken());
    assert_pending!(response.poll());
    let (sent_at, respond) = run(&clock, backend.next_request()).unwrap();
    assert_eq!(sent_at, clock.now());
    respond.send_response(());
    assert_ready_ok!(response.poll());
}
