//! Readiness: what followers see, and what a load balancer takes.

use std::collections::BTreeMap;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_resilience::Rate;
use quorate_resilience::health::{
    EndpointChange, EndpointChanges, Health, HealthConfig, OutlierConfig, Readiness, readiness,
};

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn node(number: u64) -> NodeId {
    NodeId::new(number)
}

/// This many endpoints, without active checks.
fn passive(endpoints: u64, slow_start: Duration) -> Health {
    let config = HealthConfig {
        checks: None,
        outliers: OutlierConfig { ejected_max: Rate::percent(50), ..OutlierConfig::default() },
        slow_start,
        panic_below: Rate::ZERO,
        ..HealthConfig::default()
    };
    let mut health = Health::new(config).expect("the configuration is right");
    (1..=endpoints).for_each(|number| assert!(health.insert(at(0), node(number))));
    health
}

fn poll<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn a_follower_sees_the_newest_and_the_end() {
    let (publisher, mut follower) = readiness(0);
    assert!(poll(follower.changed()).is_pending());
    publisher.publish(1);
    publisher.publish(2);
    publisher.publish(2);
    assert_eq!(poll(follower.changed()), Poll::Ready(Some(2)));
    assert!(poll(follower.changed()).is_pending());
    let mut other = follower.clone();
    publisher.publish(3);
    drop(publisher);
    assert_eq!(poll(follower.changed()), Poll::Ready(Some(3)), "the last value comes before the end");
    assert_eq!(poll(follower.changed()), Poll::Ready(None));
    assert_eq!((other.current(), other.take_change()), (3, Some(3)));
}

/// A value that accesses its channel whenever it is cloned, compared or dropped.
#[derive(Debug)]
struct Nosy(u32, std::sync::Arc<std::sync::OnceLock<Readiness<Nosy>>>);

impl Nosy {
    fn look(&self) {
        if let Some(follower) = self.1.get() {
            assert!(format!("{follower:?}").contains("seen"));
            // Another follower comes and goes, which takes the lock that must not be held.
            drop(follower.clone());
        }
    }
}

impl Clone for Nosy {
    fn clone(&self) -> Self {
        self.look();
        Self(self.0, std::sync::Arc::default())
    }
}

impl PartialEq for Nosy {
    fn eq(&self, other: &Self) -> bool {
        self.look();
        other.look();
        self.0 == other.0
    }
}

impl Drop for Nosy {
    fn drop(&mut self) {
        self.look();
    }
}

#[test]
fn values_are_compared_cloned_and_dropped_outside_the_lock() {
    let place = std::sync::Arc::new(std::sync::OnceLock::new());
    let (publisher, mut follower) = readiness(Nosy(0, place.clone()));
    assert!(place.set(publisher.follow()).is_ok());
    publisher.publish(Nosy(0, place.clone()));
    publisher.publish(Nosy(1, place.clone()));
    assert_eq!((follower.take_change().map(|nosy| nosy.0), follower.current().0), (Some(1), 1));
}

#[test]
fn a_load_balancer_gets_added_and_removed_endpoints() {
    let mut health = passive(2, Duration::ZERO);
    let (publisher, follower) = readiness(health.view(at(0)));
    let mut changes = EndpointChanges::new(follower);
    let mut next = || match changes.poll_change(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(change) => change,
        Poll::Pending => None,
    };
    let insert = |number| Some(EndpointChange::Insert(node(number), Rate::ALL));
    assert_eq!([next(), next(), next()], [insert(1), insert(2), None]);
    (0..5).for_each(|_| health.record(at(1), node(2), false));
    assert!(health.insert(at(1), node(3)));
    publisher.publish(health.view(at(1)));
    assert_eq!([next(), next(), next()], [insert(3), Some(EndpointChange::Remove(node(2))), None]);
    // Intermediate changes are skipped.
    publisher.publish(health.view(at(31_000)));
    health.remove(node(2));
    publisher.publish(health.view(at(31_001)));
    assert_eq!(next(), None);
}

/// Tower's balancer takes the endpoints as they come and go.
#[cfg(feature = "stream")]
#[test]
fn readiness_is_a_stream_that_a_balancer_of_tower_takes() {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::sync::Arc;
    use tower::Service;
    use tower::balance::p2c::Balance;
    use tower::discover::Change;
    use tower::load::Load;

    /// An endpoint whose calls in flight are counted by the clones of its `Arc`.
    struct Connection {
        node: NodeId,
        running: Arc<()>,
        weight: Rate,
    }
    impl Service<()> for Connection {
        type Response = (NodeId, Arc<()>);
        type Error = Infallible;
        type Future = std::future::Ready<Result<Self::Response, Infallible>>;
        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }
        fn call(&mut self, (): ()) -> Self::Future {
            std::future::ready(Ok((self.node, self.running.clone())))
        }
    }
    impl Load for Connection {
        type Metric = u64;
        fn load(&self) -> u64 {
            Arc::strong_count(&self.running) as u64 * 1_000_000_000 / u64::from(self.weight.get().max(1))
        }
    }

    /// The changes, and what is kept of each endpoint whatever its weight.
    struct Connected(EndpointChanges, BTreeMap<NodeId, Arc<()>>);
    impl futures_core::Stream for Connected {
        type Item = Result<Change<NodeId, Connection>, Infallible>;
        fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
            let change = std::task::ready!(Pin::new(&mut self.0).poll_next(context));
            Poll::Ready(change.map(|change| {
                Ok(match change {
                    EndpointChange::Insert(node, weight) | EndpointChange::Weight(node, weight) => {
                        let running = self.1.entry(node).or_default().clone();
                        Change::Insert(node, Connection { node, running, weight })
                    }
                    EndpointChange::Remove(node) => Change::Remove(node),
                    other => panic!("{other:?} is not known"),
                })
            }))
        }
    }

    let mut health = passive(2, Duration::from_secs(10));
    let (publisher, follower) = readiness(health.view(at(0)));
    let mut balance = Balance::new(Connected(EndpointChanges::new(follower), BTreeMap::new()));
    let mut context = Context::from_waker(Waker::noop());
    let mut ask = || {
        assert!(matches!(balance.poll_ready(&mut context), Poll::Ready(Ok(()))));
        match pin!(balance.call(())).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(node)) => node,
            other => panic!("{other:?}"),
        }
    };
    // The calls that stay in flight, and their endpoints.
    let mut running: Vec<_> = (0..50).map(|_| ask()).collect();
    let count = |running: &[(NodeId, _)], of| running.iter().filter(|(node, _)| *node == of).count();
    assert_eq!((count(&running, node(1)), count(&running, node(2))), (25, 25));
    (0..5).for_each(|_| health.record(at(1), node(2), false));
    publisher.publish(health.view(at(1)));
    running = (0..50).map(|_| ask()).collect();
    assert_eq!(count(&running, node(1)), 50, "the other is ejected");
    running.clear();
    // It comes back, and starts slowly.
    let now = at(31_001);
    let _ = health.view(now);
    publisher.publish(health.view(now + Duration::from_millis(2_500)));
    running = (0..50).map(|_| ask()).collect();
    assert!((9..=11).contains(&count(&running, node(2))), "a quarter of the other's 40");
}
