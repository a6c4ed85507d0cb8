//! The breaker's windows, compared with naive models under clocks that stop, jump and go back.

use std::collections::VecDeque;
use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;
use quorate_resilience::circuit_breaker::{BreakerConfig, Window};
use quorate_resilience::{Breaker, Rate};

/// How a call ends: failed, slow.
type Ending = (bool, bool);

const SLOW: Duration = Duration::from_millis(10);

/// Counts, without ever opening.
fn counting(window: Window) -> Breaker {
    let config = BreakerConfig {
        window,
        minimum_calls: u32::MAX,
        slow_after: SLOW,
        failure_rate: Rate::ALL,
        ..BreakerConfig::default()
    };
    let breaker = Breaker::new(config).expect("the configuration is right");
    breaker.metrics_only(Time::ZERO);
    breaker
}

/// A call that ends now. A slow one started earlier, so none can be slow at time zero.
fn call(breaker: &Breaker, now: u64, (failed, slow): Ending) -> bool {
    let slow = slow && now >= SLOW.as_nanos() as u64;
    let began = if slow { now - SLOW.as_nanos() as u64 } else { now };
    let permit = breaker.acquire(Time::from_nanos(began)).expect("it lets all pass");
    if failed {
        permit.failure(Time::from_nanos(now))
    } else {
        permit.success(Time::from_nanos(now))
    }
    slow
}

fn sums<'a>(endings: impl Iterator<Item = &'a Ending>) -> (u64, u64, u64) {
    endings.fold((0, 0, 0), |(total, failed, slow), ending| {
        (total + 1, failed + u64::from(ending.0), slow + u64::from(ending.1))
    })
}

fn counted(breaker: &Breaker, now: u64) -> (u64, u64, u64) {
    let counts = breaker.counts(Time::from_nanos(now));
    (counts.total, counts.failed, counts.slow)
}

/// The clock's next value: unchanged, a step ahead, a far jump or a step back.
fn moved(now: u64, kind: u8, step: u64) -> u64 {
    match kind {
        0..=2 => now,
        3..=6 => now + step % 400_000_000,
        7 => now + step % 40_000_000_000,
        8 => now.saturating_sub(step % 3_000_000_000),
        _ => now.saturating_sub(step % 60_000_000_000),
    }
}

proptest! {
    #[test]
    fn a_count_window_holds_the_latest_calls(
        size in 1_u32..40,
        endings in prop::collection::vec((any::<bool>(), any::<bool>(), 0_u8..60), 1..300),
    ) {
        let breaker = counting(Window::Calls(size));
        let mut oracle = VecDeque::new();
        for (failed, slow, reset) in endings {
            if reset == 0 {
                breaker.metrics_only(Time::ZERO);
                oracle.clear();
            }
            call(&breaker, 1_000_000_000, (failed, slow));
            oracle.push_back((failed, slow));
            if oracle.len() > size as usize {
                oracle.pop_front();
            }
            prop_assert_eq!(counted(&breaker, 1_000_000_000), sums(oracle.iter()));
        }
    }

    #[test]
    fn a_time_window_holds_the_current_and_preceding_slices(
        slices in 1_u32..12,
        span in 1_000_u64..20_000,
        calls in prop::collection::vec((any::<bool>(), any::<bool>(), 0_u8..10, any::<u64>()), 1..300),
    ) {
        let breaker = counting(Window::Time { span: Duration::from_millis(span), slices });
        let slice = (span * 1_000_000 / u64::from(slices)).max(1);
        let mut oracle: Vec<(u64, Ending)> = Vec::new();
        let apart = (slice * u64::from(slices)).max(1_000_000_000);
        let (mut now, mut newest, mut gone_back) = (100_000_000_000_u64, 0, 0);
        for (failed, slow, kind, step) in calls {
            now = moved(now, kind, step);
            // A backward step counts as no time. After one longer than the window, time resumes from the new
            // value.
            let behind = (newest * slice).saturating_sub(now + gone_back);
            gone_back += if behind > apart { behind } else { 0 };
            newest = newest.max((now + gone_back) / slice);
            let slow = call(&breaker, now, (failed, slow));
            oracle.push((newest, (failed, slow)));
            let within = oracle.iter().filter(|(at, _)| at + u64::from(slices) > newest);
            let (total, failed, slow) = counted(&breaker, now);
            prop_assert_eq!((total, failed, slow), sums(within.map(|(_, ending)| ending)));
            prop_assert!(failed <= total && slow <= total);
        }
    }
}
