//! Error messages say whether a call took effect and why it was not retried.

use std::sync::Arc;

use quorate_resilience::{
    BudgetConfig, ManualClock, Pipeline, Quota, RateLimiter, RetryBudget, RetryConfig, RetryPolicy, Stages,
};

fn retrying() -> Stages {
    let budget = Arc::new(RetryBudget::new(BudgetConfig::default()).expect("valid config"));
    Stages::new().retry(RetryPolicy::new(RetryConfig::default()).expect("valid config").with_budget(budget))
}

fn failure_message(stages: Stages) -> String {
    let clock = ManualClock::new();
    let pipeline = Pipeline::new("users", clock.clone(), stages).expect("valid stages").with_seed(1);
    let result = pipeline.call_blocking(|_| Err::<(), _>("connection reset"), |delay| clock.advance(delay));
    result.expect_err("the operation fails").to_string()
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
