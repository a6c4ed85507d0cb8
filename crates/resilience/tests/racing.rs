//! Hedged attempts: their timing, and the retry hints that they share.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use crate::fixture::{SECOND, budget, clock, millis, pipeline, retries, run, taking};
use quorate_core::Outcome;
use quorate_resilience::clock::{Clock, ManualClock, Timer};
use quorate_resilience::events::{EventKind, Recorder};
use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
use quorate_resilience::load_shed::{LoadShedder, ShedQueueConfig};
use quorate_resilience::retry::{Hint, NoRetry};
use quorate_resilience::{Failure, Stages, Verdict};

fn hedges(config: HedgeConfig) -> Arc<HedgePolicy> {
    Arc::new(HedgePolicy::new(config, budget(100, 100)).expect("it is right"))
}

#[test]
fn as_many_calls_are_hedged_as_the_quantile_says() {
    let clock = clock();
    let recorder = Recorder::new(10_000);
    let config = HedgeConfig { most: SECOND, span: Duration::from_secs(60), ..HedgeConfig::default() };
    let stages = Stages::new().idempotent().timeout(10 * SECOND).hedge(hedges(config));
    let policy = pipeline(&clock, stages.observer(Arc::new(recorder.clone())));
    let mut hedged = 0;
    for call in 0..4_000_u64 {
        // Evenly from 1 to 100 ms, in an order without a pattern; hedges are quick.
        let takes = millis(1 + call * 37 % 100);
        let op = |ctx: quorate_resilience::pipeline::CallContext| {
            taking(&clock, if ctx.hedge == 0 { takes } else { millis(1) })
        };
        assert!(run(&clock, policy.call(op)).is_ok());
        let made = recorder.take().iter().filter(|event| **event == EventKind::Hedged).count();
        hedged += if call < 1_000 { 0 } else { made };
    }
    assert!((90..=210).contains(&hedged), "{hedged} of 3,000, where 150 are 5 %");
}

#[test]
fn a_hedge_pushes_nobody_out_of_a_queue() {
    let clock = clock();
    let line = LoadShedder::new(2, ShedQueueConfig { capacity: 1, ..ShedQueueConfig::default() });
    let line = Arc::new(line.expect("it is right"));
    let config = HedgeConfig { most: millis(10), ..HedgeConfig::default() };
    let stages = || Stages::new().idempotent().timeout(SECOND);
    let hedged = pipeline(&clock, stages().hedge(hedges(config)).shedding(line.clone()));
    let plain = pipeline(&clock, stages().shedding(line.clone()));
    let batch = quorate_resilience::Caller::default().with_priority(quorate_resilience::Priority::Sheddable);
    let slow = || taking(&clock, millis(50));
    // Two calls run, a low-priority one waits, and the hedge of a high-priority one arrives.
    let (mut first, mut second) = (Box::pin(hedged.call(|_| slow())), Box::pin(plain.call(|_| slow())));
    assert!(
        crate::fixture::poll(first.as_mut()).is_pending()
            && crate::fixture::poll(second.as_mut()).is_pending()
    );
    let mut waits = Box::pin(plain.call(|_| slow()).on_behalf_of(batch));
    assert!(crate::fixture::poll(waits.as_mut()).is_pending());
    clock.advance(millis(10));
    assert!(crate::fixture::poll(first.as_mut()).is_pending());
    assert!(crate::fixture::poll(waits.as_mut()).is_pending() && line.queued() == 1, "it still waits");
    clock.advance(millis(40));
    assert!(
        crate::fixture::poll(first.as_mut()).is_ready() && crate::fixture::poll(second.as_mut()).is_ready()
    );
    assert_eq!(run(&clock, waits), Ok(()));
}

/// One of two concurrent attempts fails immediately with a hint, and the other later without one.
fn race(clock: &ManualClock, hint: Hint) -> (u32, Duration, Option<NoRetry>) {
    let config = HedgeConfig { most: millis(10), hedges: 2, ..HedgeConfig::default() };
    let stages = Stages::new().idempotent().retry(retries(2, budget(100, 100))).hedge(hedges(config));
    let policy = pipeline(clock, stages);
    let (begun, made) = (clock.now(), Cell::new(0));
    let op = |ctx: quorate_resilience::pipeline::CallContext| {
        made.set(made.get() + 1);
        let sleep = clock.sleep(if ctx.hedge == 1 { millis(1) } else { millis(100) });
        async move {
            sleep.await;
            if ctx.attempt == 1 { Err(ctx.hedge) } else { Ok(()) }
        }
    };
    let judge = move |result: &Result<(), u32>| match result {
        Ok(()) => Verdict::Success,
        Err(1) => Verdict::Failure(Failure::new(Outcome::NotDone).with_hint(hint)),
        Err(_) => Verdict::Failure(Failure::new(Outcome::NotDone)),
    };
    let answer = run(clock, policy.call(op).classify(judge));
    (made.get(), clock.now().since(begun), answer.err().and_then(|error| error.not_retried()))
}

#[test]
fn one_attempts_retry_hint_applies_to_its_hedges() {
    let clock = clock();
    assert_eq!(
        race(&clock, Hint::Stop),
        (2, millis(100), Some(NoRetry::Told)),
        "no second hedge, and no retry"
    );
    // The second attempt begins 700 ms after the first has failed, and is hedged.
    let (made, took, not_retried) = race(&clock, Hint::Exactly(millis(700)));
    assert_eq!((made, took, not_retried), (4, millis(811), None));
}
