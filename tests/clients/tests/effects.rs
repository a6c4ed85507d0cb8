//! A call takes effect once, and its result says so, beside redirects and duplicates.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use quorate_balance::Client;
use quorate_balance::client::ClientConfig;
use quorate_example_gateway::{Gateway, Server};
use quorate_resilience::Outcome;
use quorate_resilience::http_middleware::{ClientError, ClientLayer};
use tokio::time::{Instant, sleep};
use tower::{Layer, ServiceExt, service_fn};

use crate::comparison::{compare_all, exclusive, pay};
use crate::repeats::{Reply, Subject, reply};
use crate::scripted::step_clock_later_by;
use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

fn redirect(code: u16, address: &str) -> Response<Body> {
    let response = Response::builder().status(code).header("location", format!("http://{address}/"));
    response.body(Body::empty()).unwrap()
}

/// Takes an order, and redirects to `target`.
async fn shop(code: u16, target: &str) -> (String, Count) {
    let count = Count::default();
    let counter = count.clone();
    let target = target.to_owned();
    let app = Router::new().fallback(async move |_: Bytes| {
        counter.add();
        redirect(code, &target)
    });
    (serve(app).await, count)
}

/// Sends an order through the layer or the balanced client.
async fn order(is_layer: bool, method: Method, address: &str, body: &'static str) -> ClientError {
    let http = reqwest_client();
    let request = http.request(method, format!("http://{address}/")).body(body).build().unwrap();
    if is_layer {
        return ClientLayer::new().layer(http).oneshot(request).await.unwrap_err();
    }
    Client::builder().reqwest(http).backends([address]).unwrap().execute(request).await.unwrap_err()
}

async fn assert_delivered_once(method: Method, code: u16) {
    let (_socket, down) = refusing();
    for is_layer in [false, true] {
        for body in ["", "one book"] {
            let (address, count) = shop(code, &down).await;
            let error = order(is_layer, method.clone(), &address, body).await;
            let found = (error.outcome(), count.get());
            assert_eq!(found, (Outcome::Unknown, 1), "{method} {body:?}, {code}, layer: {is_layer}");
        }
    }
}

#[tokio::test]
async fn a_post_whose_307_or_308_leads_to_a_refused_connection_is_sent_once() {
    assert_delivered_once(Method::POST, 307).await;
    assert_delivered_once(Method::POST, 308).await;
}

/// Only a POST becomes a GET after these.
#[tokio::test]
async fn a_patch_whose_301_or_302_leads_to_a_refused_connection_is_sent_once() {
    assert_delivered_once(Method::PATCH, 301).await;
    assert_delivered_once(Method::PATCH, 302).await;
}

#[tokio::test]
async fn a_put_that_was_redirected_is_not_reported_as_unsent() {
    let (_socket, down) = refusing();
    for is_layer in [false, true] {
        let (address, _) = shop(307, &down).await;
        assert_eq!(order(is_layer, Method::PUT, &address, "one book").await.outcome(), Outcome::Unknown);
    }
}

#[tokio::test]
async fn a_redirected_post_is_sent_once_by_a_middleware_that_builds_its_own_request() {
    let (_socket, down) = refusing();
    let (address, count) = shop(303, &down).await;
    let http = reqwest_client();
    let post = http.post(format!("http://{address}/")).body("one book").build().unwrap();
    let signing = service_fn(move |request: reqwest::Request| {
        let body = request.body().unwrap().as_bytes().unwrap().to_vec();
        let response = http.post(request.url().clone()).body(body).send();
        async move {
            let _original = request;
            response.await
        }
    });
    let error = ClientLayer::new().layer(signing).oneshot(post).await.unwrap_err();
    assert_eq!((error.outcome(), count.get()), (Outcome::Unknown, 1));
}

/// So many requests in one task use up its budget, and Tokio then makes it yield.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_posts_of_a_busy_task_count_as_unsent() {
    let (_socket, down) = refusing();
    let port = down.rsplit(':').next().unwrap();
    let named = crate::tls::reqwest().resolve("orders.test", down.parse().unwrap()).build().unwrap();
    let http2 = crate::tls::reqwest().http2_prior_knowledge().build().unwrap();
    for (http, host) in [(reqwest_client(), "127.0.0.1"), (named, "orders.test"), (http2, "127.0.0.1")] {
        let client = ClientLayer::new().layer(http.clone());
        let posts = (0..200).map(async |_| {
            let post = http.post(format!("http://{host}:{port}/")).body("one book").build().unwrap();
            client.clone().oneshot(post).await.unwrap_err().outcome()
        });
        assert_eq!(join_all(posts).await, [Outcome::NotDone; 200], "{host}");
    }
}

#[tokio::test]
async fn a_refused_post_fails_over_through_reqwest() {
    let (_socket, down) = refusing();
    let (up, count) = echo().await;
    let client = round_robin().reqwest(reqwest_client()).backends([down, up]).unwrap();
    for _ in 0..20 {
        assert_eq!(client.send(post("a")).await.unwrap().status(), 200);
    }
    assert_eq!(count.get(), 20);
}

/// After a stall, the hedge gets the resource first. The first attempt then sees the hedge's effect.
#[tokio::test(start_paused = true)]
async fn a_queued_write_that_meets_the_effect_of_its_hedge() {
    for code in [404, 412] {
        compare_all(async |stack| pay(stack, exclusive(12 * SECOND, 5 * SECOND, code)).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_write_whose_hedge_is_told_to_go_elsewhere() {
    for is_layer in [false, true] {
        for code in [307, 308] {
            let count = Count::default();
            let subject = Subject::new(is_layer, &["a", "b"], move |_, _| {
                reply(if count.add() == 0 { Reply(12, 200) } else { Reply(0, code) })
            });
            assert_eq!(subject.call(Method::PUT, "/").await, Some(200), "{code}, layer: {is_layer}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_has_its_answer_starts_no_further_hedge() {
    for is_layer in [false, true] {
        let count = Count::default();
        let counter = count.clone();
        let subject = Subject::new(is_layer, &["a", "b", "c"], move |_, _| {
            counter.add();
            reply(Reply(12, 409))
        });
        let start = Instant::now();
        assert_eq!(subject.call(Method::PUT, "/").await, Some(409));
        assert_eq!((start.elapsed().as_secs(), count.get()), (22, 2), "layer: {is_layer}");
    }
}

/// `replay_limit` says what is kept for a retry, and must not hide an upload from the timer.
#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_long_upload_within_the_replay_limit_restarts_the_timer() {
    let clock = step_clock_later_by(SECOND / 50);
    let address = serve(Router::new().fallback(async |mut body: Body| {
        let mut bytes = 0;
        while let Some(Ok(frame)) = body.frame().await {
            let length = frame.into_data().unwrap().len();
            // One mebibyte a second.
            sleep(SECOND * length as u32 / (1 << 20)).await;
            bytes += length;
        }
        bytes.to_string()
    }));
    let mut config = ClientConfig::default();
    config.replay_limit = 64 << 20;
    let client =
        Client::builder().config(config).reqwest(reqwest_client()).backends([address.await]).unwrap();
    let post = Request::post("/").body(Body::from(vec![0; 40 << 20])).unwrap();
    assert_eq!(text(client.send(post).await.unwrap().into_body()).await, (40 << 20).to_string());
    clock.abort();
}

/// A gateway and its admin listener.
struct Proxy {
    front: Server,
    admin: Server,
    http: reqwest::Client,
}

impl Proxy {
    async fn start(backends: &[String], keys: &str) -> Self {
        let routes = "routes = [{ name = 'all', upstream = 'app' }]";
        let config = format!("{routes}\n[upstreams.app]\nbackends = {backends:?}\n{keys}");
        let gateway = Gateway::new(&config.parse().unwrap()).unwrap();
        let any_port = ([127, 0, 0, 1], 0).into();
        let front = gateway.serve(any_port).await.unwrap();
        let admin = gateway.serve_admin(any_port).await.unwrap();
        Self { front, admin, http: reqwest_client() }
    }

    async fn call(&self, method: Method, path: &str) -> u16 {
        let request = self.http.request(method, format!("http://{}{path}", self.front.address()));
        request.send().await.unwrap().status().as_u16()
    }

    async fn retries(&self) -> u32 {
        let response = self.http.get(format!("http://{}/metrics", self.admin.address())).send().await;
        let metrics = response.unwrap().text().await.unwrap();
        let line = metrics.lines().find(|line| line.starts_with("gateway_retries_total")).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn the_gateway_sends_no_hedge_to_an_ejected_backend() {
    step_clock_later_by(SECOND / 50);
    let (bad, count) = answering(|_, _| status(500)).await;
    let slow = axum::routing::get(async || sleep(15 * SECOND).await);
    let good = serve(Router::new().route("/slow", slow).fallback(async || ())).await;
    let proxy = Proxy::start(&[bad, good], "policy = 'round_robin'").await;
    while count.get() < 5 {
        proxy.call(Method::POST, "/").await;
    }
    assert_eq!(proxy.call(Method::GET, "/slow").await, 200);
    assert_eq!((count.get(), proxy.retries().await), (5, 0));
}

#[tokio::test]
async fn the_gateway_charges_repeats_of_refused_connections_while_all_backends_refuse() {
    let (_sockets, backends): (Vec<_>, Vec<_>) = (0..20).map(|_| refusing()).unzip();
    // The breaker would hide the repeats, and a reserve would make their number depend on the time.
    let keys = "breaker = { window = { calls = 1000 }, minimum_calls = 1000 }\n\
                retry_budget = { percent = 20, reserve_per_second = 0 }";
    let proxy = Proxy::start(&backends, keys).await;
    for _ in 0..100 {
        assert_eq!(proxy.call(Method::GET, "/").await, 503);
    }
    // Each backend fails five times before the outage is known, and the budget allows 20 repeats.
    let retries = proxy.retries().await;
    assert!((20..=140).contains(&retries), "{retries}");
}

#[tokio::test]
async fn the_gateways_breaker_counts_404_as_a_success() {
    let (backend, _) = answering(|number, _| status(if number % 4 == 0 { 500 } else { 404 })).await;
    let proxy = Proxy::start(&[backend], "").await;
    for _ in 0..500 {
        assert_ne!(proxy.call(Method::POST, "/").await, 503);
    }
}
