//! Calls a flaky dependency with timeouts, budgeted retries and a circuit breaker.

use std::sync::Arc;
use std::time::Duration;

use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig};
use quorate_resilience::clock::ManualClock;
use quorate_resilience::pipeline::Verdict;
use quorate_resilience::retry::{BudgetConfig, Failure, RetryBudget, RetryConfig, RetryPolicy};
use quorate_resilience::{Outcome, Pipeline, Stages};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let budget = Arc::new(RetryBudget::new(BudgetConfig::default())?);
    let stages = Stages::new()
        .idempotent() // also retry attempts whose outcome is unknown
        .timeout(Duration::from_secs(2))
        .retry(RetryPolicy::new(RetryConfig::default())?.with_budget(budget))
        .breaker(Arc::new(Breaker::new(BreakerConfig::default())?))
        .timeout(Duration::from_millis(500));
    // A mock clock skips the backoff delays. In production use `SystemClock` and `std::thread::sleep`.
    let clock = ManualClock::new();
    let users = Pipeline::new("users", clock.clone(), stages)?;

    let ask = |attempt: u32| if attempt < 3 { Err(503) } else { Ok("Ada") };
    let classify = |result: &Result<&str, u16>| match result {
        Ok(_) => Verdict::Success,
        Err(408 | 429 | 500..) => Verdict::Failure(Failure::new(Outcome::Unknown)),
        Err(_) => Verdict::IGNORE, // a bad request must not open the circuit breaker
    };
    let name = users.call_blocking_with(
        Default::default(),
        |ctx| ask(ctx.attempt),
        classify,
        |pause| clock.advance(pause),
    );
    println!("{name:?} at the third attempt");
    Ok(())
}
