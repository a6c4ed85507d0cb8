use std::sync::Arc;
use std::time::Duration;

use axum::{Router, routing::any};
use http::{Request, Response};
use quorate_resilience::adaptive_concurrency::{AdaptiveLimiter, Aimd, AimdConfig};
use quorate_resilience::circuit_breaker::BreakerConfig;
use quorate_resilience::clock::Clock;
use quorate_resilience::http_middleware::{LoadShedLayer, RateLimitLayer};
use quorate_resilience::load_shed::{LoadShedder, ShedQueueConfig};
use quorate_resilience::rate_limit::Quota;
use quorate_resilience::{Breaker, Stages, TokioClock};
use tokio::time::{sleep, timeout};
use tower::{ServiceBuilder, ServiceExt};

use super::{grpc_request, send};

/// Two routes that take 100 ms each.
fn app(layer: LoadShedLayer) -> Router {
    let slow = any(|| sleep(Duration::from_millis(100)));
    Router::new().route("/", slow.clone()).route("/two", slow).layer(layer)
}

#[tokio::test(start_paused = true)]
async fn the_excess_over_all_routes_gets_503() {
    let app = app(LoadShedLayer::new(2).unwrap());
    let get = |path| send(&app, Request::get(path));
    let (one, two, three, grpc) =
        tokio::join!(biased; get("/"), get("/"), get("/two"), send(&app, grpc_request()));
    assert_eq!([one.status(), two.status(), three.status()], [200, 200, 503]);
    assert_eq!(three.headers()["retry-after"], "1");
    assert_eq!(grpc.headers()["grpc-status"], "14");
    assert_eq!(get("/").await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_request_frees_its_slot() {
    let app = app(LoadShedLayer::new(1).unwrap());
    assert!(timeout(Duration::from_millis(1), send(&app, Request::get("/"))).await.is_err());
    assert_eq!(send(&app, Request::get("/")).await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn stages_can_queue_and_time_out() {
    let queue = Arc::new(LoadShedder::new(1, ShedQueueConfig::default()).unwrap());
    let queued = app(LoadShedLayer::with_stages(Stages::new().shedding(queue)).unwrap());
    let (one, two) = tokio::join!(send(&queued, Request::get("/")), send(&queued, Request::get("/")));
    assert_eq!([one.status(), two.status()], [200, 200]);

    let hasty = app(LoadShedLayer::with_stages(Stages::new().timeout(Duration::from_millis(10))).unwrap());
    let response = send(&hasty, Request::get("/")).await;
    assert_eq!(response.status(), 503);
    assert!(!response.headers().contains_key("retry-after"));
}

#[tokio::test]
async fn the_inner_error_is_passed_on() {
    let fail = async |_: Request<()>| Err::<Response<()>, _>("broken");
    let service = ServiceBuilder::new().layer(LoadShedLayer::new(1).unwrap()).service_fn(fail);
    assert_eq!(service.oneshot(Request::new(())).await.unwrap_err(), "broken");
    assert_eq!(LoadShedLayer::new(0).unwrap_err().field(), "limit");
}

fn adaptive() -> Arc<AdaptiveLimiter<Aimd>> {
    Arc::new(AdaptiveLimiter::new(Aimd::new(AimdConfig::default()).expect("valid config")))
}

#[tokio::test(start_paused = true)]
async fn only_a_handlers_overload_lowers_the_adaptive_limit() {
    for (status, grpc, is_overload) in [
        (429, None, false),
        (408, None, false),
        (404, None, false),
        (200, Some(8), false),
        (200, Some(4), false),
        (200, Some(5), false),
        (503, None, true),
        (200, Some(14), true),
    ] {
        let (limiter, breaker) = (adaptive(), Arc::new(Breaker::new(BreakerConfig::default()).unwrap()));
        let layer = LoadShedLayer::with_stages(
            Stages::new().adaptive_limiter(limiter.clone()).breaker(breaker.clone()),
        );
        let service = ServiceBuilder::new().layer(layer.unwrap()).service_fn(async |_: Request<()>| {
            sleep(Duration::from_millis(1)).await;
            grpc.into_iter()
                .fold(Response::builder(), |head, code| head.header("grpc-status", code))
                .status(status)
                .body(())
        });
        for _ in 0..20 {
            service.clone().oneshot(Request::new(())).await.unwrap();
        }
        let has_failed = breaker.counts(TokioClock::new().now()).failed > 0;
        assert_eq!(limiter.limit(), if is_overload { 1 } else { 20 }, "{status} {grpc:?}");
        assert!(is_overload || !has_failed, "{status} {grpc:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_inner_layers_rejection_does_not_lower_the_adaptive_limit() {
    let limiter = adaptive();
    let app = app(LoadShedLayer::new(1).unwrap())
        .layer(RateLimitLayer::per_key(Quota::per_second(1, 2).unwrap(), |_| Some("all")))
        .layer(LoadShedLayer::with_stages(Stages::new().adaptive_limiter(limiter.clone())).unwrap());
    let get = || send(&app, Request::get("/"));
    let (one, two, three) = tokio::join!(biased; get(), get(), get());
    assert_eq!([one.status(), two.status(), three.status()], [200, 503, 429]);
    assert_eq!(limiter.limit(), 20);
}
