//! Error messages say whether a call took effect and why it was not retried.

use std::sync::Arc;
use std::time::Duration;

use quorate_resilience::bulkhead::BulkheadConfig;
use quorate_resilience::circuit_breaker::{BreakerConfig, Window};
use quorate_resilience::clock::ManualClock;
use quorate_resilience::rate_limit::{Quota, RateLimiter};
use quorate_resilience::retry::{BudgetConfig, RetryConfig};
use quorate_resilience::{Pipeline, Rate, RetryBudget, RetryPolicy, Stages};

fn retrying() -> Stages {
    let budget = Arc::new(RetryBudget::new(BudgetConfig::default()).expect("valid config"));
    Stages::new().retry(RetryPolicy::new(RetryConfig::default()).expect("valid config").with_budget(budget))
}

fn failure_message(stages: Stages) -> String {
    let clock = ManualClock::new();
    let pipeline = Pipeline::new("users", clock.clone(), stages).expect("valid stages").with_seed(1);
    let result = pipeline.call_blocking(|_| Err::<(), _>("connection reset"), |delay| clock.advance(delay));
    format!("{:#}", result.expect_err("the operation fails"))
}

#[test]
fn a_single_attempt_says_why_it_was_not_retried() {
    let message = failure_message(retrying());
    assert!(message.starts_with("connection reset (not retried after attempt 1"), "{message}");
    assert!(message.contains("idempotent()"), "{message}");
}

#[test]
fn only_a_rejected_retry_says_that_the_call_may_have_taken_effect() {
    let limiter = Arc::new(RateLimiter::new(Quota::per_second(1, 1).unwrap()));
    // The first call uses the only permit, so the second is rejected without an attempt.
    for attempted in [true, false] {
        let message = failure_message(retrying().idempotent().limiter(limiter.clone()));
        assert!(message.contains("rate limit exceeded; retry after"), "{message}");
        assert_eq!(message.contains("may have taken effect"), attempted, "{message}");
    }
}

#[test]
fn a_config_error_gives_the_field_the_range_and_the_value() {
    let breaker = BreakerConfig::default;
    let window = |window| BreakerConfig { window, ..breaker() }.check();
    for (result, message) in [
        (BreakerConfig { probes: 300, ..breaker() }.check(), "`probes` is 300; allowed: 1 to 255"),
        (
            BreakerConfig { open_max: Duration::from_millis(250), ..breaker() }.check(),
            "is 250ms; allowed: open_for to a day",
        ),
        (BreakerConfig { slow_rate: Rate::ZERO, ..breaker() }.check(), "is 0 %; allowed: above zero"),
        (window(Window::Calls(40_000)), "is 40000; allowed: 1 to 32,767 calls"),
        (
            window(Window::Time { span: Duration::from_millis(1), slices: 20 }),
            "is 50µs; allowed: slices of at least 100 us",
        ),
        (
            BulkheadConfig { weights: vec![3, 0], ..BulkheadConfig::default() }.check(),
            "is 0; allowed: 1 to 1,000,000 each",
        ),
    ] {
        let error = result.unwrap_err();
        assert!(error.to_string().ends_with(message), "{error}");
        assert!(message.contains(&format!("is {};", error.value())));
    }
}

#[test]
fn the_debug_form_that_main_prints_also_says_why() {
    let pipeline = Pipeline::new("users", ManualClock::new(), retrying()).unwrap();
    let error = pipeline.call_blocking(|_| Err::<(), _>("connection reset"), |_| {}).unwrap_err();
    assert!(format!("{error:?}").contains("idempotent()"), "{error:?}");
}
