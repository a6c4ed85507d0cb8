//! Hybrid clocks: against the paper's algorithm, and at their edges.

use std::time::{Duration, SystemTime};

use proptest::prelude::*;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::source::{CachedSource, ManualSource, TimeSource};
use quorate_clocks::{Error, HybridClock, HybridConfig, WallSource};
use quorate_core::{Rng, Time};

/// The clock of the paper (figure 5), with a counter that carries.
#[derive(Clone, Copy, Default)]
struct Oracle {
    time: u64,
    counter: u64,
}

impl Oracle {
    fn event(&mut self, wall: u64) {
        let before = self.time;
        self.time = before.max(wall);
        self.counter = if self.time == before { self.counter + 1 } else { 0 };
        self.carry();
    }

    fn receive(&mut self, wall: u64, time: u64, counter: u64) {
        let before = self.time;
        self.time = before.max(time).max(wall);
        self.counter = match (self.time == before, self.time == time) {
            (true, true) => self.counter.max(counter) + 1,
            (true, false) => self.counter + 1,
            (false, true) => counter + 1,
            (false, false) => 0,
        };
        self.carry();
    }

    fn carry(&mut self) {
        if self.counter > 0xffff {
            (self.time, self.counter) = (self.time + 1, 0);
        }
    }

    fn stamp(self) -> HybridStamp {
        HybridStamp::new(self.time, self.counter as u16).expect("in range")
    }
}

fn stamp(millis: u64, counter: u16) -> HybridStamp {
    HybridStamp::new(millis, counter).expect("in range")
}

fn at(millis: u64) -> ManualSource {
    ManualSource::new(Time::from_millis(millis))
}

#[test]
fn the_minimum_drift_accepts_a_stamp_of_the_same_millisecond() {
    for drift_max in [Duration::ZERO, Duration::from_micros(900), Duration::from_millis(1)] {
        let clock = HybridClock::new(at(5_000), HybridConfig { drift_max, ..HybridConfig::default() });
        assert_eq!(clock.receive(stamp(5_000, 7)), Ok(stamp(5_000, 8)));
        assert!(matches!(clock.receive(stamp(5_001, 0)), Err(Error::Drift { .. })));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(128) })]

    #[test]
    fn the_clock_matches_the_paper_while_the_wall_clock_jumps(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let source = at(1_000);
        let drift = rng.range(1..100);
        let clock = HybridClock::new(&source, HybridConfig { drift_max: Duration::from_millis(drift), ..HybridConfig::default() });
        let mut oracle = Oracle::default();
        for _ in 0..400 {
            if rng.chance(300_000) {
                source.set(Time::from_nanos(1_000_000 * rng.range(900..1_200) + rng.range(0..1_000_000)));
            }
            let wall = source.reading().as_nanos() / 1_000_000;
            if rng.chance(500_000) {
                oracle.event(wall);
                prop_assert_eq!(clock.now(), Ok(oracle.stamp()));
                continue;
            }
            let counter = if rng.chance(500_000) { rng.range(0..3) } else { 0xffff - rng.range(0..3) } as u16;
            let received = stamp(rng.range(850..1_350), counter);
            let limit = stamp(wall + drift, 0);
            let before = clock.last();
            if received >= limit && received > before {
                prop_assert_eq!(clock.receive(received), Err(Error::Drift { received, limit }));
                prop_assert_eq!(clock.last(), before);
            } else {
                oracle.receive(wall, received.millis(), received.counter().into());
                let given = clock.receive(received).expect("within the drift");
                prop_assert_eq!(given, oracle.stamp());
                prop_assert!(given > received && given > before);
            }
        }
    }

    #[test]
    fn encodings_sort_like_the_stamps(a: u64, b: u64, near in 0..0x2_0000u64) {
        for b in [b, a.saturating_add(near), a] {
            let (a, b) = (HybridStamp::from_u64(a), HybridStamp::from_u64(b));
            prop_assert_eq!(a.cmp(&b), a.as_u64().cmp(&b.as_u64()));
            prop_assert_eq!(a.cmp(&b), a.to_bytes().cmp(&b.to_bytes()));
            prop_assert_eq!(a.cmp(&b), a.to_string().cmp(&b.to_string()));
            prop_assert_eq!(a.to_string().parse(), Ok(a));
            prop_assert_eq!(HybridStamp::from_bytes(&a.to_bytes()), Ok(a));
            prop_assert_eq!(HybridStamp::new(a.millis(), a.counter()), Some(a));
        }
    }

    #[test]
    fn no_stamp_repeats_after_a_restart_at_any_point(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let source = at(10_000);
        let mut persisted = None;
        let mut highest = HybridStamp::ZERO;
        for _ in 0..20 {
            let clock = HybridClock::durable(&source, HybridConfig::default(), persisted);
            for _ in 0..rng.range(0..30) {
                // The wall clock jumps far, also over restarts.
                source.set(Time::from_millis(rng.range(0..20_000)));
                let received = stamp(rng.range(0..20_000), 0xffff);
                let given = if rng.chance(500_000) { clock.now() } else { clock.receive(received) };
                match given {
                    Ok(given) => {
                        prop_assert!(given > highest && Some(given) <= persisted);
                        highest = given;
                    }
                    Err(Error::BoundReached { .. }) => {
                        let proposal = clock.propose_bound(Duration::from_millis(rng.range(0..50))).expect("no leap");
                        persisted = persisted.max(Some(proposal.stamp()));
                        // Killed between persisting and confirming.
                        if rng.chance(200_000) {
                            break;
                        }
                        clock.confirm(proposal);
                        prop_assert!(clock.now().is_ok_and(|given| given > highest));
                        highest = clock.last();
                    }
                    Err(error) => prop_assert!(matches!(error, Error::Drift { .. }), "{}", error),
                }
            }
        }
    }
}

#[test]
fn the_counter_carries_into_time() {
    let clock = HybridClock::new(at(5), HybridConfig::default());
    clock.receive(stamp(5, 0xfffe)).expect("near");
    assert_eq!(clock.last(), stamp(5, 0xffff));
    assert_eq!(clock.now(), Ok(stamp(6, 0)));
}

#[test]
fn a_stamp_at_the_drift_limit_may_not_carry_beyond_it() {
    let clock = HybridClock::new(
        at(1_000),
        HybridConfig { drift_max: Duration::from_millis(500), ..HybridConfig::default() },
    );
    assert_eq!(clock.receive(stamp(1_499, 0xfffe)), Ok(stamp(1_499, 0xffff)));
    assert_eq!(clock.receive(stamp(1_499, 0xffff)), Ok(stamp(1_500, 0)));
    let refused = clock.receive(stamp(1_500, 1));
    assert_eq!(refused, Err(Error::Drift { received: stamp(1_500, 1), limit: stamp(1_500, 0) }));
    assert_eq!(clock.last(), stamp(1_500, 0));
}

#[test]
fn a_stamp_that_does_not_advance_the_clock_is_always_accepted() {
    // The wall clock was an hour ahead and was then corrected. The node receives its own earlier stamps.
    let source = at(3_600_000);
    let clock = HybridClock::new(&source, HybridConfig::default());
    let own = clock.now().expect("no bound");
    source.set(Time::ZERO);
    assert!(clock.receive(own).is_ok_and(|given| given > own));
}

#[test]
fn a_durable_clock_issues_no_stamp_before_its_bound_is_durable() {
    let clock = HybridClock::durable(at(1_000), HybridConfig::default(), None);
    let refused = Error::BoundReached { wanted: stamp(1_000, 0), bound: HybridStamp::ZERO };
    assert_eq!(clock.now(), Err(refused));
    let proposal = clock.propose_bound(Duration::from_millis(100)).expect("no leap");
    assert_eq!(proposal.stamp(), stamp(1_600, 0));
    assert_eq!(clock.now(), Err(refused), "proposed, but not durable");
    clock.confirm(proposal);
    assert_eq!(clock.now(), Ok(stamp(1_000, 0)));
}

/// Ten seconds ahead, and restarts at any time: the lead stays below what one bound allows.
#[test]
fn restarts_do_not_accumulate_a_lead_over_the_wall_clock() {
    const AHEAD: Duration = Duration::from_secs(10);
    let config = HybridConfig::default;
    let lead_max = AHEAD + config().drift_max + Duration::from_millis(4);
    let mut rng = Rng::from_seed(7);
    let source = at(1_000_000);
    let (mut persisted, mut highest) = (None, HybridStamp::ZERO);
    for _ in 0..2_000 {
        let clock = HybridClock::durable(&source, config(), persisted);
        let proposal = clock.propose_bound(AHEAD).expect("no leap");
        persisted = Some(proposal.stamp());
        clock.confirm(proposal);
        for _ in 0..rng.range(1..4) {
            let given = clock.now().expect("four milliseconds of stamps at least");
            assert!(given > highest);
            highest = given;
        }
        assert!(clock.lead() <= lead_max, "{:?}", clock.lead());
        assert!(persisted.is_some_and(|bound| bound.time().since(source.reading()) <= lead_max));
        // A crash loop at first, and quiet times later.
        let pause = if rng.chance(900_000) { rng.range(4..50) } else { rng.range(4..20_000) };
        source.advance(Duration::from_millis(pause));
    }
    // After waiting out the lead, the node is accepted by the strictest peer and can issue stamps for the
    // requested time.
    let clock = HybridClock::durable(&source, config(), persisted);
    source.advance(clock.lead() + Duration::from_millis(1));
    assert_eq!(clock.lead(), Duration::ZERO);
    clock.confirm(clock.propose_bound(AHEAD).expect("no leap"));
    let peer = HybridClock::new(
        &source,
        HybridConfig { drift_max: Duration::from_millis(1), ..HybridConfig::default() },
    );
    for _ in 0..10 {
        assert!(peer.receive(clock.now().expect("below the bound")).is_ok());
        source.advance(AHEAD / 10);
    }
}

#[test]
fn a_proposed_bound_leaves_room_even_if_the_clock_leads() {
    let source = at(10_000);
    let clock = HybridClock::durable(&source, HybridConfig::default(), Some(stamp(90_000, 0)));
    assert_eq!(clock.lead(), Duration::from_secs(80));
    let proposal = clock.propose_bound(Duration::from_secs(1)).expect("no leap");
    assert_eq!(proposal.stamp(), stamp(90_004, 0));
    clock.confirm(proposal);
    assert_eq!(clock.now(), Ok(stamp(90_000, 1)));
    // This also holds at the maximum timestamp.
    let clock = HybridClock::durable(&source, HybridConfig::default(), Some(HybridStamp::MAX));
    assert_eq!(
        clock.propose_bound(Duration::MAX).expect("no leap").stamp(),
        HybridStamp::from_u64(u64::MAX - 1)
    );
    assert!(clock.now().is_err() && clock.lead() > Duration::from_secs(1 << 30));
}

#[test]
fn a_corrected_wall_clock_glitch_does_not_persist_in_a_cached_source() {
    let wall = at(1_000);
    let cached = CachedSource::new(&wall);
    for millis in [86_400_000, 2_000] {
        wall.set(Time::from_millis(millis));
        cached.refresh(&wall);
    }
    let clock = HybridClock::new(&cached, HybridConfig::default());
    let received = stamp(86_000_000, 0);
    assert_eq!(clock.receive(received), Err(Error::Drift { received, limit: stamp(2_500, 0) }));
    assert_eq!(clock.now(), Ok(stamp(2_000, 0)));
}

#[test]
fn bounds_never_fall() {
    let clock = HybridClock::durable(at(1_000), HybridConfig::default(), None);
    let (small, large) = (
        clock.propose_bound(Duration::ZERO).expect("no leap"),
        clock.propose_bound(Duration::from_secs(1)).expect("no leap"),
    );
    let bound = large.stamp();
    clock.confirm(large);
    clock.confirm(small);
    assert_eq!(clock.bound(), bound);
}

#[test]
fn a_wall_clock_that_jumps_forward_is_not_followed_beyond_the_bound() {
    let source = at(1_000);
    let clock = HybridClock::durable(&source, HybridConfig::default(), None);
    clock.confirm(clock.propose_bound(Duration::from_secs(10)).expect("no leap"));
    clock.now().expect("below the bound");
    source.set(Time::from_millis(10 * 365 * 86_400_000));
    assert!(
        matches!(clock.now(), Err(Error::BoundReached { wanted, .. }) if wanted.millis() > 300_000_000_000)
    );
    source.set(Time::from_millis(1_001));
    assert_eq!(clock.now(), Ok(stamp(1_001, 0)), "set right again, nothing has been lost");
}

#[test]
fn no_bound_is_proposed_after_a_large_jump_unless_the_caller_allows_it() {
    let source = at(1_000);
    let config = HybridConfig { leap_max: Duration::from_secs(60), ..HybridConfig::default() };
    let clock = HybridClock::durable(&source, config.clone(), None);
    // The first bound has no predecessor to be checked against.
    let proposal = clock.propose_bound(Duration::ZERO).expect("no bound yet");
    let bound = proposal.stamp();
    clock.confirm(proposal);
    assert_eq!(bound, stamp(1_500, 0));
    source.set(Time::from_millis(61_500));
    assert!(clock.propose_bound(Duration::ZERO).is_ok());
    source.set(Time::from_millis(61_501));
    let wall = stamp(61_501, 0);
    assert_eq!(clock.propose_bound(Duration::ZERO), Err(Error::Leap { wall, bound }));
    // The same holds after a restart, where only the caller can distinguish a jump from a pause.
    let clock = HybridClock::durable(&source, config, Some(bound));
    assert_eq!(clock.propose_bound(Duration::ZERO), Err(Error::Leap { wall, bound }));
    clock.confirm(clock.propose_leap(Duration::ZERO));
    assert_eq!(clock.now(), Ok(wall));
}

/// As documented, the clock keeps issuing stamps but refuses healthy peers until it is corrected.
#[test]
fn a_wall_clock_that_is_far_behind_refuses_healthy_peers() {
    let (source, right) = (at(10_000), at(10_000));
    let (clock, peer) = (
        HybridClock::new(&source, HybridConfig::default()),
        HybridClock::new(&right, HybridConfig::default()),
    );
    source.set(Time::from_millis(9_000));
    right.set(Time::from_millis(10_001));
    let sent = peer.now().expect("no bound");
    assert!(clock.now().is_ok() && matches!(clock.receive(sent), Err(Error::Drift { .. })));
    source.set(Time::from_millis(10_001));
    assert!(clock.receive(sent).is_ok_and(|given| given > sent));
}

#[test]
fn stamp_overflow_is_an_error() {
    let source = ManualSource::new(Time::ZERO);
    let clock =
        HybridClock::new(&source, HybridConfig { drift_max: Duration::MAX, ..HybridConfig::default() });
    let last = HybridStamp::from_u64(u64::MAX - 2);
    assert_eq!(clock.receive(last), Ok(HybridStamp::from_u64(u64::MAX - 1)));
    assert_eq!(clock.now(), Err(Error::Exhausted));
    assert!(clock.receive(HybridStamp::MAX).is_err());
    assert_eq!(clock.last(), HybridStamp::from_u64(u64::MAX - 1));
    assert_eq!(HybridStamp::MAX.next(), None);
}

#[test]
fn text_of_other_forms_is_refused() {
    let text = "001700000000000.00007";
    assert!(text.parse::<HybridStamp>().is_ok());
    for wrong in [
        "",
        "1.1",
        "001700000000000:00007",
        "+01700000000000.00007",
        "001700000000000.65536",
        "281474976710656.00000",
        "001700000000000.0000７",
        "999999999999999.99999",
        " 01700000000000.00007",
        "001700000000000.000070",
    ] {
        assert!(matches!(wrong.parse::<HybridStamp>(), Err(Error::Malformed { .. })), "{wrong}");
    }
    assert_eq!("281474976710655.65535".parse(), Ok(HybridStamp::MAX));
}

#[test]
fn times_convert_both_ways() {
    let stamp = HybridStamp::at(Time::from_nanos(1_234_567_890));
    assert_eq!((stamp.millis(), stamp.counter(), stamp.time()), (1_234, 0, Time::from_millis(1_234)));
    assert_eq!(HybridStamp::from(SystemTime::from(stamp)), stamp);
    assert_eq!(HybridStamp::from(SystemTime::UNIX_EPOCH - Duration::from_secs(1)), HybridStamp::ZERO);
    assert_eq!(HybridStamp::MAX.time(), Time::MAX);
    assert!(SystemTime::from(HybridStamp::MAX) > SystemTime::UNIX_EPOCH);
}

#[test]
fn threads_never_share_a_stamp() {
    let source = CachedSource::new(&WallSource::new());
    let clock = HybridClock::new(&source, HybridConfig::default());
    let mut all: Vec<HybridStamp> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..4)
            .map(|_| {
                scope.spawn(|| {
                    let stamps: Vec<_> = (0..10_000).map(|_| clock.now().expect("no bound")).collect();
                    assert!(stamps.windows(2).all(|pair| pair[0] < pair[1]));
                    stamps
                })
            })
            .collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect()
    });
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 40_000);
}
