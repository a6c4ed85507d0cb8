//! Bulkheads, and those who wait for them.

use std::future::Future;

use loom::sync::Arc;
use loom::sync::atomic::{AtomicUsize, Ordering};
use loom::thread;
use quorate_core::Time;
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};

use super::at;

#[test]
fn two_threads_never_hold_more_than_the_bulkhead() {
    loom::model(|| {
        let config = BulkheadConfig { limit: 1, ..BulkheadConfig::default() };
        let bulkhead = Arc::new(Bulkhead::new(config).expect("the configuration is right"));
        let inside = Arc::new(AtomicUsize::new(0));
        let enter = |bulkhead: &Bulkhead, inside: &AtomicUsize| {
            if let Ok(permit) = bulkhead.try_acquire(at(0)) {
                assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two at once");
                inside.fetch_sub(1, Ordering::SeqCst);
                drop(permit);
            }
        };
        let other = {
            let (bulkhead, inside) = (bulkhead.clone(), inside.clone());
            thread::spawn(move || enter(&bulkhead, &inside))
        };
        enter(&bulkhead, &inside);
        other.join().expect("it doesn't panic");
        assert_eq!(bulkhead.in_use(), 0);
    });
}

#[test]
fn a_waiter_is_never_forgotten_by_a_permit_that_comes_back() {
    loom::model(|| {
        let config = BulkheadConfig { limit: 1, ..BulkheadConfig::default() };
        let bulkhead = std::sync::Arc::new(Bulkhead::new(config).expect("the configuration is right"));
        let held = bulkhead.try_acquire_owned(at(0), 0).expect("there is room");
        let other = thread::spawn(move || drop(held));
        let entering = bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place");
        let permit = loom::future::block_on(entering).expect("its turn comes");
        other.join().expect("it doesn't panic");
        drop(permit);
        assert_eq!((bulkhead.in_use(), bulkhead.queued()), (0, 0));
        assert!(bulkhead.try_acquire(at(0)).is_ok(), "and nobody is thought to wait");
    });
}

#[test]
fn a_waiter_that_leaves_races_the_permit_that_it_is_given() {
    loom::model(|| {
        let config = BulkheadConfig { limit: 1, ..BulkheadConfig::default() };
        let bulkhead = std::sync::Arc::new(Bulkhead::new(config).expect("the configuration is right"));
        let held = bulkhead.try_acquire_owned(at(0), 0).expect("there is room");
        let entering = bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place");
        let other = thread::spawn(move || drop(held));
        drop(entering);
        other.join().expect("it doesn't panic");
        assert_eq!((bulkhead.in_use(), bulkhead.queued()), (0, 0));
        assert!(bulkhead.try_acquire(at(0)).is_ok());
    });
}

#[test]
fn two_partitions_never_hold_more_than_the_limit() {
    loom::model(|| {
        let config = BulkheadConfig { limit: 1, weights: vec![1, 1], ..BulkheadConfig::default() };
        let bulkhead = Arc::new(Bulkhead::new(config).expect("the configuration is right"));
        let other = {
            let bulkhead = bulkhead.clone();
            thread::spawn(move || drop(bulkhead.try_acquire_in(at(0), 1)))
        };
        let held = bulkhead.try_acquire_in(at(0), 0);
        assert!(bulkhead.in_use() <= 1);
        drop(held);
        other.join().expect("it doesn't panic");
        assert_eq!(bulkhead.in_use(), 0);
    });
}

#[test]
fn a_resize_races_a_permit_that_comes_back_and_the_waiter_gets_in() {
    loom::model(|| {
        let config = BulkheadConfig { limit: 1, ..BulkheadConfig::default() };
        let bulkhead = std::sync::Arc::new(Bulkhead::new(config).expect("the configuration is right"));
        let held = bulkhead.try_acquire_owned(at(0), 0).expect("there is room");
        let mut entering = bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place");
        let other = {
            let bulkhead = bulkhead.clone();
            thread::spawn(move || bulkhead.resize(2))
        };
        drop(held);
        other.join().expect("it doesn't panic");
        let turn = std::pin::Pin::new(&mut entering)
            .poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
        assert!(matches!(turn, std::task::Poll::Ready(Ok(_))));
        drop(turn);
        assert_eq!((bulkhead.in_use(), bulkhead.queued(), bulkhead.limit()), (0, 0, 2));
    });
}

#[test]
fn a_deadline_races_a_permit_that_comes_back() {
    loom::model(|| {
        let config = BulkheadConfig { limit: 1, ..BulkheadConfig::default() };
        let bulkhead = std::sync::Arc::new(Bulkhead::new(config).expect("the configuration is right"));
        let held = bulkhead.try_acquire_owned(at(0), 0).expect("there is room");
        let entering = bulkhead.enter(at(0), 0, at(1)).expect("there is a place");
        let other = {
            let bulkhead = bulkhead.clone();
            thread::spawn(move || bulkhead.expire(at(1)))
        };
        drop(held);
        let turn = loom::future::block_on(entering);
        let late = other.join().expect("it doesn't panic");
        assert_eq!(turn.is_err(), late == 1, "it is answered once");
        drop(turn);
        assert_eq!((bulkhead.in_use(), bulkhead.queued()), (0, 0));
        assert!(bulkhead.try_acquire(at(1)).is_ok());
    });
}

#[test]
fn a_reservation_races_a_waiter_and_no_wake_up_is_lost() {
    loom::model(|| {
        let config = BulkheadConfig { limit: 2, weights: vec![1, 1], ..BulkheadConfig::default() };
        let bulkhead = std::sync::Arc::new(Bulkhead::new(config).expect("the configuration is right"));
        let held = bulkhead.try_acquire_owned(at(0), 0).expect("its own");
        let lent = bulkhead.try_acquire_owned(at(0), 0).expect("lent");
        let entering = bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place");
        let other = {
            let bulkhead = bulkhead.clone();
            thread::spawn(move || drop(bulkhead.try_acquire_in(at(0), 1)))
        };
        drop(lent);
        other.join().expect("it doesn't panic");
        drop(held);
        // The partition is below its share now, so no permit can be withheld from it.
        assert!(loom::future::block_on(entering).is_ok());
        assert_eq!((bulkhead.in_use(), bulkhead.queued()), (0, 0));
    });
}
