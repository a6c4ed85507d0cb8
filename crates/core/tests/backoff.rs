//! The pauses, at both ends of chance and in its middle.

use core::time::Duration;

use quorate_core::{Backoff, Jitter, Rng};

const HALF: u64 = u64::MAX / 2;

/// The first six pauses in milliseconds, for one chance.
fn pauses(jitter: Jitter, share: u64) -> Vec<f64> {
    let (first, longest) = (Duration::from_millis(100), Duration::from_millis(2_000));
    let mut backoff = Backoff::new(first, longest, jitter, Rng::from_seed(0));
    (0..6).map(|_| (backoff.next_at(share).as_secs_f64() * 1e5).round() / 100.0).collect()
}

#[test]
fn full_jitter_is_anything_up_to_the_ceiling() {
    assert_eq!(pauses(Jitter::Full, u64::MAX), [100.0, 200.0, 400.0, 800.0, 1600.0, 2000.0]);
    assert_eq!(pauses(Jitter::Full, 0), [0.0; 6]);
}

#[test]
fn equal_jitter_is_the_upper_half() {
    assert_eq!(pauses(Jitter::Equal, 0), [50.0, 100.0, 200.0, 400.0, 800.0, 1000.0]);
    assert_eq!(pauses(Jitter::Equal, u64::MAX), [100.0, 200.0, 400.0, 800.0, 1600.0, 2000.0]);
}

#[test]
fn decorrelated_jitter_grows_from_what_was_drawn() {
    assert_eq!(pauses(Jitter::Decorrelated, 0), [100.0; 6]);
    assert_eq!(pauses(Jitter::Decorrelated, HALF), [200.0, 350.0, 575.0, 912.5, 1418.75, 2000.0]);
    assert_eq!(pauses(Jitter::Decorrelated, u64::MAX), [300.0, 900.0, 2000.0, 2000.0, 2000.0, 2000.0]);
}

#[test]
fn without_jitter_it_doubles() {
    assert_eq!(pauses(Jitter::None, 17), [100.0, 200.0, 400.0, 800.0, 1600.0, 2000.0]);
    let mut doubling = Backoff::doubling(Duration::from_millis(3), Duration::from_millis(10));
    assert_eq!([(); 4].map(|()| doubling.next_pause().as_millis()), [3, 6, 10, 10]);
    let mut constant = Backoff::constant(Duration::from_millis(3));
    assert!((0..10).all(|_| constant.next_pause() == Duration::from_millis(3)));
}

#[test]
fn no_pause_is_above_the_longest_and_nothing_overflows() {
    for jitter in [Jitter::None, Jitter::Full, Jitter::Equal, Jitter::Decorrelated] {
        let mut endless = Backoff::new(Duration::MAX, Duration::MAX, jitter, Rng::from_seed(1));
        let mut short =
            Backoff::new(Duration::from_nanos(1), Duration::from_nanos(3), jitter, Rng::from_seed(1));
        for _ in 0..1_000 {
            endless.next_pause();
            assert!(short.next_pause() <= Duration::from_nanos(3));
        }
    }
}

#[test]
fn two_seeds_do_not_return_together() {
    let draw = |seed| {
        let pause = Duration::from_secs(1);
        Backoff::new(pause, pause, Jitter::Full, Rng::from_seed(seed)).next_pause()
    };
    assert_ne!(draw(1), draw(2));
}
