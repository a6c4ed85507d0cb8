//! The clocks that threads share, under every interleaving of a few calls.
#![cfg(quorate_loom)]

use std::time::Duration;

use loom::sync::Arc;
use loom::thread;
use quorate_clocks::bounded::BoundedConfig;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::lamport::{LamportStamp, SharedLamportClock};
use quorate_clocks::source::{ManualSource, TimeSource};
use quorate_clocks::{BoundedClock, Error, HybridClock, HybridConfig};
use quorate_core::{NodeId, Time};

/// A stopped wall clock, so that only the counter distinguishes stamps.
#[derive(Clone, Copy)]
struct Still;

impl TimeSource for Still {
    fn now(&self) -> Time {
        Time::from_millis(1_000)
    }
}

fn clock() -> HybridClock<Still> {
    HybridClock::new(Still, HybridConfig::default())
}

fn distinct(mut stamps: Vec<HybridStamp>) {
    let count = stamps.len();
    stamps.sort_unstable();
    stamps.dedup();
    assert_eq!(stamps.len(), count, "a stamp was given twice");
}

#[test]
fn no_stamp_is_issued_twice() {
    loom::model(|| {
        let clock = Arc::new(clock());
        let other = clock.clone();
        let two = move || [other.now().expect("no bound"), other.now().expect("no bound")];
        let thread = thread::spawn(two);
        let mine = [clock.now().expect("no bound"), clock.now().expect("no bound")];
        let theirs = thread.join().expect("no panic");
        assert!(mine[0] < mine[1] && theirs[0] < theirs[1]);
        distinct([mine, theirs].concat());
    });
}

#[test]
fn receive_stamps_are_unique_and_follow_the_received_stamp() {
    loom::model(|| {
        let clock = Arc::new(clock());
        let other = clock.clone();
        let received = HybridStamp::new(1_100, 3).expect("in range");
        let thread = thread::spawn(move || other.receive(received).expect("within the drift"));
        let mine = [clock.now().expect("no bound"), clock.receive(received).expect("within the drift")];
        let theirs = thread.join().expect("no panic");
        assert!(theirs > received && mine[1] > received && mine[1] > mine[0]);
        let last = clock.now().expect("no bound");
        assert!(last > theirs && last > mine[1], "what was learned of is in the past");
        distinct(vec![mine[0], mine[1], theirs, last]);
    });
}

#[test]
fn a_refused_stamp_moves_nothing() {
    loom::model(|| {
        let clock = Arc::new(clock());
        let other = clock.clone();
        let poison = HybridStamp::new(1_000_000, 0).expect("in range");
        let thread = thread::spawn(move || other.receive(poison));
        let mine = clock.now().expect("no bound");
        assert!(matches!(thread.join().expect("no panic"), Err(Error::Drift { .. })));
        assert_eq!(clock.last(), mine);
    });
}

#[test]
fn no_stamp_is_given_beyond_the_confirmed_bound() {
    loom::model(|| {
        let clock = Arc::new(HybridClock::durable(Still, HybridConfig::default(), None));
        let other = clock.clone();
        let proposal = clock.propose_bound(Duration::ZERO).expect("no leap");
        let durable = proposal.stamp();
        let thread = thread::spawn(move || other.now());
        clock.confirm(proposal);
        let mine = clock.now().expect("below the bound");
        let theirs = thread.join().expect("no panic");
        assert!(mine <= durable);
        match theirs {
            Ok(given) => assert!(given <= durable && given != mine),
            Err(error) => assert!(matches!(error, Error::BoundReached { .. })),
        }
    });
}

#[test]
fn shared_lamport_clocks_give_each_time_once() {
    loom::model(|| {
        let clock = Arc::new(SharedLamportClock::new(NodeId::new(1)));
        let other = clock.clone();
        let received = LamportStamp { time: 2, node: NodeId::new(2) };
        let two = move || [other.tick().expect("room"), other.receive(received).expect("near")];
        let thread = thread::spawn(two);
        let mine = [clock.tick().expect("room"), clock.tick().expect("room")];
        let theirs = thread.join().expect("no panic");
        assert!(mine[0] < mine[1] && theirs[0] < theirs[1] && theirs[1].time > received.time);
        assert!(mine.iter().all(|stamp| !theirs.contains(stamp)));
    });
}

#[test]
fn sources_and_bounded_clocks_do_not_go_back() {
    loom::model(|| {
        let source = Arc::new(ManualSource::new(Time::from_millis(10)));
        let other = source.clone();
        let thread = thread::spawn(move || {
            other.set(Time::from_millis(5));
            other.set(Time::from_millis(20));
        });
        let first = source.now();
        assert!(source.now() >= first && first >= Time::from_millis(10));
        thread.join().expect("no panic");
        assert_eq!(source.now(), Time::from_millis(20));
    });
    loom::model(|| {
        let config = BoundedConfig { error: Duration::from_millis(1), ..BoundedConfig::default() };
        let clock = Arc::new(BoundedClock::new(Still, config).expect("in range"));
        let other = clock.clone();
        let thread = thread::spawn(move || other.synchronized(Duration::from_millis(5)));
        let first = clock.now();
        let second = clock.now();
        assert!(second.earliest() >= first.earliest() && second.contains(Still.now()));
        thread.join().expect("no panic");
        assert!(clock.now().earliest() >= second.earliest());
    });
}

#[test]
fn advances_of_several_threads_add_up() {
    loom::model(|| {
        let source = Arc::new(ManualSource::new(Time::ZERO));
        let other = source.clone();
        let thread = thread::spawn(move || other.advance(Duration::from_millis(1)));
        source.advance(Duration::from_millis(2));
        thread.join().expect("no panic");
        assert_eq!((source.reading(), source.now()), (Time::from_millis(3), Time::from_millis(3)));
    });
}

#[test]
fn a_delayed_thread_does_not_lower_the_earliest_bound() {
    loom::model(|| {
        let source = std::sync::Arc::new(ManualSource::new(Time::from_millis(1_000)));
        let config =
            BoundedConfig { error: Duration::from_millis(1), drift_ppm: 0, ..BoundedConfig::default() };
        let clock = Arc::new(BoundedClock::new(source.clone(), config).expect("in range"));
        let other = clock.clone();
        let thread = thread::spawn(move || {
            source.set(Time::from_millis(1_100));
            other.now()
        });
        let (first, second) = (clock.now(), clock.now());
        assert!(second.earliest() >= first.earliest());
        for interval in [first, second] {
            assert!([1_000, 1_100].into_iter().any(|truth| interval.contains(Time::from_millis(truth))));
        }
        let told = thread.join().expect("no panic");
        assert!(clock.now().earliest() >= told.earliest());
    });
}

#[test]
fn a_step_of_the_source_and_its_new_error_apply_atomically() {
    loom::model(|| {
        // The true time is 1,000 ms. The source is in a std `Arc`, because the crate supports no other.
        let source = std::sync::Arc::new(ManualSource::new(Time::from_millis(1_008)));
        let config = BoundedConfig { error: Duration::from_millis(10), ..BoundedConfig::default() };
        let clock = Arc::new(BoundedClock::new(source.clone(), config).expect("in range"));
        let other = clock.clone();
        let thread = thread::spawn(move || {
            source.set(Time::from_millis(1_000));
            other.synchronized(Duration::from_millis(1));
        });
        assert!(clock.now().contains(Time::from_millis(1_000)));
        thread.join().expect("no panic");
        assert!(clock.now().contains(Time::from_millis(1_000)));
    });
}

#[test]
fn a_smaller_error_is_not_paired_with_an_earlier_reading() {
    loom::model(|| {
        let (truth, ms) = (Time::from_millis(1_000_000), Duration::from_millis);
        let source = std::sync::Arc::new(ManualSource::new(truth + ms(600_000)));
        let config = BoundedConfig { error: ms(10), ..BoundedConfig::default() };
        let clock = Arc::new(BoundedClock::new(source.clone(), config).expect("in range"));
        // Back to within the stated error, so that there is nothing to announce.
        source.set(truth + ms(9));
        assert!(clock.now().contains(truth));
        let other = clock.clone();
        let thread = thread::spawn(move || {
            source.set(truth);
            other.synchronized(ms(1));
        });
        let interval = clock.now();
        assert!(interval.contains(truth), "{interval:?}");
        thread.join().expect("no panic");
    });
}
