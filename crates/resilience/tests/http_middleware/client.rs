use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::{Router, body::Body, routing::put};
use http::{Request, Response, StatusCode};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use quorate_resilience::circuit_breaker::BreakerConfig;
use quorate_resilience::http_middleware::{ByStatus, ClientLayer, ReplayService};
use quorate_resilience::pipeline::Judge;
use quorate_resilience::retry::Hint;
use quorate_resilience::{Breaker, Outcome, Stages, Verdict};
use tokio::time::Instant;
use tower::{Layer, ServiceExt, service_fn};

use super::serve;

fn layered_hyper() -> ReplayService<Client<HttpConnector, Body>, Body> {
    ClientLayer::new().with_body(Body::new).layer(Client::builder(TokioExecutor::new()).build_http())
}

type Headers = &'static [(&'static str, &'static str)];

fn response(status: u16, headers: Headers) -> Response<Body> {
    let builder = Response::builder().status(status);
    headers
        .iter()
        .fold(builder, |builder, (name, value)| builder.header(*name, *value))
        .body(Body::empty())
        .expect("valid")
}

/// Sends a request to a server that always gives one answer, or none. Returns the attempts and the time
/// taken.
async fn attempts(request: http::request::Builder, answer: Option<(u16, Headers)>) -> (u32, Duration) {
    let (count, start) = (Arc::new(AtomicU32::new(0)), Instant::now());
    let counter = count.clone();
    let server = service_fn(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        async move {
            let Some((status, headers)) = answer else { return std::future::pending().await };
            Ok::<_, Infallible>(response(status, headers))
        }
    });
    let client = ClientLayer::new().with_body(Body::new).layer(server);
    let result = client.oneshot(request.body(Body::empty()).expect("valid")).await;
    assert_eq!(result.ok().map(|response| response.status().as_u16()), answer.map(|(status, _)| status));
    (count.load(Ordering::Relaxed), start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn only_transient_statuses_are_retried() {
    for status in 200..600 {
        let is_transient = matches!(status, 408 | 429 | 500 | 502..=504 | 506..);
        let (made, _) = attempts(Request::get("/"), Some((status, &[]))).await;
        assert_eq!(made, if is_transient { 3 } else { 1 }, "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_idempotent_requests_are_repeated() {
    for answer in [Some((503, &[][..])), Some((429, &[("retry-after", "1")]))] {
        for method in ["GET", "HEAD", "OPTIONS", "TRACE", "PUT", "DELETE"] {
            assert_eq!(attempts(Request::builder().method(method), answer).await.0, 3, "{method}");
        }
        for method in ["POST", "PATCH", "CONNECT", "CUSTOM"] {
            assert_eq!(attempts(Request::builder().method(method), answer).await.0, 1, "{method}");
        }
        assert_eq!(attempts(Request::post("/").header("idempotency-key", "7"), answer).await.0, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_request_has_the_whole_time_for_one_attempt() {
    assert_eq!(attempts(Request::get("/"), None).await, (1, Duration::from_secs(30)));
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_obeyed() {
    let cases: [(Headers, _); 5] = [
        (&[("retry-after", "4")], (3, 8)),
        (
            &[("retry-after", "Sun, 06 Nov 1994 08:49:40 GMT"), ("date", "Sun, 06 Nov 1994 08:49:37 GMT")],
            (3, 6),
        ),
        (&[("retry-after", "Sun, 06 Nov 1994 08:49:40 GMT")], (3, 0)),
        (&[("retry-after", "soon")], (3, 0)),
        (&[("retry-after", "3600")], (1, 0)),
    ];
    for (headers, expected) in cases {
        let (made, took) = attempts(Request::get("/"), Some((503, headers))).await;
        assert_eq!((made, took.as_secs()), expected, "{headers:?}");
    }
}

#[tokio::test]
async fn a_retry_through_hyper_sends_the_body_again() {
    let count = Arc::new(AtomicU32::new(0));
    let handler = move |body: String| async move {
        let is_first = count.fetch_add(1, Ordering::Relaxed) == 0;
        (if is_first { StatusCode::BAD_GATEWAY } else { StatusCode::OK }, [("x-body", body)])
    };
    let url = serve(Router::new().route("/", put(handler))).await;
    let request = Request::put(url).body("payload".to_owned()).unwrap();
    let response = tokio::spawn(layered_hyper().oneshot(request)).await.unwrap().unwrap();
    assert_eq!(response.status(), 200);
    assert_eq!(response.headers()["x-body"], "payload");
}

#[tokio::test]
async fn a_post_is_retried_if_the_connection_is_refused() {
    // The port stays reserved, but nothing listens on it.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let request =
        Request::post(format!("http://{}/", socket.local_addr().unwrap())).body(String::new()).unwrap();
    let error = layered_hyper().oneshot(request).await.unwrap_err();
    assert_eq!((error.attempts(), error.outcome()), (3, Outcome::NotDone));
    assert_eq!(quorate_core::HasOutcome::outcome(&error), Outcome::NotDone);
}

#[tokio::test(start_paused = true)]
async fn bad_requests_do_not_open_the_breaker_that_all_methods_share() {
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).unwrap());
    let server = service_fn(async |request: Request<Body>| {
        Ok::<_, Infallible>(response(request.uri().path()[1..].parse().unwrap(), &[]))
    });
    let layer = ClientLayer::with_stages(Stages::new().breaker(breaker)).unwrap();
    let client = layer.with_body(Body::new).layer(server);
    for status in [400, 401, 404, 501].repeat(20).into_iter().chain([500; 80]) {
        let post = Request::post(format!("/{status}")).body(Body::empty()).unwrap();
        assert!(client.clone().oneshot(post).await.is_ok());
    }
    let error = client.oneshot(Request::get("/200").body(Body::empty()).unwrap()).await.unwrap_err();
    assert!(error.downcast_ref::<quorate_resilience::error::Rejected>().is_some());
}

#[tokio::test(start_paused = true)]
async fn an_added_circuit_breaker_keeps_the_retries_and_the_time_limit_and_counts_both() {
    use quorate_resilience::clock::{Clock, TokioClock};

    let short = ClientLayer::with_timeout(Duration::from_secs(2)).unwrap();
    for (layer, limit) in [(ClientLayer::new(), 30), (short, 2)] {
        let breaker = Arc::new(Breaker::new(BreakerConfig::default()).unwrap());
        let failures = || breaker.counts(TokioClock::new().now()).failed;
        let layer = layer.add_stages(Stages::new().breaker(breaker.clone())).unwrap();
        let server = service_fn(async |request: Request<Body>| {
            if request.uri().path() == "/hang" {
                std::future::pending::<()>().await;
            }
            Ok::<_, Infallible>(response(503, &[]))
        });
        let client = layer.with_body(Body::new).layer(server);
        let send =
            |request: http::request::Builder| client.clone().oneshot(request.body(Body::empty()).unwrap());

        let start = Instant::now();
        assert!(send(Request::get("/hang")).await.unwrap_err().is_timeout());
        assert_eq!((start.elapsed().as_secs(), failures()), (limit, 1));
        assert_eq!(send(Request::get("/")).await.unwrap().status(), 503);
        assert_eq!(failures(), 1 + 3);
        assert_eq!(send(Request::post("/")).await.unwrap().status(), 503);
        assert_eq!(failures(), 1 + 3 + 1);

        let start = Instant::now();
        assert!(send(Request::get("/hang").header("grpc-timeout", "40S")).await.unwrap_err().is_timeout());
        assert_eq!(start.elapsed().as_secs(), 40);

        breaker.force_open(TokioClock::new().now());
        for request in [Request::get("/"), Request::post("/").header("content-type", "application/grpc")] {
            assert_eq!(send(request).await.unwrap_err().outcome(), Outcome::NotDone);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn anyhow_and_the_alternate_form_each_print_a_timeout_once() {
    let server = service_fn(|_: Request<Body>| std::future::pending::<Result<Response<Body>, Infallible>>());
    let client = ClientLayer::new().with_body(Body::new).layer(server);
    let error = client.oneshot(Request::new(Body::empty())).await.unwrap_err();
    let alternate = format!("{error:#}");
    assert_eq!(alternate.matches("timed out after 30s").count(), 1, "{alternate}");
    assert_eq!(format!("{:#}", anyhow::Error::from(error)), alternate);
}

#[test]
fn grpc_statuses_are_classified() {
    let judge = |headers| ByStatus.judge(&Ok::<_, ()>(response(200, headers)));
    assert_eq!(judge(&[("grpc-status", "0")]), Verdict::Success);
    assert_eq!(judge(&[("grpc-status", "5")]), Verdict::IGNORE);
    assert!(matches!(judge(&[("grpc-status", "13")]), Verdict::Failure(failure) if !failure.is_for_load()));
    let cases: [(Headers, _); 2] = [
        (
            &[("grpc-status", "14"), ("grpc-retry-pushback-ms", "20")],
            Hint::Exactly(Duration::from_millis(20)),
        ),
        (&[("grpc-status", "8"), ("grpc-retry-pushback-ms", "x")], Hint::Stop),
    ];
    for (headers, hint) in cases {
        assert!(matches!(judge(headers), Verdict::Failure(failure) if failure.hint() == Some(hint)));
    }
}
