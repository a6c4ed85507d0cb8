//! Timers fire although the task exhausts Tokio's cooperative budget on every poll.
//!
//! Paused time does not advance while a task is busy, so these tests use the real clock.

use std::future::pending;
use std::sync::Arc;

use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
use quorate_resilience::clock::Clock;
use quorate_resilience::rate_limit::{FairQueueConfig, Quota, SharedThrottle};
use quorate_resilience::timeout::Deadline;
use quorate_resilience::{Pipeline, Stages, TokioClock};

use crate::fixture::{SECOND, budget, millis, retries};

/// Loops over an always-ready channel, and gives up after five seconds.
async fn busy() -> Result<(), &'static str> {
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let clock = TokioClock::new();
    let end = clock.now() + 5 * SECOND;
    while clock.now() < end {
        sender.send(()).expect("the receiver is alive");
        receiver.recv().await;
    }
    Ok(())
}

async fn beside_a_busy_future<F: Future>(future: F) -> F::Output {
    tokio::select! {
        biased;
        _ = busy() => panic!("the timer did not fire"),
        output = future => output,
    }
}

fn pipeline(stages: Stages) -> Pipeline<TokioClock> {
    Pipeline::new("test", TokioClock::new(), stages).expect("valid stages")
}

#[tokio::test]
async fn a_timeout_ends_a_loop_over_an_always_ready_channel() {
    let result = pipeline(Stages::new().timeout(millis(50))).call(|_| busy()).await;
    assert!(result.unwrap_err().is_timeout());
}

#[tokio::test]
async fn attempts_time_out_and_are_retried_beside_a_busy_future() {
    let policy = pipeline(Stages::new().idempotent().retry(retries(2, budget(100, 100))).timeout(millis(5)));
    let error = beside_a_busy_future(policy.call(|_| pending::<Result<(), ()>>())).await.unwrap_err();
    assert_eq!((error.is_timeout(), error.attempts()), (true, 2));
}

#[tokio::test]
async fn queued_calls_expire_beside_a_busy_future() {
    let clock = TokioClock::new();
    let soon = || Deadline::after(clock.now(), millis(5));
    let bulkhead = Arc::new(Bulkhead::new(BulkheadConfig { limit: 1, ..BulkheadConfig::default() }).unwrap());
    let _held = bulkhead.try_acquire(clock.now()).unwrap();
    assert!(beside_a_busy_future(bulkhead.acquire(&clock, 0, soon())).await.is_err());

    let policy = pipeline(Stages::new().queued_bulkhead(bulkhead.clone()));
    assert!(beside_a_busy_future(policy.call(|_| busy()).until(soon())).await.is_err());

    let quota = Quota::new(1, 3_600 * SECOND, 1).unwrap();
    let throttle = Arc::new(SharedThrottle::new(clock, quota, FairQueueConfig::default()).unwrap());
    throttle.admit(0, 1, Deadline::NEVER).await.unwrap();
    assert!(beside_a_busy_future(throttle.admit(0, 1, soon())).await.is_err());
}
