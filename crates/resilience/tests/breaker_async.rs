//! Async calls through a circuit breaker, without a pipeline.

use std::future::{Ready, pending, ready};
use std::sync::Arc;

use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig, BreakerState, Window};
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::error::RejectedBy;
use tokio_test::{assert_pending, task};

use crate::fixture::{SECOND, clock};

fn breaker() -> Breaker {
    let config =
        BreakerConfig { window: Window::Calls(2), minimum_calls: 2, probes: 1, ..Default::default() };
    Breaker::new(config).expect("the config is valid")
}

async fn fail_twice(breaker: &Breaker, clock: &ManualClock) {
    for _ in 0..2 {
        assert_eq!(breaker.call_async(clock, async || Err::<(), _>(503)).await, Ok(Err(503)));
    }
}

#[tokio::test]
async fn failures_open_it_and_a_rejected_call_is_not_started() {
    let breaker = Arc::new(breaker());
    let shared = Arc::clone(&breaker);
    tokio::spawn(async move { fail_twice(&shared, &clock()).await }).await.unwrap();
    let never = || -> Ready<Result<(), ()>> { panic!("the breaker is open") };
    assert_eq!(breaker.call_async(&clock(), never).await.unwrap_err().reason, RejectedBy::BreakerOpen);
}

#[tokio::test]
async fn an_answer_that_is_no_failure_counts_as_a_success() {
    let breaker = breaker();
    let clock = clock();
    for status in [404, 404, 404, 503] {
        assert_eq!(breaker.state(clock.now()), BreakerState::Closed);
        let call = breaker.call_async_with(&clock, || ready(Err::<(), u16>(status)), |status| *status >= 500);
        assert_eq!(call.await, Ok(Err(status)));
    }
    assert_eq!(breaker.state(clock.now()), BreakerState::Open);
}

#[tokio::test]
async fn rare_timeouts_among_answers_of_not_found_do_not_open_it() {
    let breaker = Breaker::new(BreakerConfig::default()).unwrap();
    let clock = clock();
    for number in 0..20_000 {
        let status = if number % 400 == 0 { 504 } else { 404 };
        let call = breaker.call_async_with(&clock, || ready(Err::<(), u16>(status)), |status| *status >= 500);
        assert_eq!(call.await, Ok(Err(status)));
        clock.advance(SECOND / 2000);
    }
}

#[tokio::test]
async fn a_dropped_probe_frees_its_slot() {
    let breaker = breaker();
    let clock = clock();
    fail_twice(&breaker, &clock).await;
    clock.advance(60 * SECOND);
    let succeed = async || breaker.call_async(&clock, || ready(Ok::<_, ()>(()))).await;

    let mut probe = task::spawn(breaker.call_async(&clock, pending::<Result<(), ()>>));
    assert_pending!(probe.poll());
    assert_eq!(succeed().await.unwrap_err().reason, RejectedBy::BreakerProbing);
    drop(probe);
    assert_eq!(succeed().await, Ok(Ok(())));
    assert_eq!(breaker.state(clock.now()), BreakerState::Closed);
}
