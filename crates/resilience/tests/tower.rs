//! Pipelines as layers: readiness, errors, and what happens when futures are dropped.

use std::future::{Future, Ready, ready};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::{Jitter, Outcome, Time};
use quorate_resilience::circuit_breaker::BreakerConfig;
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::middleware::PipelineLayer;
use quorate_resilience::retry::{BudgetConfig, RetryConfig};
use quorate_resilience::{Breaker, Failure, Pipeline, RetryBudget, RetryPolicy, Stages, Verdict};
use tower_layer::Layer;
use tower_service::Service;

/// Fails this many times, and requires readiness before each call. Clones are not ready.
struct Strict {
    is_ready: bool,
    failures: Arc<AtomicU32>,
    calls: Arc<AtomicU32>,
}

impl Clone for Strict {
    fn clone(&self) -> Self {
        Self { is_ready: false, failures: self.failures.clone(), calls: self.calls.clone() }
    }
}

impl Service<u32> for Strict {
    type Response = u32;
    type Error = &'static str;
    type Future = Ready<Result<u32, &'static str>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), &'static str>> {
        self.is_ready = true;
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, number: u32) -> Self::Future {
        assert!(std::mem::replace(&mut self.is_ready, false), "it was called before it was ready");
        self.calls.fetch_add(1, Ordering::Relaxed);
        let fails =
            self.failures.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        ready(if fails.is_ok() { Err("no") } else { Ok(2 * number) })
    }
}

fn strict(failures: u32) -> Strict {
    Strict { is_ready: false, failures: Arc::new(AtomicU32::new(failures)), calls: Arc::default() }
}

fn context() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

fn not_done(result: &Result<u32, &'static str>) -> Verdict {
    match result {
        Ok(_) => Verdict::Success,
        Err(_) => Verdict::Failure(Failure::new(Outcome::NotDone)),
    }
}

#[test]
fn retries_go_to_services_that_are_ready() {
    let clock = ManualClock::at(Time::from_millis(1_000));
    let budget = Arc::new(RetryBudget::new(BudgetConfig::default()).expect("the defaults are right"));
    let config = RetryConfig { attempts: 3, jitter: Jitter::None, ..RetryConfig::default() };
    let retry = RetryPolicy::new(config).expect("it is right").with_budget(budget);
    let pipeline = Pipeline::new("test", clock.clone(), Stages::new().retry(retry)).expect("it makes sense");
    let service = strict(2);
    let calls = service.calls.clone();
    let mut service = PipelineLayer::new(Arc::new(pipeline)).classify(not_done).layer(service);
    assert_eq!(service.poll_ready(&mut context()), Poll::Ready(Ok(())));
    let mut answer = pin!(service.call(21));
    for _ in 0..2 {
        assert!(answer.as_mut().poll(&mut context()).is_pending());
        clock.set(clock.next_due().expect("it pauses"));
    }
    assert_eq!(answer.as_mut().poll(&mut context()), Poll::Ready(Ok(42)));
    assert_eq!(calls.load(Ordering::Relaxed), 3);
}

#[test]
fn a_service_that_is_ready_but_not_called_holds_nothing() {
    let clock = ManualClock::at(Time::from_millis(1_000));
    let breaker =
        Arc::new(Breaker::new(BreakerConfig { probes: 1, ..BreakerConfig::default() }).expect("right"));
    for _ in 0..20 {
        breaker.acquire(clock.now()).expect("it is closed").failure(clock.now());
    }
    clock.advance(Duration::from_secs(60));
    let stages = Stages::new().breaker(breaker.clone());
    let pipeline = Arc::new(Pipeline::new("test", clock.clone(), stages).expect("it makes sense"));
    let layer = PipelineLayer::new(pipeline);
    let mut services: Vec<_> = (0..5).map(|_| layer.layer(strict(0))).collect();
    for service in &mut services {
        assert!(service.poll_ready(&mut context()).is_ready());
    }
    assert!(breaker.would_admit(clock.now()), "none of them has the probe");
    drop(services[0].call(1));
    assert!(breaker.would_admit(clock.now()), "a future that is dropped gives it back");
    let answer = pin!(services[1].call(1)).poll(&mut context());
    assert_eq!(answer, Poll::Ready(Ok(2)));
}

#[test]
fn the_services_own_error_comes_through() {
    let clock = ManualClock::new();
    let pipeline = Arc::new(Pipeline::new("test", clock, Stages::new()).expect("it makes sense"));
    let mut service = PipelineLayer::new(pipeline).layer(strict(1));
    assert!(service.poll_ready(&mut context()).is_ready());
    let Poll::Ready(Err(error)) = pin!(service.call(1)).poll(&mut context()) else {
        panic!("it fails at once")
    };
    assert_eq!((error.outcome(), error.into_inner()), (Outcome::Unknown, Some("no")));
}
