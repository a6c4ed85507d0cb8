//! What proves that a reqwest request was not sent, and that a hedge's answer is the call's answer.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use http::{HeaderMap, Method, Response};
use http_body_util::{BodyExt, Full};
use quorate_balance::Balance;
use quorate_client_tests::{Order, OrdersClient};
use quorate_resilience::Outcome;
use quorate_resilience::http_middleware::ClientLayer;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::time::sleep;
use tonic::Code;
use tower::{BoxError, Layer, ServiceExt, service_fn};

use crate::repeats::{Reply, Subject, reply};
use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

fn order(http: &reqwest::Client, address: &str) -> reqwest::Request {
    http.post(format!("http://{address}/")).body("one book").build().unwrap()
}

/// Takes each order, and redirects to `target`.
async fn redirecting(target: &str) -> (String, Count) {
    let count = Count::default();
    let counter = count.clone();
    let target = format!("http://{target}/");
    let app = Router::new().fallback(async move |_: Bytes| {
        counter.add();
        axum::response::Redirect::temporary(&target)
    });
    (serve(app).await, count)
}

#[tokio::test]
async fn a_post_that_a_middleware_has_sent_before_it_tries_a_standby_is_sent_once() {
    let (_socket, down) = refusing();
    let (primary, count) = answering(|_, _| status(500)).await;
    let http = reqwest_client();
    let post = order(&http, &primary);
    let fallback = service_fn(move |request: reqwest::Request| {
        let http = http.clone();
        let standby = format!("http://{down}/");
        async move {
            let body = request.body().unwrap().as_bytes().unwrap().to_vec();
            http.post(request.url().clone()).body(body.clone()).send().await?;
            http.post(standby).body(body).send().await
        }
    });
    let error = ClientLayer::new().layer(fallback).oneshot(post).await.unwrap_err();
    assert_eq!((error.outcome(), count.get()), (Outcome::Unknown, 1));
}

/// The middleware blocks, as if its thread were preempted until the other task has finished.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_redirected_post_that_another_task_has_finished_is_sent_once() {
    let (_socket, down) = refusing();
    let (address, count) = redirecting(&down).await;
    let http = reqwest_client();
    let post = order(&http, &address);
    let spawning = service_fn(move |request| {
        let (sender, receiver) = mpsc::channel();
        tokio::spawn(http.execute(request).map(move |result| sender.send(result).unwrap()));
        async move { receiver.recv().unwrap() }
    });
    let error = ClientLayer::new().layer(spawning).oneshot(post).await.unwrap_err();
    assert_eq!((error.outcome(), count.get()), (Outcome::Unknown, 1));
}

#[tokio::test]
async fn an_answered_post_is_sent_once_if_a_middlewares_next_call_is_refused() {
    let (address, count) = echo().await;
    let http = reqwest_client();
    let post = order(&http, &address);
    let auditing = service_fn(move |request| {
        let response = http.execute(request);
        async move {
            response.await?;
            let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
            Err::<reqwest::Response, BoxError>(refused.into())
        }
    });
    let error = ClientLayer::new().layer(auditing).oneshot(post).await.unwrap_err();
    assert_eq!((error.outcome(), count.get()), (Outcome::Unknown, 1));
}

/// Gives each name two addresses, from another thread as the system's resolver does.
struct Resolver(std::net::SocketAddr);

impl Resolve for Resolver {
    fn resolve(&self, _: Name) -> Resolving {
        let address = self.0;
        Box::pin(async move {
            let addresses = tokio::task::spawn_blocking(move || [address; 2]).await?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

async fn assert_named_posts_are_unsent() {
    let (_socket, down) = refusing();
    let host = down.replace("127.0.0.1", "orders.test");
    let resolver = Arc::new(Resolver(down.parse().unwrap()));
    for builder in [crate::tls::reqwest(), crate::tls::reqwest().http2_prior_knowledge()] {
        let builder = builder.dns_resolver(resolver.clone()).connect_timeout(20 * SECOND);
        let http = builder.timeout(25 * SECOND).build().unwrap();
        let client = ClientLayer::new().layer(http.clone());
        let posts = (0..20).map(|_| client.clone().oneshot(order(&http, &host)));
        for result in join_all(posts).await {
            assert_eq!(result.unwrap_err().outcome(), Outcome::NotDone);
        }
    }
}

#[tokio::test]
async fn refused_posts_to_a_host_name_count_as_unsent_on_one_thread() {
    assert_named_posts_are_unsent().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_posts_to_a_host_name_count_as_unsent_on_several_threads() {
    assert_named_posts_are_unsent().await;
    tokio::spawn(assert_named_posts_are_unsent()).await.unwrap();
}

#[tokio::test]
async fn a_refused_post_counts_as_unsent_behind_a_middleware_that_waits_first() {
    let (_socket, down) = refusing();
    let http = reqwest_client();
    let post = order(&http, &down);
    let waiting = service_fn(move |request| {
        let http = http.clone();
        async move {
            tokio::spawn(async {}).await.unwrap();
            http.execute(request).await
        }
    });
    let error = ClientLayer::new().layer(waiting).oneshot(post).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::NotDone);
}

#[tokio::test(start_paused = true)]
async fn only_a_success_replaces_the_answer_that_waits_for_a_hedge() {
    for is_layer in [false, true] {
        for (code, expected) in [(307, 404), (422, 404), (500, 404), (204, 204)] {
            let count = Count::default();
            let subject = Subject::new(is_layer, &["a", "b"], move |_, _| {
                reply(if count.add() == 0 { Reply(12, 404) } else { Reply(5, code) })
            });
            assert_eq!(subject.call(Method::DELETE, "/").await, Some(expected), "{code}, layer: {is_layer}");
        }
    }
}

/// The status that a gRPC attempt gets after so many seconds.
#[derive(Clone, Copy, Debug)]
struct After(u32, Code);

const STUCK: After = After(1000, Code::Ok);

/// Backends that answer as `script` says for the attempt's number.
fn grpc_subject(is_layer: bool, script: impl Fn(u32) -> After + Send + Sync + 'static) -> Subject {
    let count = Count::default();
    Subject::new(is_layer, &["a", "b"], move |_, _| {
        let After(seconds, code) = script(count.add());
        Box::pin(async move {
            sleep(seconds * SECOND).await;
            let response = Response::builder().header("content-type", "application/grpc");
            if code != Code::Ok {
                return Ok(response.header("grpc-status", code as i32).body(Body::empty()).unwrap());
            }
            let trailers = HeaderMap::from_iter([("grpc-status".try_into().unwrap(), 0.into())]);
            let body = Full::new(Bytes::from_static(&[0; 5])).with_trailers(async { Some(Ok(trailers)) });
            Ok(response.body(Body::new(body)).unwrap())
        })
    })
}

/// Makes a call with an `idempotency-key` through a generated client. Under the layer, `is_read` also
/// declares it idempotent.
async fn grpc_call(subject: &Subject, is_read: bool) -> Code {
    let mut request = tonic::Request::new(Order { id: 7 });
    request.set_timeout(30 * SECOND);
    request.metadata_mut().insert("idempotency-key", "1".parse().unwrap());
    let result = match subject {
        Subject::Client(client) => OrdersClient::new(client.clone()).place(request).await,
        Subject::Layer(balancer, layer) => {
            let layer = layer.clone().with_body(Body::new);
            let layer = if is_read { layer.idempotent_if(|_| true) } else { layer };
            OrdersClient::new(layer.layer(Balance::http(balancer.clone()))).place(request).await
        }
    };
    result.map_or_else(|status| status.code(), |_| Code::Ok)
}

async fn grpc_race(is_layer: bool, is_read: bool, first: After, hedge: After) -> Code {
    let subject =
        grpc_subject(is_layer, move |number| *[first, hedge].get(number as usize).unwrap_or(&STUCK));
    grpc_call(&subject, is_read).await
}

const CONFLICTS: [Code; 4] = [Code::NotFound, Code::AlreadyExists, Code::FailedPrecondition, Code::Aborted];

#[tokio::test(start_paused = true)]
async fn a_grpc_write_holds_the_error_of_its_hedge() {
    for is_layer in [false, true] {
        for code in CONFLICTS.into_iter().chain([Code::Internal, Code::Unavailable]) {
            let found = grpc_race(is_layer, false, After(12, Code::Ok), After(0, code)).await;
            assert_eq!(found, Code::Ok, "{code:?}, layer: {is_layer}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_queued_grpc_write_that_meets_the_effect_of_its_hedge() {
    for is_layer in [false, true] {
        for code in CONFLICTS {
            let found = grpc_race(is_layer, false, After(12, code), After(5, Code::Ok)).await;
            assert_eq!(found, Code::Ok, "{code:?}, layer: {is_layer}");
            for hedge in [After(5, Code::Internal), STUCK] {
                let found = grpc_race(is_layer, false, After(12, code), hedge).await;
                assert_eq!(found, code, "{hedge:?}, layer: {is_layer}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_grpc_read_takes_a_hedges_answer_unless_that_backend_lacks_the_method() {
    let slow = After(12, Code::Ok);
    assert_eq!(grpc_race(true, true, slow, After(0, Code::NotFound)).await, Code::NotFound);
    assert_eq!(grpc_race(true, true, slow, After(0, Code::Unimplemented)).await, Code::Ok);
}

/// How many hedges an empty bucket pays for after 30 calls, of which each third ends with `code` and the
/// others with `NotFound`.
async fn hedges_after(is_layer: bool, code: Code) -> u32 {
    let next = Arc::new(std::sync::Mutex::new(STUCK));
    let script = next.clone();
    let count = Count::default();
    let counter = count.clone();
    let subject = grpc_subject(is_layer, move |_| {
        counter.add();
        *script.lock().unwrap()
    });
    join_all((0..20).map(|_| grpc_call(&subject, false))).await;
    sleep(3600 * SECOND).await;
    for code in [Code::NotFound, Code::NotFound, code].repeat(10) {
        *next.lock().unwrap() = After(0, code);
        grpc_call(&subject, false).await;
    }
    *next.lock().unwrap() = STUCK;
    let before = count.get();
    join_all((0..20).map(|_| grpc_call(&subject, false))).await;
    count.get() - before - 20
}

#[tokio::test(start_paused = true)]
async fn only_grpc_successes_refill_the_hedge_tokens() {
    for is_layer in [false, true] {
        assert_eq!(hedges_after(is_layer, Code::NotFound).await, 0, "layer: {is_layer}");
        assert_eq!(hedges_after(is_layer, Code::Ok).await, 1, "layer: {is_layer}");
    }
}
