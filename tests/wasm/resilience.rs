//! A pipeline on a clock that the caller supplies, without a runtime. `.ci/wasm` runs it under Node.

use std::error::Error;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_resilience::circuit_breaker::Breaker;
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::rate_limit::{KeyedLimiter, Quota};
use quorate_resilience::retry::{RetryBudget, RetryPolicy};
use quorate_resilience::{Pipeline, Stages};

fn main() -> Result<(), Box<dyn Error>> {
    let clock = ManualClock::new();

    let limiter = KeyedLimiter::new(Quota::per_second(1, 1)?, 100, 7)?;
    limiter.check(clock.now(), "alice")?;
    assert!(limiter.check(clock.now(), "alice").is_err());
    clock.advance(Duration::from_secs(1));
    limiter.check(clock.now(), "alice")?;

    let budget = Arc::new(RetryBudget::new(Default::default())?);
    let stages = Stages::new()
        .idempotent()
        .timeout(Duration::from_secs(2))
        .retry(RetryPolicy::new(Default::default())?.with_budget(budget))
        .breaker(Arc::new(Breaker::new(Default::default())?));
    let pipeline = Pipeline::new("users", clock.clone(), stages)?;
    let call = pipeline.call(|call| ready(if call.attempt == 3 { Ok(call.attempt) } else { Err("down") }));
    assert_eq!(block_on(&clock, call).ok(), Some(3));
    Ok(())
}

/// Moves the clock to each timer that the future waits for.
fn block_on<F: IntoFuture>(clock: &ManualClock, future: F) -> F::Output {
    let mut future = pin!(future.into_future());
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
        clock.set(clock.next_due().expect("it waits for a timer"));
    }
}
