use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::{Router, routing::any};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use quorate_resilience::adaptive_concurrency::{AdaptiveLimiter, Aimd, AimdConfig};
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
use quorate_resilience::circuit_breaker::BreakerConfig;
use quorate_resilience::clock::Clock;
use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
use quorate_resilience::http_middleware::{ByStatus, LoadShedLayer};
use quorate_resilience::load_shed::{LoadShedder, ShedQueueConfig};
use quorate_resilience::middleware::PipelineLayer;
use quorate_resilience::{Breaker, Pipeline, Stages, TokioClock};
use tokio::time::sleep;
use tower::{ServiceBuilder, ServiceExt};

use super::{hyper_client, send, serve};
use crate::fixture::{SECOND, budget, millis, retries};

/// Each response takes 10 ms, and its body stays open until it is read.
fn app(stages: Stages) -> Router {
    let answer = |status| {
        any(async move || {
            sleep(millis(10)).await;
            (status, "body")
        })
    };
    let routes =
        Router::new().route("/", answer(StatusCode::OK)).route("/missing", answer(StatusCode::NOT_FOUND));
    let layer = LoadShedLayer::with_stages(stages).expect("valid stages").until_body_ends();
    routes.route("/broken", answer(StatusCode::INTERNAL_SERVER_ERROR)).layer(layer)
}

fn bulkhead(limit: u32) -> Arc<Bulkhead> {
    Arc::new(Bulkhead::new(BulkheadConfig { limit, ..BulkheadConfig::default() }).expect("valid config"))
}

fn adaptive(config: AimdConfig) -> Arc<AdaptiveLimiter<Aimd>> {
    Arc::new(AdaptiveLimiter::new(Aimd::new(config).expect("valid config")))
}

#[tokio::test(start_paused = true)]
async fn each_concurrency_limit_counts_an_open_body() {
    let timed = || Stages::new().timeout(SECOND);
    for stages in [
        timed().bulkhead(bulkhead(1)),
        timed().queued_bulkhead(bulkhead(1)),
        timed().shedding(Arc::new(LoadShedder::new(1, ShedQueueConfig::default()).unwrap())),
        timed().adaptive_limiter(adaptive(AimdConfig { initial: 1, most: 1, ..AimdConfig::default() })),
    ] {
        let app = app(stages.clone());
        for (path, status, is_read) in
            [("/", 200, true), ("/", 200, false), ("/missing", 404, true), ("/broken", 500, true)]
        {
            let mut open = send(&app, Request::get(path)).await;
            assert_eq!(open.status(), status, "{stages:?}");
            assert_eq!(send(&app, Request::get("/")).await.status(), 503, "{stages:?} {path}");
            if is_read {
                open.body_mut().collect().await.unwrap();
                assert_eq!(send(&app, Request::get("/")).await.status(), 200, "{stages:?} {path}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_is_not_server_latency() {
    let limiter = adaptive(AimdConfig::default());
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).unwrap());
    let queue = Arc::new(LoadShedder::new(1, ShedQueueConfig::default()).unwrap());
    let app = app(Stages::new()
        .timeout(SECOND)
        .shedding(queue)
        .adaptive_limiter(limiter.clone())
        .breaker(breaker.clone()));
    for turn in 0..50 {
        let open = send(&app, Request::get("/")).await;
        assert_eq!(open.status(), 200);
        assert!(turn > 0 || breaker.counts(TokioClock::new().now()).total == 1);
        sleep(10 * SECOND).await;
        assert_eq!(open.collect().await.unwrap().to_bytes(), "body");
    }
    assert_eq!((limiter.limit(), limiter.in_flight()), (20, 0));
}

#[tokio::test(start_paused = true)]
async fn an_adaptive_limit_gets_its_sample_at_the_head() {
    let limiter = adaptive(AimdConfig { initial: 1, ..AimdConfig::default() });
    let _open = send(&app(Stages::new().adaptive_limiter(limiter.clone())), Request::get("/")).await;
    assert_eq!((limiter.limit(), limiter.in_flight()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_holds_the_permits_of_the_winning_request_only() {
    let levels = [bulkhead(9), bulkhead(9), bulkhead(9)];
    let hedge =
        HedgePolicy::new(HedgeConfig { most: millis(100), ..HedgeConfig::default() }, budget(100, 100));
    let stages = Stages::new()
        .idempotent()
        .bulkhead(levels[0].clone())
        .retry(retries(2, budget(100, 100)))
        .bulkhead(levels[1].clone())
        .hedge(Arc::new(hedge.unwrap()))
        .bulkhead(levels[2].clone());
    let layer = PipelineLayer::new(Arc::new(Pipeline::new("test", TokioClock::new(), stages).unwrap()));
    let sent = AtomicU32::new(0);
    // The first attempt fails, and the second loses to its hedge.
    let service =
        ServiceBuilder::new().layer(layer.classify(ByStatus).until_body_ends()).service_fn(|()| async {
            let mut response = Response::new(String::from("body"));
            match sent.fetch_add(1, Ordering::Relaxed) {
                0 => *response.status_mut() = StatusCode::BAD_GATEWAY,
                1 => sleep(SECOND).await,
                _ => {}
            }
            Ok::<_, Infallible>(response)
        });
    let response = service.oneshot(()).await.unwrap();
    let in_use = || levels.each_ref().map(|level| level.in_use());
    assert_eq!((sent.load(Ordering::Relaxed), in_use()), (3, [1, 1, 1]));
    drop(response);
    assert_eq!(in_use(), [0, 0, 0]);
}

#[tokio::test]
async fn a_served_response_keeps_its_length_and_frees_its_permit() {
    let layer = LoadShedLayer::new(1).unwrap().until_body_ends();
    let url = serve(Router::new().route("/", any(async || "body")).layer(layer)).await;
    let client = hyper_client();
    for method in ["GET", "HEAD", "GET"] {
        let request = Request::builder().method(method).uri(&url).body(String::new()).unwrap();
        let response = client.request(request).await.unwrap();
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-length"], "4");
        response.collect().await.unwrap();
    }
}
