//! What a balancer reports through `Handle`.

use std::sync::atomic::Ordering::Relaxed;

use futures_util::{FutureExt, StreamExt, stream};
use quorate_balance::BackendState::{Draining, Ejected, Healthy, Unhealthy};
use quorate_balance::handle::{BalancerEvent, Events, Stop};
use quorate_balance::{BackendState, Handle, Policy};

use crate::support::*;

/// The events so far, each as a name and its new state. A removed backend has no state.
fn changes(events: &mut Events<BalancerEvent>) -> Vec<(usize, Option<BackendState>)> {
    let ready = std::iter::from_fn(|| events.next().now_or_never().flatten());
    let change = |event| match event {
        Ok(BalancerEvent::Changed { name, state, .. }) => (name.parse().expect("a number"), Some(state)),
        Ok(BalancerEvent::Removed { name, .. }) => (name.parse().expect("a number"), None),
        other => panic!("{other:?}"),
    };
    ready.map(change).collect()
}

#[tokio::test(start_paused = true)]
async fn events_and_health_follow_the_list() {
    let balancer = balancer(config(Policy::RoundRobin), &[]);
    let mut events = balancer.events();
    assert!(balancer.health().is_err_and(|why| !why.is_stopped()));
    balancer.update([0]).unwrap();
    balancer.update([0, 1]).unwrap();
    eject(&balancer, 1);
    assert_eq!(changes(&mut events), [(0, Some(Healthy)), (1, Some(Healthy)), (1, Some(Ejected))]);
    assert_eq!((balancer.health(), Handle::status(&balancer).healthy), (Ok(()), 1));

    balancer.update([0]).unwrap();
    let _drain = balancer.drain("0");
    assert_eq!(changes(&mut events), [(1, None), (0, Some(Draining))]);
    assert!(balancer.health().is_err() && balancer.pick().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_balancer_is_unhealthy_while_each_backend_fails_its_checks() {
    let (balancer, down) = checked(config(Policy::RoundRobin), 1);
    pass(60_000).await;
    let mut events = balancer.events();
    for (failing, state) in [(1, Unhealthy), (0, Healthy)] {
        down.store(failing, Relaxed);
        pass(60_000).await;
        assert_eq!(changes(&mut events), [(0, Some(state))]);
        assert_eq!((balancer.health().is_ok(), balancer.pick().is_ok()), (failing == 0, failing == 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_balancer_is_unhealthy_from_a_panic_of_its_stream_until_it_follows_another() {
    let balancer = balancer(config(Policy::RoundRobin), &[]);
    balancer.follow(stream::iter([[0], [1]]).inspect(|list| assert_eq!(*list, [0], "a bug")));
    pass(10).await;
    assert!(balancer.health().is_err_and(|why| why.to_string().contains("panicked")));
    assert_eq!(next(&balancer), 0);

    balancer.follow(stream::iter([[2]]));
    pass(10).await;
    assert_eq!((balancer.health(), next(&balancer)), (Ok(()), 2), "a stream may end");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_drops_the_stream_and_keeps_the_list() {
    let balancer = balancer(config(Policy::RoundRobin), &[1]);
    let (sender, receiver) = tokio::sync::oneshot::channel::<[usize; 1]>();
    balancer.follow(receiver.into_stream().map(Result::unwrap));
    assert!(matches!(balancer.shutdown().await, Stop::Shutdown));
    assert!(sender.is_closed());
    balancer.follow(stream::iter([[1]]));
    pass(10).await;
    assert_eq!(next(&balancer), 0);
}

#[cfg(feature = "client")]
#[tokio::test(start_paused = true)]
async fn a_client_reports_on_its_balancer() {
    use quorate_balance::client::{Client, ClientConfig};
    use quorate_balance::handle::Checkable;

    let client = Client::builder().backends(["127.0.0.1:1"]).unwrap();
    assert_eq!((client.health(), client.status().backends), (Ok(()), 1));
    assert!(matches!(client.shutdown().await, Stop::Shutdown));
    assert!(client.health().is_err_and(|why| why.is_stopped()));

    let mut config = ClientConfig::default();
    config.balancer.checks.rise = 0;
    assert_eq!(Checkable::check(&config).unwrap_err().field(), "balancer.checks.rise");
}
