//! Stages that delay calls keep their throughput when callers give up.

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use proptest::prelude::*;
use quorate_resilience::client_throttle::CubicLimiter;
use quorate_resilience::clock::Clock;
use quorate_resilience::pipeline::{Ended, Gate};
use quorate_resilience::rate_limit::{FairQueueConfig, PacedLimiter, Quota, RateLimiter, SharedThrottle};
use quorate_resilience::{Pipeline, Stages, Time, TokioClock};

use crate::fixture::{SECOND, clock, millis, pipeline, poll};

fn limiter(per_second: u32) -> Arc<RateLimiter> {
    Arc::new(RateLimiter::new(Quota::per_second(per_second, 1).expect("valid quota")))
}

fn paced(limiter: &Arc<RateLimiter>) -> Stages {
    Stages::new().paced(PacedLimiter::new(limiter.clone(), 5 * SECOND))
}

/// Makes 20 calls a second for a minute, through each list of stages in turn. Returns when the served calls
/// started.
async fn served(clock: TokioClock, stages: &[Stages], leave_after: Duration) -> Vec<Time> {
    let build =
        |stages: &Stages| Arc::new(Pipeline::new("test", clock, stages.clone()).expect("valid stages"));
    let mut calls = tokio::task::JoinSet::new();
    for policy in Vec::from_iter(stages.iter().map(build)).iter().cycle().take(1_200) {
        let call = policy.call_owned(|context| ready(Ok::<_, ()>(context.now)));
        calls.spawn(async move {
            // A caller whose turn comes as it leaves must not waste that turn.
            tokio::select! {
                biased;
                () = tokio::time::sleep(leave_after) => None,
                result = call => result.ok(),
            }
        });
        tokio::time::sleep(millis(50)).await;
    }
    let mut starts: Vec<Time> = calls.join_all().await.into_iter().flatten().collect();
    starts.sort();
    starts
}

#[tokio::test(start_paused = true)]
async fn a_paced_stage_keeps_its_rate_when_callers_leave() {
    let clock = TokioClock::at(Time::from_millis(1_000));
    for (pipelines, leave_after) in [(1, SECOND), (1, millis(1_030)), (3, SECOND)] {
        let limiter = limiter(10);
        let starts =
            served(clock, &Vec::from_iter((0..pipelines).map(|_| paced(&limiter))), leave_after).await;
        assert!((600..=611).contains(&starts.len()), "{} served", starts.len());
        assert!(starts.windows(2).all(|pair| pair[1].since(pair[0]) >= millis(100)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_other_delaying_stages_keep_their_rate_when_callers_leave() {
    let clock = TokioClock::at(Time::from_millis(1_000));
    let cubic = Arc::new(CubicLimiter::new(Time::ZERO, 5 * SECOND));
    (0..15).for_each(|call| cubic.leave(0, Time::ZERO, Time::from_millis(call * 66), Ended::Success));
    cubic.leave(0, Time::ZERO, clock.now(), Ended::Overload);
    assert!(cubic.per_second().is_some_and(|rate| rate < 12.0));
    assert!(served(clock, &[Stages::new().cubic(cubic)], SECOND).await.len() >= 600);

    let throttle = SharedThrottle::new(clock, Quota::per_second(10, 1).unwrap(), FairQueueConfig::default());
    let count =
        served(clock, &[Stages::new().throttle(Arc::new(throttle.unwrap()))], millis(1_030)).await.len();
    assert!((600..=611).contains(&count), "{count} served");
}

#[tokio::test(start_paused = true)]
async fn a_rate_above_the_timer_resolution_is_reached() {
    let clock = TokioClock::at(Time::from_millis(1_000));
    let policy = Arc::new(Pipeline::new("test", clock, paced(&limiter(10_000))).unwrap());
    let calls = (0..500).map(|_| policy.call_owned(|_| ready(Ok::<_, ()>(()))));
    assert!(tokio::task::JoinSet::from_iter(calls).join_all().await.iter().all(Result::is_ok));
    assert_eq!(clock.now(), Time::from_millis(1_050));
}

#[test]
fn a_call_that_is_no_longer_polled_does_not_hold_up_the_next() {
    let clock = clock();
    let policy = pipeline(&clock, paced(&limiter(10)));
    let mut calls = [(); 3].map(|()| Box::pin(policy.call(|_| ready(Ok::<_, ()>(())))));
    assert_eq!(calls.each_mut().map(|call| poll(call.as_mut()).is_ready()), [true, false, false]);
    let begun = clock.now();
    assert_eq!(crate::fixture::run(&clock, calls[2].as_mut()), Ok(()));
    assert_eq!(clock.now().since(begun), millis(200));
}

proptest! {
    #[test]
    fn paced_calls_start_in_order_and_within_the_rate_whoever_leaves(
        steps in prop::collection::vec((0..4_u8, any::<prop::sample::Index>(), 0..15_u64), 1..150),
    ) {
        let clock = clock();
        let policy = pipeline(&clock, paced(&limiter(10)));
        let (mut waiting, mut last_start) = (Vec::<Pin<Box<_>>>::new(), Time::ZERO);
        for (action, index, ticks) in steps {
            match action {
                0 if !waiting.is_empty() => drop(waiting.remove(index.index(waiting.len()))),
                _ => waiting.push(Box::pin(policy.call(|context| ready(Ok::<_, ()>(context.now))))),
            }
            for tick in 0..=ticks {
                clock.advance(millis(10 * tick.min(1)));
                for position in (0..waiting.len()).rev() {
                    let Poll::Ready(result) = poll(waiting[position].as_mut()) else { continue };
                    drop(waiting.remove(position));
                    if let Ok(start) = result {
                        prop_assert!(position == 0 && start.since(last_start) >= millis(100));
                        last_start = start;
                    }
                }
                prop_assert!(waiting.is_empty() || clock.now().since(last_start) < millis(100), "a slot was wasted");
            }
        }
    }
}
