//! A hybrid clock that keeps its bound in a file.
#![allow(clippy::unwrap_used, reason = "a test helper panics as its test would")]

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::source::ManualSource;
use quorate_clocks::{Error, HybridClock, HybridConfig, Time};
use quorate_core::Rng;
use tempfile::tempdir;

const START: u64 = 1_000_000;
const WEEK: u64 = 7 * 86_400_000;
/// The file of a new clock at `START`.
const FROZEN: [u8; 24] = *b"QHLC\x01\0\0\0\0\0\x3a\x43\x0f\0\0\0\x64\xf1\xb4\xdc\x57\x40\xb1\xdd";

fn wall(millis: u64) -> ManualSource {
    ManualSource::new(Time::from_millis(millis))
}

fn open<'a>(path: &Path, wall: &'a ManualSource) -> io::Result<HybridClock<&'a ManualSource>> {
    HybridClock::open_with(path, wall, HybridConfig::default())
}

#[test]
fn one_call_gives_a_clock_that_survives_a_restart() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("new/clock");
    let before = HybridClock::open(&path).unwrap().now().unwrap();
    assert!(HybridClock::open(&path).unwrap().now().unwrap() > before);
    assert!(HybridClock::default().now().is_ok());
}

#[test]
fn timestamps_increase_through_restarts_and_steps_of_the_wall_clock() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("clock");
    let mut rng = Rng::from_seed(7);
    let mut millis = START;
    let wall = wall(millis);
    let mut last = HybridStamp::default();
    for _ in 0..20 {
        let clock = open(&path, &wall).unwrap();
        for _ in 0..10 {
            millis = millis + rng.next_u64() % 1_000 - 400;
            wall.set(Time::from_millis(millis));
            let received = HybridStamp::at(Time::from_millis(millis + 499));
            let stamp = if rng.next_u64() % 2 == 0 { clock.now() } else { clock.receive(received) }.unwrap();
            assert!(stamp > last && stamp <= clock.bound());
            last = stamp;
        }
    }
}

#[test]
fn a_peer_accepts_the_timestamps_of_a_node_in_a_crash_loop() {
    let directory = tempdir().unwrap();
    let wall = wall(START);
    let peer = HybridClock::new(&wall, HybridConfig::default());
    for restart in 0..30 {
        wall.set(Time::from_millis(START + 10 * restart));
        let clock = open(&directory.path().join("clock"), &wall).unwrap();
        clock.receive(peer.receive(clock.now().unwrap()).unwrap()).unwrap();
        assert!(clock.lead() <= Duration::from_millis(250), "{:?}", clock.lead());
    }
}

#[test]
fn threads_that_reach_the_bound_together_get_distinct_timestamps_below_the_stored_bound() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("clock");
    let wall = wall(START);
    let clock = open(&path, &wall).unwrap();
    let issue = |step: u64| {
        wall.set(Time::from_millis(START + 100 * step));
        clock.now().unwrap()
    };
    let stamps: BTreeSet<_> = thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(|| Vec::from_iter((0..30).map(issue))));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(stamps.len(), 120);
    drop(clock);
    wall.set(Time::from_millis(START));
    assert!(Some(&open(&path, &wall).unwrap().now().unwrap()) > stamps.last());
}

#[test]
fn a_clock_that_cannot_write_issues_nothing_beyond_its_bound_and_recovers() {
    let directory = tempdir().unwrap();
    let wall = wall(START);
    let clock = open(&directory.path().join("clock"), &wall).unwrap();
    let obstacle = directory.path().join("clock.partial");
    fs::create_dir(&obstacle).unwrap();
    wall.set(Time::from_millis(START + 200));
    let last = clock.now().unwrap();
    wall.set(Time::from_millis(START + 300));
    assert!(matches!(clock.now(), Err(Error::BoundNotStored { .. })));
    assert_eq!(clock.last(), last);
    fs::remove_dir(&obstacle).unwrap();
    assert!(clock.now().unwrap() > last);
}

#[test]
fn a_jump_of_the_wall_clock_is_not_stored() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("clock");
    let wall = wall(START);
    let clock = open(&path, &wall).unwrap();
    wall.set(Time::from_millis(START + 2 * WEEK));
    assert!(matches!(clock.now(), Err(Error::Leap { .. })));
    drop(clock);
    assert!(open(&path, &wall).unwrap_err().to_string().contains("raise `leap_max`"));
    assert_eq!(fs::read(&path).unwrap(), FROZEN);
    let config = HybridConfig { leap_max: Duration::MAX, ..HybridConfig::default() };
    assert!(HybridClock::open_with(&path, &wall, config).unwrap().now().is_ok());
}

#[test]
fn a_confirmed_leap_is_stored() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("clock");
    let wall = wall(START);
    let clock = open(&path, &wall).unwrap();
    wall.set(Time::from_millis(START + 2 * WEEK));
    clock.confirm(clock.propose_leap(std::time::Duration::from_secs(1)));
    let last = clock.now().unwrap();
    drop(clock);
    wall.set(Time::from_millis(START));
    assert!(open(&path, &wall).unwrap().last() > last);
}

#[cfg(unix)]
#[test]
fn two_clocks_cannot_share_a_file() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("clock");
    let _first = HybridClock::open(&path).unwrap();
    assert_eq!(HybridClock::open(&path).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn version_1_of_the_file_is_read() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("clock");
    fs::write(&path, FROZEN).unwrap();
    assert_eq!(open(&path, &wall(0)).unwrap().last(), HybridStamp::at(Time::from_millis(START + 250)));
}

fn damaged() -> impl Strategy<Value = Vec<u8>> {
    let changed = (0..FROZEN.len(), 1..=u8::MAX).prop_map(|(index, mask)| {
        let mut bytes = FROZEN.to_vec();
        bytes[index] ^= mask;
        bytes
    });
    let cut = (0..FROZEN.len()).prop_map(|length| FROZEN[..length].to_vec());
    let with_other_end = (0..=FROZEN.len(), prop::collection::vec(any::<u8>(), 1..40))
        .prop_map(|(length, end)| [&FROZEN[..length], &end].concat());
    prop_oneof![changed, cut, with_other_end].prop_filter("it is intact", |bytes| *bytes != FROZEN)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_file_is_refused_and_kept(bytes in damaged()) {
        let directory = tempdir().unwrap();
        let path = directory.path().join("clock");
        fs::write(&path, &bytes).unwrap();
        let error = open(&path, &wall(START)).unwrap_err();
        prop_assert_eq!(error.kind(), ErrorKind::InvalidData);
        prop_assert!(error.to_string().contains(path.to_str().unwrap()));
        prop_assert_eq!(fs::read(&path).unwrap(), bytes);
    }
}
