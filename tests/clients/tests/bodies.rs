//! Streamed request and response bodies.

use std::sync::Mutex;
use std::time::Duration;

use axum::body::Body;
use futures_util::FutureExt;
use http::{Request, Response};
use http_body_util::BodyExt;
use quorate_balance::client::ClientConfig;
use quorate_balance::{BackendState, Client};
use quorate_resilience::Outcome;
use quorate_resilience::retry::NoRetry;
use tokio::time::{Instant, sleep};

use crate::support::*;

#[tokio::test]
async fn a_body_is_replayed_up_to_the_limit() {
    for (limit, expected) in [(6, (200, 2)), (5, (503, 1))] {
        let (address, count) =
            answering(|number, body| (status(if number == 0 { 503 } else { 200 }).status(), body)).await;
        let mut config = ClientConfig::default();
        config.replay_limit = limit;
        let client = Client::builder().config(config).backends([address]).unwrap();
        let chunks = futures_util::stream::iter(["abc", "def"].map(std::io::Result::Ok));
        let response = client.send(Request::put("/").body(Body::from_stream(chunks)).unwrap()).await.unwrap();
        assert_eq!((response.status().as_u16(), count.get()), expected);
        assert_eq!(text(response).await, "abcdef");
    }
}

#[tokio::test]
async fn a_post_above_the_limit_fails_over_if_nothing_was_read() {
    let ((_socket, down), (up, _)) = (refusing(), echo().await);
    let mut config = ClientConfig::from(quorate_balance::Policy::RoundRobin);
    config.replay_limit = 0;
    let client = Client::builder().config(config).backends([down, up]).unwrap();
    for _ in 0..2 {
        assert_eq!(text(client.send(post("one book")).await.unwrap()).await, "one book");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_continues_a_stream_and_aborts_the_abandoned_upload() {
    let (count, abandoned) = (Count::default(), Log::default());
    let log = abandoned.clone();
    let client = mock(Client::builder(), move |_, request| {
        let (number, log, mut body) = (count.add(), log.clone(), request.into_body());
        async move {
            if number > 0 {
                return Response::new(Body::new(body));
            }
            body.frame().await;
            log.lock().unwrap().push(body);
            status(503)
        }
    });
    let (sender, body) = stream();
    sender.send(Ok("before ")).await.unwrap();
    let response = client.backends(["a:1", "b:1"]).unwrap().send(Request::put("/").body(body).unwrap()).await;
    sender.send(Ok("after")).await.unwrap();
    drop(sender);
    let mut first = abandoned.lock().unwrap().remove(0);
    assert!(first.frame().await.unwrap().is_err());
    assert_eq!(text(response.unwrap()).await, "before after");
}

fn reading_all() -> Client {
    let client = mock(round_robin(), |_, request| async { Response::new(text(request).await.into()) });
    client.backends(["a:1", "b:1"]).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_outlasts_the_timeouts() {
    let (sender, body) = stream();
    let response = tokio::spawn(reading_all().send(Request::post("/").body(body).unwrap()));
    for _ in 0..4 {
        sleep(Duration::from_secs(20)).await;
        sender.send(Ok("x")).await.unwrap();
    }
    drop(sender);
    assert_eq!(text(response.await.unwrap().unwrap()).await, "xxxx");
}

#[tokio::test(start_paused = true)]
async fn a_stalled_upload_times_out_and_is_no_fault_of_the_backend() {
    let client = reading_all();
    for _ in 0..12 {
        let ((_sender, body), start) = (stream(), Instant::now());
        assert!(client.send(Request::post("/").body(body).unwrap()).await.unwrap_err().is_timeout());
        assert_eq!(start.elapsed().as_secs(), 30);
        assert!(client.balancer().status().iter().all(|backend| backend.state == BackendState::Healthy));
    }
}

#[tokio::test]
async fn a_failed_upload_is_not_retried_and_is_no_fault_of_the_backend() {
    let client = round_robin().backends([echo().await.0, echo().await.0]).unwrap();
    for _ in 0..12 {
        let (sender, body) = stream();
        sender.send(Err(std::fmt::Error.into())).await.unwrap();
        let error = client.send(Request::put("/").body(body).unwrap()).await.unwrap_err();
        assert_eq!((error.attempts(), error.not_retried()), (1, Some(NoRetry::Once)));
    }
    assert!(client.balancer().status().iter().all(|backend| backend.state == BackendState::Healthy));
}

fn answering_once(config: ClientConfig, body: Body) -> Client {
    let body = Mutex::new(Some(body));
    let answer = move |_: &str, _| std::future::ready(Response::new(body.lock().unwrap().take().unwrap()));
    mock(Client::builder().config(config), answer).backends(["a:1"]).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_request_counts_until_its_response_ends() {
    let (sender, body) = stream();
    let client = answering_once(ClientConfig::default(), body);
    let mut response = client.get("/").await.unwrap();
    let drain = client.balancer().drain("a:1").unwrap();
    assert!(tokio::time::timeout(Duration::from_secs(3600), response.frame()).await.is_err());
    assert!(drain.idle().now_or_never().is_none());
    drop(sender);
    assert!(response.frame().await.is_none());
    assert!(drain.idle().now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_silent_stream_ends_at_its_idle_timeout() {
    let ((_sender, body), mut config) = (stream(), ClientConfig::default());
    config.stream_idle_timeout = Duration::from_secs(60);
    let error = answering_once(config, body).get("/").await.unwrap().collect().await.unwrap_err();
    assert_eq!((error.is_timeout(), error.outcome()), (true, Outcome::Unknown));
}

#[tokio::test(start_paused = true)]
async fn concurrent_attempts_share_a_stream_as_hedges_do() {
    let (sender, body) = stream();
    let replay = quorate_resilience::http_middleware::internal::Replay::new(body, 100);
    let (attempts, _uploads): (Vec<_>, Vec<_>) = (0..3).map(|_| replay.start()).unzip();
    let mut readers: Vec<_> = attempts.into_iter().map(|body| tokio::spawn(text(body))).collect();
    sender.send(Ok("a")).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    // The stream holds the waker of the reader that polled it last.
    readers.pop().unwrap().abort();
    sender.send(Ok("b")).await.unwrap();
    drop(sender);
    for reader in readers {
        assert_eq!(tokio::time::timeout(Duration::from_secs(1), reader).await.unwrap().unwrap(), "ab");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_frame_may_take_long_while_the_backend_reads_it() {
    let client = mock(round_robin(), |_, request| async {
        let (mut body, mut bytes) = (request.into_body(), 0);
        while let Some(frame) = http_body_util::BodyExt::frame(&mut body).await {
            let length = frame.unwrap().into_data().unwrap().len();
            tokio::time::sleep(std::time::Duration::from_micros(10 * length as u64)).await;
            bytes += length;
        }
        status(if bytes == 4 << 20 { 200 } else { 400 })
    });
    let request =
        http::Request::post("/").body(http_body_util::Full::new(bytes::Bytes::from(vec![7; 4 << 20])));
    assert_eq!(client.backends(["a:1"]).unwrap().send(request.unwrap()).await.unwrap().status(), 200);
}
