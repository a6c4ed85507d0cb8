//! Live quantiles, against sorting.

use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;
use quorate_resilience::{Quantile, Rate};

fn p(percent: u32) -> Quantile {
    Quantile::new(Rate::percent(percent), Duration::from_secs(10)).expect("the span is in range")
}

#[test]
fn the_past_is_forgotten() {
    let p50 = p(50);
    (0..100).for_each(|_| p50.record(Time::from_millis(0), Duration::from_secs(1)));
    (0..20).for_each(|_| p50.record(Time::from_millis(20_000), Duration::from_millis(1)));
    assert!(p50.get(Time::from_millis(20_000)).is_some_and(|value| value < Duration::from_millis(2)));
    assert_eq!(p50.get(Time::from_millis(60_000)), None);
}

#[test]
fn too_few_samples_give_no_quantile() {
    let p99 = p(99);
    (0..19).for_each(|_| p99.record(Time::ZERO, Duration::from_millis(5)));
    assert_eq!(p99.get(Time::ZERO), None);
    p99.record(Time::ZERO, Duration::from_millis(5));
    assert!(p99.get(Time::ZERO).is_some());
}

#[test]
fn time_that_goes_back_is_no_panic() {
    let p50 = p(50);
    for millis in [100_000, 0, 50_000, 99_999] {
        (0..10).for_each(|_| p50.record(Time::from_millis(millis), Duration::from_millis(5)));
    }
    (0..20).for_each(|_| p50.record(Time::ZERO, Duration::from_millis(5)));
    assert!(p50.get(Time::ZERO).is_some());
}

proptest! {
    #[test]
    fn the_estimate_is_at_or_slightly_above_the_exact_quantile(
        percent in 1_u32..=100,
        micros in prop::collection::vec(1_u64..100_000_000, 20..300),
    ) {
        let quantile = p(percent);
        micros.iter().for_each(|micros| quantile.record(Time::ZERO, Duration::from_micros(*micros)));
        let mut sorted = micros;
        sorted.sort();
        let rank = (sorted.len() * percent as usize).div_ceil(100).max(1);
        let exact = Duration::from_micros(sorted[rank - 1]);
        // The value is recomputed within a sixteenth of the span.
        let value = quantile.get(Time::from_millis(700)).expect("20 are enough");
        prop_assert!(exact <= value && value <= exact + exact / 32 + Duration::from_micros(1), "{exact:?} {value:?}");
    }
}
