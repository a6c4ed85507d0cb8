//! Where an idempotent call goes after a failed liveness check.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;

use axum::body::Body;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http::{Request, Response, Version};
use quorate_balance::client::ReplayBody;
use quorate_balance::{Backend, Balance, Balancer, Policy};
use quorate_resilience::http_middleware::{ClientLayer, ReplayService};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tower::{Layer, ServiceExt, service_fn};

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

async fn answer(is_frozen: bool) -> Response<Body> {
    if is_frozen { pending().await } else { status(200) }
}

fn backend(role: &'static str) -> Mock {
    Mock::new(service_fn(move |_| async move {
        match role {
            "down" => Err(io::Error::from(ErrorKind::ConnectionRefused).into()),
            _ => Ok(answer(role == "frozen").await),
        }
    }))
}

/// A gRPC call that is not idempotent.
fn write() -> Request<Body> {
    let mut call = grpc(None, Body::empty());
    *call.uri_mut() = "/bad".parse().unwrap();
    call
}

fn layered(balancer: &Balancer<Mock>) -> ReplayService<Balance<Mock, Request<Body>>, Body> {
    let layer = ClientLayer::new().with_body(Body::new).idempotent_if(|head| head.uri != "/bad");
    layer.layer(Balance::new(balancer.clone()))
}

#[tokio::test(start_paused = true)]
async fn a_call_moves_to_a_backend_that_arrives_later() {
    let lists = stream::iter([(0, "frozen:1"), (12, "good:1")]).then(async |(after, address)| {
        sleep(after * SECOND).await;
        [address]
    });
    let client = mock(round_robin().idempotent_if(|_| true), |host, _| answer(host == "frozen"));
    let client = client.follow::<&str, _>(lists).unwrap();
    timeout(30 * SECOND, client.send(grpc(None, Body::empty()))).await.unwrap().unwrap();

    let balancer = Balancer::new(Policy::RoundRobin).unwrap();
    balancer.update_with(["frozen"], backend).unwrap();
    let call = tokio::spawn(layered(&balancer).oneshot(grpc(None, Body::empty())));
    sleep(12 * SECOND).await;
    balancer.update_with(["good"], backend).unwrap();
    timeout(18 * SECOND, call).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn refused_connections_do_not_use_up_the_moves() {
    // The backends take these roles in the order of their first requests.
    let connector = || {
        let seen = Log::<String>::default();
        move |name: String| {
            let seen = seen.clone();
            Mock::new(service_fn(move |request| {
                let mut seen = seen.lock().unwrap();
                if !seen.contains(&name) {
                    seen.push(name.clone());
                }
                let position = seen.iter().position(|other| *other == name).unwrap();
                backend(["down", "down", "frozen", "good"][position]).oneshot(request)
            }))
        }
    };
    let names = ["a:1", "b:1", "c:1", "d:1"];
    for deadline in [None, Some("60S")] {
        let connect = connector();
        let client = round_robin().idempotent_if(|_| true).transport(move |address| {
            connect(address.to_string()).map_request(|request: Request<ReplayBody>| request.map(Body::new))
        });
        let call = client.backends(names).unwrap().send(grpc(deadline, Body::empty()));
        timeout(21 * SECOND, call).await.unwrap().unwrap();

        let (balancer, connect) = (Balancer::new(Policy::RoundRobin).unwrap(), connector());
        balancer.update_with(names, |name: &str| connect(name.into())).unwrap();
        timeout(21 * SECOND, layered(&balancer).oneshot(grpc(deadline, Body::empty())))
            .await
            .unwrap()
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn many_calls_move_to_a_backend_with_old_errors() {
    let respond = async |is_frozen, is_bad| match is_bad {
        true => status(if is_frozen { 200 } else { 500 }),
        false => answer(is_frozen).await,
    };
    let bad = || Request::post("/bad").body(Body::empty()).unwrap();
    for deadline in [None, Some("60S")] {
        let balancer =
            mock_backends(&["a", "b"], move |name, request| respond(name == "a", request.uri() == "/bad"));
        let client = round_robin().idempotent_if(|head| head.uri != "/bad");
        let client = mock(client, move |host, request| respond(host == "a", request.uri().path() == "/bad"));
        let (client, service) = (client.backends(["a:1", "b:1"]).unwrap(), layered(&balancer));
        for _ in 0..4 {
            client.send(bad()).await.unwrap();
            service.clone().oneshot(bad()).await.unwrap();
        }
        sleep(600 * SECOND).await;
        let calls = (0..100).map(async |_| {
            let request = || grpc(deadline, Body::empty());
            tokio::try_join!(client.send(request()), service.clone().oneshot(request())).unwrap();
        });
        timeout(21 * SECOND, join_all(calls)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_does_not_leave_a_busy_backend_for_an_ejected_one() {
    let client = mock(round_robin().idempotent_if(|head| head.uri == "/read"), |host, request| {
        let (is_frozen, is_slow) = (host == "b", request.uri().path() != "/shop.Orders/Get");
        async move {
            sleep(u32::from(is_slow) * 15 * SECOND).await;
            answer(is_frozen).await
        }
    });
    let client = client.backends(["a:1", "b:1"]).unwrap();
    for _ in 0..12 {
        tokio::spawn(client.send(grpc(None, Body::empty())));
    }
    sleep(11 * SECOND).await;
    assert_eq!(ejected(client.balancer()), ["b:1"]);
    let mut read = grpc(None, Body::empty());
    *read.uri_mut() = "/read".parse().unwrap();
    timeout(16 * SECOND, client.send(read)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn equally_busy_backends_are_not_ejected() {
    let balancer = mock_backends(&["a", "b", "c"], |_, _| async {
        sleep(20 * SECOND).await;
        status(200)
    });
    let service = ClientLayer::new().with_body(Body::new).layer(Balance::new(balancer.clone()));
    let results = join_all((0..15).map(|_| service.clone().oneshot(grpc(None, Body::empty())))).await;
    assert!(results.iter().all(Result::is_ok));
    assert!(ejected(&balancer).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_call_moves_past_a_silent_backend() {
    for shift in 0..3 {
        let balancer = mock_backends(&["a", "b", "c"], |name, _| answer(name != "c"));
        let client = round_robin().idempotent_if(|head| head.uri != "/bad");
        let client = mock(client, |host, _| answer(host != "c"));
        let (client, service) = (client.backends(["a:1", "b:1", "c:1"]).unwrap(), layered(&balancer));
        for _ in 0..3 {
            tokio::spawn(client.send(write()));
            tokio::spawn(service.clone().oneshot(write()));
        }
        sleep(11 * SECOND).await;
        (0..shift).for_each(|_| drop((balancer.pick(), client.balancer().pick())));
        let read = || grpc(Some("20S"), Body::empty());
        tokio::try_join!(client.send(read()), service.oneshot(read())).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_moves_to_a_backend_whose_last_call_was_given_up_long_ago() {
    let balancer = mock_backends(&["a", "b"], |name, request| answer(name == "a" || request.uri() == "/bad"));
    join_all((0..2).map(|_| timeout(2 * SECOND, layered(&balancer).oneshot(write())))).await;
    sleep(600 * SECOND).await;
    // The next call then goes to a.
    while balancer.pick().unwrap().name() != "b" {}
    layered(&balancer).oneshot(grpc(Some("60S"), Body::empty())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_budget_ends_no_call_that_has_left_a_paused_backend() {
    let standby = Backend::from("down:1").with_priority(1);
    for (backends, deadline) in [(vec!["a:1".into()], Some("60S")), (vec!["a:1".into(), standby], None)] {
        let resumes = Instant::now() + 25 * SECOND;
        let client = round_robin().idempotent_if(|_| true).transport(move |address| {
            let is_down = address.host() == "down";
            service_fn(move |request: Request<ReplayBody>| async move {
                if is_down {
                    sleep(SECOND / 500).await;
                    return Err(io::Error::from(ErrorKind::ConnectionRefused));
                } else if request.uri().path() != "/bad" {
                    sleep_until(resumes).await;
                }
                Ok(Response::builder().version(Version::HTTP_2).body(Body::empty()).unwrap())
            })
        });
        let client = client.backends::<&str>(backends).unwrap();
        client.send(write()).await.unwrap();
        let results = join_all((0..500).map(|_| client.send(grpc(deadline, Body::empty())))).await;
        assert!(results.iter().all(Result::is_ok));
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_moves_counts_once_against_its_backend() {
    let balancer = mock_backends(&["a", "b"], |name, _| answer(name == "a"));
    join_all((0..6).map(|_| layered(&balancer).oneshot(grpc(None, Body::empty())))).await;
    assert!(ejected(&balancer).is_empty());
}
