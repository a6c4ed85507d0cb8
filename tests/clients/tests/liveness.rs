//! Liveness checks, which distinguish a busy server from a frozen one when no default timeout applies.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::future::join_all;
use http::{Method, Request};
use http_body_util::BodyExt;
use quorate_balance::client::ClientConfig;
use quorate_balance::{Balance, Balancer, Client, Policy};
use quorate_client_tests::{Order, OrdersClient};
use quorate_resilience::http_middleware::{ClientLayer, ReplayLayer};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tower::{Layer, ServiceExt};

use crate::scripted::{Script, channel, scripted, step_clock};
use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

fn is_check<B>(request: &Request<B>) -> bool {
    request.method() == Method::OPTIONS || request.uri().path().ends_with("/Check")
}

fn layer() -> ReplayLayer<Body> {
    ClientLayer::new().with_body(Body::new).idempotent_if(|_| true)
}

/// A server whose checks wait behind the request. It answers `time` after the request's end.
async fn one_worker(request: Request<impl http_body::Body>, time: Duration) -> http::Response<Body> {
    if is_check(&request) {
        return pending().await;
    }
    let is_complete = request.into_body().collect().await.is_ok();
    sleep(time).await;
    status(if is_complete { 200 } else { 400 })
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_advances_needs_no_answer_to_a_check() {
    let client = mock(Client::builder(), |_, request| one_worker(request, SECOND)).backends(["a:1"]).unwrap();
    let layered =
        layer().layer(Balance::new(mock_backends(&["a"], |_, request| one_worker(request, SECOND))));
    let ((first, to_client), (second, to_layer)) = (stream(), stream());
    let (direct, layered, ()) =
        tokio::join!(client.send(grpc(None, to_client)), layered.oneshot(grpc(None, to_layer)), async move {
            for _ in 0..6 {
                sleep(20 * SECOND).await;
                first.send(Ok("part")).await.and(second.send(Ok("part")).await).unwrap();
            }
        });
    assert_eq!([direct.unwrap().status(), layered.unwrap().status()], [200; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_answers_other_requests_has_the_users_limit_and_gets_few_checks() {
    let (workers, checks) = ([20, 20].map(|count| Arc::new(Semaphore::new(count))), Count::default());
    for (requests, time) in [(1600, SECOND), (30, 45 * SECOND)] {
        let (workers, checks) = (workers.clone(), checks.clone());
        let client = mock(round_robin().timeout(60 * SECOND), move |host, request| {
            let workers = workers[usize::from(host == "a")].clone();
            let time = if is_check(&request) { (checks.add(), SECOND / 100).1 } else { time };
            async move { (workers.acquire().await, sleep(time).await, status(200)).2 }
        });
        let client = client.backends(["a:1", "b:1"]).unwrap();
        let results = join_all((0..requests).map(|_| tokio::spawn(client.get("/")))).await;
        assert!(results.into_iter().all(|result| result.unwrap().is_ok()));
    }
    assert_eq!(checks.get(), 4);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_is_not_cut_if_no_better_one_can_follow() {
    for (attempts, backends) in [(1, &["a:1", "b:1"][..]), (3, &["a:1"])] {
        let mut config = ClientConfig::default();
        (config.attempts, config.timeout) = (attempts, 60 * SECOND);
        let builder = mock(Client::builder().config(config), |_, request| one_worker(request, 45 * SECOND));
        builder.backends(backends.to_vec()).unwrap().get("/").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_leaves_a_dead_http2_connection_to_its_only_backend() {
    step_clock();
    let (server, connections) = (scripted(Script::Work, false, Log::default()).await, Count::default());
    let relay = raw(move |mut stream| {
        let (server, lifetime) = (server.clone(), if connections.add() == 0 { SECOND } else { 100 * SECOND });
        async move {
            let mut server = tokio::net::TcpStream::connect(server).await.unwrap();
            stream.set_nodelay(true).and(server.set_nodelay(true)).unwrap();
            let _ = timeout(lifetime, tokio::io::copy_bidirectional(&mut stream, &mut server)).await;
            pending::<()>().await;
        }
    });
    let client = Client::builder().idempotent_if(|_| true).backends([relay.await]).unwrap();
    for _ in 0..2 {
        let mut request = tonic::Request::new(Order { id: 7 });
        request.set_timeout(30 * SECOND);
        OrdersClient::new(client.clone()).get(request).await.unwrap();
        sleep(2 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_layer_checks_the_connection_of_a_backend_that_has_left_the_list() {
    step_clock();
    let start = async |script| format!("http://{}", scripted(script, false, Log::default()).await);
    let (frozen, working) = (start(Script::Freeze).await, start(Script::Work).await);
    let balancer = Balancer::new(Policy::RoundRobin).unwrap();
    balancer.update_with(["a"], |_: &str| channel(&frozen)).unwrap();
    let layer = ClientLayer::new().with_body(tonic::body::Body::new).idempotent_if(|_| true);
    let mut orders = OrdersClient::new(layer.layer(Balance::new(balancer.clone())));
    let (result, ()) = tokio::join!(timeout(11 * SECOND, orders.place(Order { id: 7 })), async {
        sleep(SECOND).await;
        for names in [vec!["b"], vec!["a", "b"]] {
            balancer.update_with(names, |_: &str| channel(&working)).unwrap();
        }
    });
    result.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn failed_checks_eject_a_backend_and_leave_its_quiet_calls_open() {
    let answer = |is_frozen| async move { if is_frozen { pending().await } else { status(200) } };
    let client = mock(round_robin(), move |host, _| answer(host == "a")).backends(["a:1", "b:1"]).unwrap();
    let balancer = mock_backends(&["a", "b"], move |name, _| answer(name == "a"));
    let service = ClientLayer::new().with_body(Body::new).layer(Balance::new(balancer.clone()));
    for _ in 0..10 {
        tokio::spawn(client.send(grpc(None, Body::empty())));
        tokio::spawn(service.clone().oneshot(grpc(None, Body::empty())));
    }
    sleep(11 * SECOND).await;
    assert_eq!([ejected(client.balancer()), ejected(&balancer)], [["a:1"], ["a"]]);
    sleep(100 * SECOND).await;
    assert_eq!([client.balancer().status()[0].in_flight, balancer.status()[0].in_flight], [5; 2]);
}

#[tokio::test(start_paused = true)]
async fn later_calls_avoid_the_connection_of_a_failed_check() {
    let transports = Count::default();
    let client = round_robin().transport(move |_| {
        let is_dead = transports.add() == 0;
        tower::service_fn(move |request| async move {
            Ok::<_, tower::BoxError>(if is_dead {
                one_worker(request, 300 * SECOND).await
            } else {
                status(200)
            })
        })
    });
    let client = client.backends(["a:1"]).unwrap();
    let quiet = tokio::spawn(client.send(grpc(None, Body::empty())));
    sleep(11 * SECOND).await;
    timeout(SECOND, client.send(grpc(None, Body::empty()))).await.unwrap().unwrap();
    quiet.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_layer_retries_after_a_late_freeze_within_the_deadline() {
    let (start, calls) = (Instant::now(), Count::default());
    let balancer = mock_backends(&["a", "b"], move |_, request| {
        let is_silent = if is_check(&request) { start.elapsed() > 20 * SECOND } else { calls.add() == 0 };
        async move { if is_silent { pending().await } else { status(200) } }
    });
    layer().layer(Balance::new(balancer)).oneshot(grpc(Some("120S"), Body::empty())).await.unwrap();
    assert_eq!(start.elapsed(), 35 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn passed_checks_do_not_keep_a_backend_with_stuck_handlers_in_service() {
    let balancer = mock_backends(&["a", "b", "c"], |name, request| {
        let is_stuck = name == "a" && !is_check(&request);
        async move { if is_stuck { pending().await } else { status(200) } }
    });
    let service = layer().layer(Balance::new(balancer.clone()));
    for _ in 0..150 {
        tokio::spawn(service.clone().oneshot(grpc(Some("30S"), Body::empty())));
        sleep(SECOND / 3).await;
    }
    assert_eq!(ejected(&balancer), ["a"]);
}
