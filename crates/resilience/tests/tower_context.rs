//! What services behind pipelines know of a request, and what they keep for one that waits.

use std::future::{Future, pending, ready};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::Time;
use quorate_resilience::circuit_breaker::{BreakerConfig, BreakerState};
use quorate_resilience::clock::{Clock, ManualClock, Timer};
use quorate_resilience::error::RejectedBy;
use quorate_resilience::middleware::PipelineLayer;
use quorate_resilience::pipeline::{CallContext, CallError};
use quorate_resilience::rate_limit::{KeyedLimiter, PacedLimiter, Quota, RateLimiter};
use quorate_resilience::timeout::Deadline;
use quorate_resilience::{Breaker, Caller, Pipeline, Stages};
use tower::limit::ConcurrencyLimitLayer;
use tower::{Layer, Service, ServiceBuilder, service_fn};

#[derive(Clone, Debug, PartialEq)]
struct Request {
    tenant: u64,
    millis: u64,
}

fn context() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

fn poll<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut context())
}

fn clock() -> ManualClock {
    ManualClock::at(Time::from_millis(1_000_000))
}

fn layer(clock: &ManualClock, stages: Stages) -> PipelineLayer<ManualClock> {
    PipelineLayer::new(Arc::new(Pipeline::new("test", clock.clone(), stages).expect("it makes sense")))
}

fn read(now: Time, request: &Request) -> (Caller, Deadline) {
    (Caller::default().of_tenant(request.tenant), Deadline::after(now, Duration::from_millis(request.millis)))
}

fn write(context: &CallContext, request: &mut Request) {
    let left = context.deadline.left(context.now).unwrap_or_default();
    request.millis = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
}

#[test]
fn gates_get_the_caller_and_services_get_the_deadline() {
    let clock = clock();
    let quota = Quota::per_second(1, 1).expect("it is right");
    let keyed = Arc::new(KeyedLimiter::new(quota, 100, 1).expect("in range"));
    let stages = Stages::new().gate("tenants", keyed).timeout(Duration::from_millis(500));
    let layer = layer(&clock, stages).with_context((read, write));
    let echo = service_fn(|request: Request| ready(Ok::<_, &str>(request)));
    let (mut service, mut once) = (layer.layer(echo), layer.once().expect("it doesn't repeat").layer(echo));
    let mut ask = |tenant, millis| {
        let request = Request { tenant, millis };
        assert!(Service::<Request>::poll_ready(&mut service, &mut context()).is_ready());
        match poll(service.call(request)) {
            Poll::Ready(answer) => answer.map(|request| request.millis),
            Poll::Pending => panic!("it answers at once"),
        }
    };
    assert_eq!(ask(1, 9_000), Ok(500), "what the pipeline allows");
    assert_eq!(ask(2, 80), Ok(80), "what the caller allows");
    let refused = ask(1, 80).expect_err("one a second");
    assert_eq!(refused.rejected().map(|rejected| rejected.reason), Some(RejectedBy::RateLimited));
    assert_eq!(
        (refused.caller().tenant, refused.deadline()),
        (1, Deadline::after(clock.now(), Duration::from_millis(80)))
    );
    assert!(Service::<Request>::poll_ready(&mut once, &mut context()).is_ready());
    let answer = poll(once.call(Request { tenant: 3, millis: 70 }));
    assert_eq!(answer.map(|answer| answer.map(|request| request.millis)), Poll::Ready(Ok(70)));
}

#[test]
fn a_service_that_keeps_to_the_deadline_of_its_request_is_not_to_blame() {
    let clock = clock();
    let config = BreakerConfig { minimum_calls: 5, ..BreakerConfig::default() };
    let breaker = Arc::new(Breaker::new(config).expect("it is right"));
    let stages = Stages::new().breaker(breaker.clone()).timeout(Duration::from_millis(500));
    let hangs = service_fn(|request: Request| {
        let sleep = clock.sleep(Duration::from_millis(request.millis));
        async move {
            sleep.await;
            Err::<(), _>("deadline exceeded")
        }
    });
    let mut service = layer(&clock, stages).with_context((read, write)).layer(hangs);
    let mut state_after = |millis| {
        for _ in 0..5 {
            assert!(Service::<Request>::poll_ready(&mut service, &mut context()).is_ready());
            assert!(crate::fixture::run(&clock, service.call(Request { tenant: 1, millis })).is_err());
        }
        breaker.state(clock.now())
    };
    assert_eq!(state_after(10), BreakerState::Closed, "nobody could have answered in time");
    assert_eq!(state_after(9_000), BreakerState::Open, "it had the time that it may take");
}

#[test]
fn a_waiting_or_rejected_call_holds_no_inner_capacity() {
    let clock = clock();
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("the defaults are right"));
    breaker.force_open(clock.now());
    let limited = |limit| {
        let answer = service_fn(|number: u32| ready(Ok::<_, &str>(number)));
        ServiceBuilder::new().layer(ConcurrencyLimitLayer::new(limit)).service(answer)
    };
    // Refused, and the fallback takes its time.
    let fallback = |_: CallError<&str>| pending::<Result<u32, CallError<&str>>>();
    let mut service = layer(&clock, Stages::new().breaker(breaker)).with_fallback(fallback).layer(limited(1));
    let mut other = service.clone();
    assert!(service.poll_ready(&mut context()).is_ready());
    let mut answer = Box::pin(service.call(1));
    assert!(answer.as_mut().poll(&mut context()).is_pending());
    assert!(other.poll_ready(&mut context()).is_ready(), "the only place is free");
    drop(answer);
    // A delayed call, even with a request that cannot be cloned, continues when there is capacity again.
    let paced = || {
        let quota = Quota::per_second(10, 1).expect("it is right");
        let limiter = RateLimiter::new(quota).with_reservations(Duration::from_secs(1));
        assert!(limiter.check(clock.now()).is_ok());
        Stages::new().paced(PacedLimiter::new(Arc::new(limiter), Duration::from_secs(1)))
    };
    let mut service = layer(&clock, paced()).layer(limited(1));
    let mut once = layer(&clock, paced()).once().expect("it doesn't repeat").layer(service.inner().clone());
    let mut other = service.inner().clone();
    assert!(service.poll_ready(&mut context()).is_ready());
    let mut first = Box::pin(service.call(1));
    assert!(first.as_mut().poll(&mut context()).is_pending());
    assert!(once.poll_ready(&mut context()).is_ready(), "the only place is free");
    let mut second = Box::pin(once.call(2));
    assert!(second.as_mut().poll(&mut context()).is_pending());
    assert!(other.poll_ready(&mut context()).is_ready(), "the only place is free");
    clock.advance(Duration::from_millis(100));
    assert!(first.as_mut().poll(&mut context()).is_pending(), "the only place is taken");
    drop(other);
    assert_eq!(first.as_mut().poll(&mut context()), Poll::Ready(Ok(1)));
    drop(first);
    assert_eq!(second.as_mut().poll(&mut context()), Poll::Ready(Ok(2)));
}
