//! The lock-free state of a backend under each thread interleaving. Build with `--cfg quorate_loom`.

#![cfg(quorate_loom)]
#![allow(dead_code, reason = "the included modules have methods that only the library uses")]

#[path = "../src/ewma.rs"]
mod ewma;
#[path = "../src/in_flight.rs"]
mod in_flight;

use std::time::Duration;

use loom::sync::Arc;
use loom::thread::spawn;
use quorate_resilience::Time;

use self::ewma::{Ending, Ewma};
use self::in_flight::InFlight;

#[test]
fn a_drain_either_refuses_a_pick_or_sees_it() {
    loom::model(|| {
        let counter = Arc::new(InFlight::default());
        let picker = counter.clone();
        let admitted = spawn(move || picker.enter());
        counter.close();
        let seen = counter.count();
        assert!(!admitted.join().unwrap() || seen == 1);
    });
}

#[test]
fn a_drain_that_has_to_wait_is_woken_and_no_success_is_lost() {
    loom::model(|| {
        let counter = Arc::new(InFlight::default());
        assert!(counter.enter() && counter.enter());
        let requests = [counter.clone(), counter.clone()].map(|counter| spawn(move || counter.leave(1)));
        counter.close();
        let (waits, taken) = (counter.count() > 0, counter.take_successes());
        let wakes = requests.map(|request| request.join().unwrap());
        assert!(!waits || wakes.contains(&true));
        assert_eq!((counter.count(), taken + counter.take_successes()), (0, 2));
    });
}

#[test]
fn no_request_seems_to_hang_once_all_have_ended() {
    loom::model(|| {
        let ewma = Arc::new(Ewma::new(Duration::from_secs(10)));
        let request = |ewma: &Ewma| {
            ewma.begin(Time::ZERO);
            ewma.observe(Time::ZERO, Time::from_millis(1), Ending::Success);
        };
        let other = ewma.clone();
        let other = spawn(move || request(&other));
        request(&ewma);
        other.join().unwrap();
        assert!(ewma.estimate(Time::from_millis(1_000)).unwrap() <= 1e6);
    });
}

#[test]
fn a_latency_peak_survives_a_concurrent_sample() {
    loom::model(|| {
        let (ewma, now) = (Arc::new(Ewma::new(Duration::from_secs(10))), Time::from_millis(1_000));
        let other = ewma.clone();
        let fast = spawn(move || other.observe(Time::from_millis(999), now, Ending::Success));
        ewma.observe(Time::ZERO, now, Ending::Success);
        fast.join().unwrap();
        assert_eq!(ewma.estimate(now), Some(1e9));
    });
}
