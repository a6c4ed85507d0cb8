use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{FutureExt, StreamExt, stream};
use quorate_balance::{Backend, BackendState, Balancer, Error, NoBackend, Policy, Tried};
use tokio::sync::mpsc;

use crate::support::*;

#[test]
fn an_unchanged_list_continues_the_round_robin_in_any_order() {
    let mut backends = weighted(&[128, 128, 10]);
    let balancer = balancer(config(Policy::WeightedRoundRobin), &[]);
    let mut counts = [0; 3];
    for _ in 0..266 {
        backends.rotate_left(1);
        balancer.update(backends.clone()).unwrap();
        counts[next(&balancer)] += 1;
    }
    assert_eq!(counts, [128, 128, 10]);
}

#[test]
fn shares_hold_while_the_list_keeps_changing() {
    for picks_per_update in [1, 2, 7] {
        let balancer = balancer(config(Policy::WeightedRoundRobin), &[]);
        let mut counts = [0; 4];
        for update in 0..12_000 / picks_per_update {
            balancer.update(weighted(&[6, 3, 2, 1][..3 + update % 2])).unwrap();
            (0..picks_per_update).for_each(|_| counts[next(&balancer)] += 1);
        }
        let unit = counts[..3].iter().sum::<usize>() / 11;
        [6, 3, 2].iter().zip(counts).for_each(|(weight, count)| assert_near(count, weight * unit, 5));
    }
}

#[tokio::test(start_paused = true)]
async fn an_update_keeps_requests_health_drains_and_tried_sets() {
    let balancer = balancer(config(Policy::LeastRequests), &[1; 3]);
    eject(&balancer, 0);
    balancer.drain(1).unwrap();
    let mut tried = Tried::new();
    let _pick = balancer.pick_untried(&mut tried).unwrap();
    balancer.update(weighted(&[2, 3, 4, 1])).unwrap();
    assert_eq!([state(&balancer, 0), state(&balancer, 1)], [BackendState::Ejected, BackendState::Draining]);
    assert_eq!(in_flight(&balancer), [0, 0, 1, 0]);
    assert_eq!(*balancer.pick_untried(&mut tried).unwrap(), 3);
}

#[test]
fn values_are_created_once_and_freed_after_their_last_request() {
    let (balancer, connection) = (Balancer::new(Policy::RoundRobin).unwrap(), Arc::new(()));
    let mut connected = Vec::new();
    for list in [vec!["a", "a"], vec!["b", "a"]] {
        let connect = |name: &'static str| {
            connected.push(name);
            connection.clone()
        };
        balancer.update_with(list, connect).unwrap();
    }
    assert_eq!(connected, ["a", "b"]);
    let pick = balancer.pick().unwrap();
    balancer.update([] as [Backend<Arc<()>>; 0]).unwrap();
    assert_eq!(Arc::strong_count(&connection), 2);
    drop(pick);
    assert_eq!(Arc::strong_count(&connection), 1);
}

#[test]
fn a_list_that_is_too_long_is_refused() {
    let balancer = balancer(config(Policy::RoundRobin), &[1]);
    assert!(matches!(balancer.update(0..), Err(Error::TooManyBackends { max: 100_000, .. })));
    assert_eq!(balancer.status().len(), 1);
}

#[test]
fn picks_proceed_while_an_update_holds_the_lock() {
    for policy in POLICIES {
        let balancer = balancer(config(policy), &[1; 2]);
        let connect = |backend: usize| {
            balancer.pick().unwrap().success();
            balancer.pick_by_key("key").unwrap().success();
            backend
        };
        balancer.update_with(0..3, connect).unwrap();
    }
}

#[test]
fn picks_on_other_threads_survive_updates_and_drains() {
    let (balancer, stop) = (balancer(config(Policy::PeakEwma), &[1; 3]), AtomicBool::new(false));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    balancer.pick().unwrap().success();
                }
            });
        }
        for round in 0..300 {
            balancer.update(0..2 + round % 5).unwrap();
            balancer.drain(1).unwrap();
            balancer.resume(1).unwrap();
        }
        stop.store(true, Ordering::Relaxed);
    });
    assert!(in_flight(&balancer).iter().all(|count| *count == 0));
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_requests_in_flight_even_after_removal() {
    let balancer = balancer(config(Policy::RoundRobin), &[1; 2]);
    let [first, second] = [0, 0].map(|backend| pick_of(&balancer, backend));
    let drain = balancer.drain(0).unwrap();
    assert_eq!(counts(&balancer, 10), [0, 10]);
    let idle = tokio::spawn(async move { drain.idle().await });
    balancer.update([1]).unwrap();
    drop(first);
    pass(1).await;
    assert!(!idle.is_finished());
    drop(second);
    pass(1).await;
    assert!(idle.is_finished());
    assert_eq!(balancer.drain(0).unwrap_err().to_string(), r#"no backend is named "0""#);
}

#[tokio::test(start_paused = true)]
async fn a_stream_feeds_the_list_until_the_balancer_is_dropped() {
    let [one, two]: [SocketAddr; 2] = ["127.0.0.1:1", "127.0.0.1:2"].map(|text| text.parse().unwrap());
    let (sender, mut receiver) = mpsc::channel::<Vec<SocketAddr>>(1);
    let balancer: Balancer<SocketAddr> = Balancer::new(Policy::RoundRobin).unwrap();
    balancer.follow(stream::poll_fn(move |context| receiver.poll_recv(context)));
    assert_eq!(balancer.ready().now_or_never(), None);
    sender.send(vec![one]).await.unwrap();
    balancer.ready().await;
    assert_eq!(*balancer.pick().unwrap(), one);
    for (snapshot, picked) in [(vec![], Err(NoBackend::Empty)), (vec![two], Ok(two))] {
        sender.send(snapshot).await.unwrap();
        pass(1).await;
        assert_eq!(balancer.pick().map(|pick| *pick), picked);
    }
    drop(balancer);
    pass(1).await;
    assert!(sender.is_closed());
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_new_stream_replaces_one_that_never_pauses_and_its_last_list_stays() {
    let balancer: Balancer<String> = Balancer::new(Policy::RoundRobin).unwrap();
    balancer.follow(stream::repeat(["old".to_owned()]));
    balancer.ready().await;
    balancer.follow(stream::iter(["first", "last"]).map(|name| [Backend::new(name.to_owned())]));
    pass(1).await;
    assert_eq!(balancer.pick().unwrap().name(), "last");
}

#[test]
fn background_work_runs_without_a_runtime() {
    let balancer: Balancer<usize> = Balancer::new(Policy::RoundRobin).unwrap();
    balancer.follow(stream::iter([[3]]));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let ready = async { tokio::time::timeout(std::time::Duration::from_secs(30), balancer.ready()).await };
    runtime.block_on(ready).unwrap();
    assert_eq!(next(&balancer), 3);
}
