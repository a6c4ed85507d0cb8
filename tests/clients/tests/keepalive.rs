//! What ends the gRPC calls and streams of a frozen server.

use std::future::pending;
use std::time::Duration;

use axum::body::Body;
use futures_util::FutureExt;
use futures_util::future::try_join;
use http::{Request, Response};
use http_body_util::BodyExt;
use quorate_balance::client::ClientConfig;
use quorate_balance::{Balance, Client};
use quorate_resilience::http_middleware::ClientLayer;
use tokio::time::{sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};

use crate::scripted::step_clock;
use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

/// Opens a response stream for a connection's first request. After 1 s it answers nothing, including pings.
async fn stops_after_one_head() -> String {
    raw(async |stream| {
        let mut connection = h2::server::handshake(stream).await.unwrap();
        let mut open = Vec::new();
        let serve = async {
            while let Some(Ok((request, mut respond))) = connection.accept().await {
                let body = open.is_empty().then(|| respond.send_response(Response::new(()), false));
                open.push((request, respond, body));
            }
        };
        let _ = timeout(SECOND, serve).await;
        pending::<()>().await;
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn the_default_keepalive_ends_a_sole_stream_whose_connection_has_left_the_pool() {
    step_clock();
    for is_replaced in [false, true] {
        let client = Client::builder().backends([stops_after_one_head().await]).unwrap();
        let mut body = client.send(grpc(None, Body::empty())).await.unwrap().into_body();
        if is_replaced {
            timeout(2 * SECOND, client.send(grpc(None, Body::empty()))).await.unwrap_err();
        }
        timeout(330 * SECOND, body.frame()).await.unwrap().unwrap().unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn a_keepalive_timeout_uses_an_attempt() {
    step_clock();
    let mut config = ClientConfig::default();
    config.attempts = 1;
    let client = Client::builder().config(config).idempotent_if(|_| true);
    let client = client.backends([stops_after_one_head().await]).unwrap();
    client.send(grpc(None, Body::empty())).await.unwrap();
    sleep(2 * SECOND).await;
    let error = client.send(grpc(None, Body::empty())).await.unwrap_err();
    assert_eq!((error.attempts(), error.is_timeout()), (1, true));
}

#[tokio::test(start_paused = true)]
async fn rare_answers_to_other_requests_keep_a_quiet_call_open() {
    let answer = |is_quiet| async move { if is_quiet { pending().await } else { status(200) } };
    let balancer = mock_backends(&["a"], move |_, request| answer(request.uri() != "/other"));
    let service = ClientLayer::new().with_body(Body::new).layer(Balance::new(balancer));
    let quiet = tokio::spawn(service.clone().oneshot(grpc(None, Body::empty())));
    for _ in 0..10 {
        sleep(200 * SECOND).await;
        service.clone().oneshot(Request::get("/other").body(Body::empty()).unwrap()).await.unwrap();
    }
    assert!(!quiet.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_long_call_stays_open_on_a_server_that_is_slow_for_others_too() {
    let respond = async |is_long| {
        sleep(if is_long { 600 } else { 6 } * SECOND).await;
        status(200)
    };
    let client = mock(round_robin(), move |_, request| respond(request.uri().path() == "/shop.Orders/Get"));
    let channel = Mock::new(service_fn(move |request: Request<_>| {
        respond(request.uri() == "/shop.Orders/Get").map(Ok)
    }));
    let (client, layered) =
        (client.backends(["a:1"]).unwrap(), ClientLayer::new().with_body(Body::new).layer(channel));
    let others = async {
        loop {
            sleep(12 * SECOND).await;
            let other = || Request::new(Body::empty());
            tokio::try_join!(client.send(other()), layered.clone().oneshot(other())).unwrap();
        }
    };
    let long = || grpc(None, Body::empty());
    tokio::select! {
        _ = others => {}
        result = try_join(client.send(long()), layered.clone().oneshot(long())) => drop(result.unwrap()),
    }
}
