//! Time sources, bounded clocks, and their waiting.

use std::cell::Cell;
use std::future::{Future, pending, ready};
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use proptest::prelude::*;
use quorate_clocks::bounded::{BoundedConfig, Interval};
use quorate_clocks::source::{CachedSource, ManualSource, MonotonicSource, TimeSource};
use quorate_clocks::{BoundedClock, Error, WallSource};
use quorate_core::{Outcome, Rng, Time};

const MS: Duration = Duration::from_millis(1);

/// Polls until the future is ready. Returns `None` if polling alone cannot complete it.
fn run<F: Future>(future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut context = Context::from_waker(Waker::noop());
    for _ in 0..10_000 {
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return Some(output);
        }
    }
    None
}

#[test]
fn a_monotonic_source_holds_its_time_when_it_is_set_back() {
    let source = ManualSource::new(Time::from_millis(10));
    source.set(Time::from_millis(3));
    assert_eq!((source.now(), source.reading()), (Time::from_millis(10), Time::from_millis(3)));
    source.advance(4 * MS);
    assert_eq!(source.now(), Time::from_millis(10));
    source.advance(4 * MS);
    assert_eq!(source.now(), Time::from_millis(11));
}

#[test]
fn a_cached_source_changes_only_when_refreshed_and_never_back() {
    let wall = ManualSource::new(Time::from_millis(10));
    let cached = CachedSource::new(&wall);
    wall.advance(5 * MS);
    assert_eq!(cached.now(), Time::from_millis(10));
    assert_eq!(cached.refresh(&wall), Time::from_millis(15));
    assert_eq!(cached.refresh(&ManualSource::new(Time::ZERO)), Time::from_millis(15));
    assert_eq!(cached.now(), Time::from_millis(15));
}

#[test]
fn a_cached_source_follows_its_clock_backwards() {
    let wall = ManualSource::new(Time::from_millis(10));
    let cached = CachedSource::new(&wall);
    wall.set(Time::from_millis(86_400_000));
    cached.refresh(&wall);
    wall.set(Time::from_millis(20));
    assert_eq!(cached.refresh(&wall), Time::from_millis(86_400_000));
    assert_eq!((cached.reading(), cached.now()), (Time::from_millis(20), Time::from_millis(86_400_000)));
    // The same holds for a cache of a clock that was set back and is being held.
    assert_eq!(CachedSource::new(&wall).reading(), Time::from_millis(20));
}

#[test]
fn a_task_keeps_a_cached_source_fresh_until_it_is_dropped() {
    let wall = ManualSource::new(Time::ZERO);
    let cached = CachedSource::new(&wall);
    let ticks = Cell::new(0);
    let tick = || {
        wall.advance(MS);
        ticks.set(ticks.get() + 1);
        let last = ticks.get() == 5;
        async move { if last { pending().await } else { ready(()).await } }
    };
    assert_eq!(run(cached.keep_fresh(&wall, tick)), None);
    assert_eq!(cached.now(), Time::from_millis(4));
}

#[test]
fn the_systems_sources_do_not_go_back() {
    let (wall, steady) = (WallSource::new(), MonotonicSource::new());
    let mut last = (Time::ZERO, Time::ZERO);
    for _ in 0..1_000 {
        let now = (wall.now(), steady.now());
        assert!(now.0 >= last.0 && now.1 >= last.1);
        last = now;
    }
    // A pointer to a source is a source too.
    let boxed: Box<dyn TimeSource> = Box::new(&wall);
    assert!(boxed.now() >= last.0 && boxed.reading() > Time::from_millis(1_600_000_000_000));
}

fn clock(source: &ManualSource, error: Duration, drift_ppm: u32) -> BoundedClock<&ManualSource> {
    let config = BoundedConfig { error, drift_ppm, ..BoundedConfig::default() };
    BoundedClock::new(source, config).expect("in range")
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(128) })]

    #[test]
    fn the_interval_holds_the_true_time(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let drift_ppm = rng.range(0..100_001) as u32;
        let mut truth = rng.range(1 << 40..1 << 62);
        let mut error = Duration::from_nanos(rng.range(0..1 << 30));
        // The source's offset is within the error, and its rate within the drift.
        let off = |rng: &mut Rng, error: Duration, truth: u64| {
            let error = error.as_nanos() as u64;
            truth - error + rng.range(0..2 * error + 1)
        };
        let source = ManualSource::new(Time::from_nanos(off(&mut rng, error, truth)));
        let clock = clock(&source, error, drift_ppm);
        let (mut past, mut earliest) = (Vec::new(), Time::ZERO);
        for _ in 0..200 {
            let interval = clock.now();
            prop_assert!(interval.contains(Time::from_nanos(truth)), "{interval:?} without {truth}");
            prop_assert!(interval.earliest() >= earliest);
            earliest = interval.earliest();
            // A time that is definitely past stays so.
            let moment = Time::from_nanos(truth - rng.range(0..1 << 31));
            if clock.after(moment) {
                prop_assert!(moment < Time::from_nanos(truth));
                past.push(moment);
            }
            prop_assert!(past.iter().all(|moment| clock.after(*moment)));
            prop_assert!(!clock.before(Time::from_nanos(truth)));
            let step = rng.range(0..1 << 33);
            let slip = step as u128 * u128::from(rng.range(0..u64::from(drift_ppm) + 1)) / 1_000_000;
            truth += step;
            source.advance(Duration::from_nanos(if rng.chance(500_000) { step + slip as u64 } else { step - slip as u64 }));
            if rng.chance(100_000) {
                // Step the source forwards or back to near the true time.
                error = Duration::from_nanos(rng.range(0..1 << 30));
                source.set(Time::from_nanos(off(&mut rng, error, truth)));
                clock.synchronized(error);
            }
        }
    }
}

#[test]
fn the_interval_holds_the_true_time_after_any_period_of_drift() {
    for (drift_ppm, hour) in [(100_000, 3_240), (100_000, 3_960), (200, 3_600)] {
        let (start, source) = (Time::from_millis(1_000_000), ManualSource::new(Time::from_millis(1_000_000)));
        let clock = clock(&source, Duration::ZERO, drift_ppm);
        // An hour, as the slowest and the fastest source count it.
        source.advance(Duration::from_secs(hour));
        let (interval, truth) = (clock.now(), start + Duration::from_secs(3_600));
        assert!(interval.contains(truth), "{interval:?} without {truth}");
        // `until_after` returns the exact wait until the interval's end is past.
        let wait = clock.until_after(interval.latest()).expect("still to come");
        source.advance(wait - Duration::from_nanos(10));
        assert!(!clock.after(interval.latest()));
        source.advance(Duration::from_nanos(10));
        assert!(clock.after(interval.latest()));
    }
}

#[test]
fn commit_wait_ends_when_the_time_is_definitely_past() {
    let source = ManualSource::new(Time::from_millis(1_000));
    let clock = clock(&source, 4 * MS, 100);
    let stamp = clock.now().latest();
    let slept = Cell::new(Duration::ZERO);
    let sleep = |wait| {
        slept.set(slept.get() + wait);
        source.advance(wait);
        ready(())
    };
    assert_eq!(run(clock.commit_wait(stamp, sleep)), Some(Ok(())));
    assert!(clock.after(stamp));
    // The wait is twice the error, plus a little for drift.
    assert!(slept.get() >= 8 * MS && slept.get() < 8 * MS + MS / 100, "{:?}", slept.get());
    assert_eq!(run(clock.commit_wait(stamp, |_| pending())), Some(Ok(())), "no wait for what is past");
}

#[test]
fn commit_wait_sleeps_again_after_a_sleep_that_was_too_short() {
    let source = ManualSource::new(Time::from_millis(1_000));
    let clock = clock(&source, 4 * MS, 0);
    let sleep = |wait: Duration| {
        source.advance(wait.min(3 * MS));
        ready(())
    };
    assert_eq!(run(clock.commit_wait(clock.now().latest(), sleep)), Some(Ok(())));
}

#[test]
fn commit_wait_never_waits_for_ever() {
    let source = ManualSource::new(Time::from_millis(1_000));
    let clock = clock(&source, 4 * MS, 200);
    let far = run(clock.commit_wait(Time::MAX, |_| pending()));
    assert!(matches!(far, Some(Err(Error::WaitTooLong { .. }))));
    let stalled = run(clock.commit_wait(clock.now().latest(), |_| ready(())));
    assert_eq!(stalled, Some(Err(Error::Stalled)));
    // The write that was waiting may have taken effect, so it must not be retried blindly.
    for given_up in [far, stalled] {
        assert_eq!(given_up.and_then(Result::err).map(|error| error.outcome()), Some(Outcome::Unknown));
    }
}

#[test]
fn the_interval_holds_the_true_time_after_a_step_back() {
    // The true time is 1,000 ms, and the source is 8 ms ahead.
    let source = ManualSource::new(Time::from_millis(1_008));
    let clock = clock(&source, 10 * MS, 200);
    let before = clock.now();
    assert!(before.contains(Time::from_millis(1_000)));
    source.set(Time::from_millis(1_000));
    clock.synchronized(MS);
    let interval = clock.now();
    assert!(interval.contains(Time::from_millis(1_000)), "{interval:?}");
    assert!(interval.earliest() >= before.earliest() && interval.latest() < Time::from_millis(1_002));
    assert!(!clock.after(Time::from_millis(1_000)) && clock.before(Time::from_millis(1_005)));
}

#[test]
fn a_corrected_forward_jump_does_not_persist() {
    let truth = Time::from_millis(2_000_000_000);
    let source = ManualSource::new(truth);
    let clock = clock(&source, 10 * MS, 200);
    source.advance(Duration::from_secs(3_600));
    assert!(clock.after(truth + Duration::from_secs(3_599)));
    source.set(truth);
    clock.synchronized(10 * MS);
    let interval = clock.now();
    assert!(interval.contains(truth) && interval.width() < 21 * MS, "{interval:?}");
    // A stamp ten minutes ahead is not past, but the local stamp soon is.
    let sleep = |wait| {
        source.advance(wait);
        ready(())
    };
    let ahead = run(clock.commit_wait(truth + Duration::from_secs(600), sleep));
    assert!(matches!(ahead, Some(Err(Error::WaitTooLong { .. }))));
    assert_eq!(run(clock.commit_wait(interval.latest(), sleep)), Some(Ok(())));
    assert!(source.reading().since(truth) < 21 * MS);
}

#[test]
fn the_interval_of_a_source_that_was_set_back_is_no_narrower_than_was_stated() {
    for back in [MS, Duration::from_secs(60), Duration::from_secs(1_000_000)] {
        let source = ManualSource::new(Time::from_millis(2_000_000_000));
        let clock = clock(&source, 10 * MS, 200);
        let start = clock.now().earliest();
        let reading = Time::from_nanos(source.reading().as_nanos() - back.as_nanos() as u64);
        source.set(reading);
        let interval = clock.now();
        assert_eq!(interval.latest(), reading + 10 * MS);
        // An earlier lower bound is kept, unless this reading contradicts it.
        let low = Time::from_nanos((reading.as_nanos()) - 10_000_000);
        assert_eq!(interval.earliest(), if back == MS { start } else { low });
    }
}

/// A source that is set wrong, synchronised, corrected and synchronised again during one read.
struct Restless {
    source: ManualSource,
    reads: AtomicU32,
}

static RESTLESS: OnceLock<BoundedClock<Restless>> = OnceLock::new();

impl TimeSource for Restless {
    fn now(&self) -> Time {
        // The first reading is that of the new clock.
        let (clock, read) = (RESTLESS.get(), self.reads.fetch_add(1, Ordering::Relaxed));
        let Some(clock) = clock.filter(|_| read == 1) else { return self.source.reading() };
        let right = self.source.reading();
        self.source.set(right + 100 * MS);
        clock.synchronized(100 * MS);
        let wrong = self.source.reading();
        self.source.set(right);
        clock.synchronized(10 * MS);
        wrong
    }
}

#[test]
fn a_reading_is_paired_with_the_error_of_its_own_synchronisation() {
    let truth = Time::from_millis(1_000);
    let source = Restless { source: ManualSource::new(truth), reads: AtomicU32::new(0) };
    let config = BoundedConfig { error: 10 * MS, drift_ppm: 0, ..BoundedConfig::default() };
    let clock = RESTLESS.get_or_init(|| BoundedClock::new(source, config).expect("in range"));
    assert!(clock.now().contains(truth));
}

#[test]
fn commit_wait_on_a_stopped_source_ends_for_any_first_sleep() {
    let source = ManualSource::new(Time::from_millis(1_000));
    let config = BoundedConfig { drift_ppm: 0, wait_max: 86_400_000 * MS, ..BoundedConfig::default() };
    let clock = BoundedClock::new(&source, config).expect("in range");
    let (sleeps, slept) = (Cell::new(0), Cell::new(Duration::ZERO));
    let sleep = |wait: Duration| {
        assert!(wait <= 86_400_000 * MS);
        sleeps.set(sleeps.get() + 1);
        slept.set(slept.get() + wait);
        assert!(sleeps.get() <= 300, "still waiting after {:?}", slept.get());
        ready(())
    };
    let shortest = clock.now().earliest();
    assert_eq!(run(clock.commit_wait(shortest, sleep)), Some(Err(Error::Stalled)));
    assert_eq!(slept.get(), 86_400_000 * MS);
}

#[test]
fn the_wait_accounts_for_a_grown_error() {
    for (drift_ppm, grown) in [(0, 10_000 * MS), (200, 10 * MS), (100_000, 10 * MS)] {
        let source = ManualSource::new(Time::from_millis(1_000_000));
        let clock = clock(&source, MS, drift_ppm);
        let told = clock.now().earliest();
        clock.synchronized(grown);
        let moment = told + Duration::from_secs(4);
        let wait = clock.until_after(moment).expect("still to come");
        source.advance(wait - Duration::from_nanos(10));
        assert!(!clock.after(moment), "{wait:?} is too long");
        source.advance(Duration::from_nanos(10));
        assert!(clock.after(moment), "{wait:?} is too short");
    }
    // This also holds if the error extends to before the source's start.
    let source = ManualSource::new(Time::ZERO);
    let clock = clock(&source, 10 * MS, 0);
    source.advance(clock.until_after(Time::ZERO).expect("still to come"));
    assert!(clock.after(Time::ZERO));
}

#[test]
fn commit_wait_predicts_the_cost_of_a_grown_error() {
    let source = ManualSource::new(Time::from_millis(1_000_000));
    let clock = clock(&source, MS, 200);
    let told = clock.now().earliest();
    let (sleeps, slept) = (Cell::new(0), Cell::new(Duration::ZERO));
    let sleep = |wait| {
        sleeps.set(sleeps.get() + 1);
        slept.set(slept.get() + wait);
        source.advance(wait);
        ready(())
    };
    clock.synchronized(10 * MS);
    assert_eq!(run(clock.commit_wait(told, sleep)), Some(Ok(())));
    assert!(sleeps.get() == 1 && slept.get() < 10 * MS, "{} sleeps, {:?}", sleeps.get(), slept.get());
    clock.synchronized(10_000 * MS);
    let refused = run(clock.commit_wait(source.reading(), sleep));
    assert!(matches!(refused, Some(Err(Error::WaitTooLong { .. }))), "{refused:?}");
    assert_eq!(sleeps.get(), 1);
}

#[test]
fn commit_wait_respects_its_total_sleep_limit() {
    let source = ManualSource::new(Time::from_millis(1_000_000));
    let clock = clock(&source, MS, 0);
    let slept = Cell::new(Duration::ZERO);
    let sleep = |wait| {
        slept.set(slept.get() + wait);
        ready(())
    };
    let moment = source.reading() + 4_000 * MS;
    assert_eq!(run(clock.commit_wait(moment, sleep)), Some(Err(Error::Stalled)));
    assert_eq!(slept.get(), BoundedConfig::default().wait_max);
}

#[test]
fn bounded_configurations_out_of_range_are_refused() {
    let refused = |config: BoundedConfig| match BoundedClock::new(ManualSource::new(Time::ZERO), config) {
        Err(Error::Config { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    let good = BoundedConfig::default;
    assert_eq!(refused(BoundedConfig { drift_ppm: 100_001, ..good() }), "drift_ppm");
    assert_eq!(refused(BoundedConfig { error: Duration::MAX, ..good() }), "error");
    assert_eq!(refused(BoundedConfig { wait_max: Duration::ZERO, ..good() }), "wait_max");
    assert_eq!(refused(BoundedConfig { wait_max: Duration::MAX, ..good() }), "wait_max");
}

#[test]
fn extreme_times_do_not_overflow() {
    for time in [Time::ZERO, Time::from_nanos(1), Time::MAX] {
        let source = ManualSource::new(time);
        let clock = clock(&source, Duration::from_secs(86_400), 100_000);
        clock.synchronized(Duration::MAX);
        assert!(clock.now().contains(time));
        source.set(Time::MAX);
        assert!(clock.now().contains(Time::MAX));
        assert!(clock.until_after(Time::MAX).is_some());
    }
}

#[test]
fn only_disjoint_intervals_are_ordered() {
    let interval = |from, to| Interval::new(Time::from_nanos(from), Time::from_nanos(to)).expect("in order");
    assert!(interval(1, 2).is_before(interval(3, 4)));
    assert!(!interval(1, 3).is_before(interval(3, 4)) && !interval(3, 4).is_before(interval(1, 3)));
    assert_eq!(Interval::new(Time::from_nanos(2), Time::from_nanos(1)), None);
    assert_eq!(interval(1, 4).width(), Duration::from_nanos(3));
}

#[cfg(feature = "std")]
#[test]
fn check_config_reports_the_field_value_and_range() {
    use quorate_clocks::delivery::CausalConfig;
    use quorate_core::{Checkable, InvalidConfig};

    assert_eq!(BoundedConfig::default().check().and(CausalConfig::default().check()), Ok(()));
    let bounded = BoundedConfig { drift_ppm: 100_001, ..BoundedConfig::default() };
    assert_eq!(bounded.check(), Err(InvalidConfig::new("drift_ppm", 100_001, "at most 100,000")));
    let causal = CausalConfig { ahead_max: 0, ..CausalConfig::default() };
    assert_eq!(causal.check(), Err(InvalidConfig::new("ahead_max", 0, "at least 1")));
}
