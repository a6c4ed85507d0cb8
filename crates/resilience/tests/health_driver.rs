//! The active health-check driver, and its use by a load balancer.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use crate::fixture::{SECOND, clock, millis};
use quorate_core::{Liveness, NodeId};
use quorate_resilience::Rate;
use quorate_resilience::clock::{Clock, ManualClock, Timer};
use quorate_resilience::health::{
    EndpointChange, EndpointChanges, Health, HealthConfig, OutlierConfig, SharedHealth, readiness,
};

fn node(number: u64) -> NodeId {
    NodeId::new(number)
}

fn config() -> HealthConfig {
    HealthConfig {
        slow_start: Duration::ZERO,
        panic_below: Rate::ZERO,
        seed: Some(1),
        ..HealthConfig::default()
    }
}

/// Advances the clock by this much, polling whenever something is due.
fn go_on(clock: &ManualClock, by: Duration, mut poll: impl FnMut()) {
    let end = clock.now() + by;
    poll();
    while let Some(due) = clock.next_due().filter(|due| *due <= end) {
        clock.set(due);
        poll();
    }
    clock.set(end);
}

#[test]
fn endpoints_are_checked_and_followers_get_their_health() {
    let clock = clock();
    let (health, driver) = SharedHealth::new(config(), clock.clone()).expect("it is right");
    // Each endpoint's response time and result.
    let answers = RefCell::new(BTreeMap::from([(1, (5, true)), (2, (5, false)), (3, (60_000, true))]));
    let asked = RefCell::new(0);
    let ask = |asked_node: NodeId| {
        *asked.borrow_mut() += 1;
        let (takes, good) = answers.borrow()[&asked_node.get()];
        let sleep = clock.sleep(millis(takes));
        async move {
            sleep.await;
            good
        }
    };
    let mut driving = pin!(driver.run(ask));
    let mut context = Context::from_waker(Waker::noop());
    let mut drive = |by| go_on(&clock, by, || assert!(driving.as_mut().poll(&mut context).is_pending()));
    let mut follower = health.follow();
    let mut usable = || {
        let view = follower.take_change()?;
        Some(view.endpoints.iter().filter(|at| at.is_usable).map(|at| at.node.get()).collect::<Vec<_>>())
    };
    drive(SECOND);
    assert_eq!((usable(), clock.sleepers()), (None, 0), "there is nobody to ask");
    (1..=3).for_each(|number| assert!(health.insert(node(number))));
    drive(millis(10));
    assert_eq!(usable(), Some(vec![1]));
    assert!(health.is_suspected(node(2)) && !health.is_suspected(node(3)));
    drive(SECOND);
    assert!(health.is_suspected(node(3)), "it didn't answer in time");
    assert_eq!(clock.sleepers(), 1, "and isn't waited for any longer");
    answers.borrow_mut().insert(2, (5, true));
    drive(11 * SECOND);
    assert_eq!(usable(), Some(vec![1, 2]), "after two good answers");
    // The results of calls count immediately, without a check.
    let before = *asked.borrow();
    (0..5).for_each(|_| health.record(node(1), false));
    drive(Duration::ZERO);
    assert_eq!((usable(), *asked.borrow()), (Some(vec![2]), before));
    health.remove(node(2));
    drive(Duration::ZERO);
    assert_eq!(usable(), Some(vec![]));
    assert!(follower.take_change().is_none());
    drop(health.clone());
    drive(SECOND);
    drop(health);
    assert_eq!(driving.as_mut().poll(&mut context), Poll::Ready(()), "nobody is interested any more");
}

#[test]
fn a_dropped_driver_leaks_nothing_and_ends_its_streams() {
    let clock = clock();
    let (health, driver) = SharedHealth::new(config(), clock.clone()).expect("it is right");
    assert!(health.insert(node(1)));
    let mut follower = health.follow();
    let mut context = Context::from_waker(Waker::noop());
    let mut driving = Box::pin(driver.run(|_| {
        let sleep = clock.sleep(SECOND);
        async move {
            sleep.await;
            true
        }
    }));
    assert!(driving.as_mut().poll(&mut context).is_pending());
    assert_eq!(clock.sleepers(), 2);
    drop(driving);
    assert_eq!(clock.sleepers(), 0);
    assert!(matches!(follower.poll_change(&mut context), Poll::Ready(Some(_))));
    assert_eq!(follower.poll_change(&mut context), Poll::Ready(None));
    health.record(node(1), true);
}

#[test]
fn new_endpoints_do_not_trigger_panic_mode() {
    let now = clock().now();
    let config = HealthConfig { panic_below: Rate::percent(50), ..config() };
    let mut health = Health::new(config).expect("it is right");
    (1..=2).for_each(|number| assert!(health.insert(now, node(number))));
    while let Some(question) = health.question(now) {
        health.answer(now, question, question.node == node(1));
    }
    assert!(!health.view(now).is_panicking);
    (3..=9).for_each(|number| assert!(health.insert(now, node(number))));
    let view = health.view(now);
    let usable: Vec<NodeId> = view.endpoints.iter().filter(|at| at.is_usable).map(|at| at.node).collect();
    assert_eq!((view.is_panicking, usable), (false, vec![node(1)]), "they wait for their first answer");
}

#[test]
fn unseeded_drivers_do_not_check_in_lockstep() {
    let now = clock().now();
    let next = |seed| {
        let mut health = Health::new(HealthConfig { seed, ..config() }).expect("it is right");
        assert!(health.insert(now, node(1)));
        let question = health.question(now).expect("it is new");
        health.answer(now, question, true);
        health.deadline()
    };
    assert_eq!(next(Some(7)), next(Some(7)));
    assert!((0..20).any(|_| next(None) != next(None)));
}

#[test]
fn a_load_balancer_gets_the_weight_of_a_new_endpoint() {
    let now = clock().now();
    let config = HealthConfig {
        checks: None,
        slow_start: 10 * SECOND,
        outliers: OutlierConfig { every: Duration::from_secs(3600), ..OutlierConfig::default() },
        ..config()
    };
    let mut health = Health::new(config).expect("it is right");
    assert!(health.insert(now, node(1)));
    let (publisher, follower) = readiness(health.view(now));
    let mut changes = EndpointChanges::new(follower);
    let mut next = || match changes.poll_change(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(change) => change,
        Poll::Pending => None,
    };
    assert_eq!((next(), next()), (Some(EndpointChange::Insert(node(1), Rate::percent(10))), None));
    publisher.publish(health.view(now + 5 * SECOND));
    assert_eq!((next(), next()), (Some(EndpointChange::Weight(node(1), Rate::percent(50))), None));
    publisher.publish(health.view(now + 10 * SECOND));
    assert_eq!((next(), next()), (Some(EndpointChange::Weight(node(1), Rate::ALL)), None));
}

/// How often it was woken.
struct Woken(AtomicUsize);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[test]
fn only_woken_checks_are_polled() {
    const NODES: u64 = 500;
    let clock = clock();
    let (health, driver) = SharedHealth::new(config(), clock.clone()).expect("it is right");
    let (polled, answered) = (Cell::new(0), Cell::new(0));
    let ask = |asked: NodeId| {
        let (polled, answered) = (&polled, &answered);
        let mut sleep = Box::pin(clock.sleep(Duration::from_micros(asked.get())));
        poll_fn(move |context| {
            polled.set(polled.get() + 1);
            sleep.as_mut().poll(context).map(|()| {
                answered.set(answered.get() + 1);
                true
            })
        })
    };
    let mut driving = pin!(driver.run(ask));
    (1..=NODES).for_each(|number| assert!(health.insert(node(number))));
    let woken = Arc::new(Woken(AtomicUsize::new(1)));
    let waker = Waker::from(woken.clone());
    // Poll only when woken, so that a missed wake-up fails the test.
    go_on(&clock, millis(1), || {
        while woken.0.swap(0, Ordering::SeqCst) > 0 {
            assert!(driving.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        }
    });
    assert_eq!((answered.get(), polled.get()), (NODES, 2 * NODES), "once to begin, and once to end");
    assert!((1..=NODES).all(|number| !health.is_suspected(node(number))));
}
