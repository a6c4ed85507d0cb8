//! The tower layer, on one axum router for each node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use http::{Request, Response, StatusCode};
use quorate_resilience::http_middleware::RateLimitLayer;
use quorate_resilience::rate_limit::Quota;
use tower::ServiceExt;

use super::{Fleet, KEY};
use crate::fixture::SECOND;

async fn send(app: &Router, path: &str, user: &str) -> Response<Body> {
    let request = Request::get(path).header("x-user", user).body(Body::empty()).unwrap();
    tokio::spawn(app.clone().oneshot(request)).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_client_has_one_quota_on_all_nodes() {
    let quota = Quota::new(1, 60 * SECOND, 5).unwrap();
    let fleet = Fleet::new(quota);
    let served = Arc::new(AtomicU32::new(0));
    let mut apps = Vec::new();
    for limiter in &fleet.limiters {
        let layer = RateLimitLayer::per_key(quota, |request| request.headers.get("x-user").cloned())
            .exempt(|request| request.uri.path() == "/ready")
            .with_quota_headers()
            .distributed(limiter.clone());
        let served = Arc::clone(&served);
        let count = move || {
            served.fetch_add(1, Ordering::Relaxed);
            async {}
        };
        apps.push(
            Router::new().route("/", get(count)).route("/ready", get(async || ())).layer(layer.unwrap()),
        );
    }

    for (app, remaining) in apps.iter().zip([4, 3, 2, 1, 0]) {
        let response = send(app, "/", KEY).await;
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()["ratelimit"], format!("\"1-per-60s\";r={remaining};t=60"));
    }
    assert!(fleet.limiters[0].check(KEY).await.is_err(), "the layer and `check` share the key");
    for app in &apps {
        let response = send(app, "/", KEY).await;
        assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(response.headers()["retry-after"], "60");
        assert_eq!(send(app, "/ready", KEY).await.status(), StatusCode::OK);
    }
    assert_eq!(served.load(Ordering::Relaxed), 5);
    assert_eq!(send(&apps[0], "/", "bob").await.status(), StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_layer_with_another_quota_is_refused() {
    let fleet = Fleet::new(Quota::per_second(1, 1).unwrap());
    let layer = RateLimitLayer::per_ip(Quota::per_second(2, 2).unwrap(), |peer: &SocketAddr| *peer);
    assert_eq!(layer.distributed(fleet.limiters[0].clone()).unwrap_err().field(), "quota");
}

#[tokio::test(start_paused = true)]
async fn the_local_and_the_distributed_layer_apply_and_report_the_plan_of_a_client() {
    let free = Quota::new(1, 60 * SECOND, 1).unwrap();
    let pro = Quota::new(6, 60 * SECOND, 3).unwrap();
    let layer = || {
        RateLimitLayer::per_key(free, |request| request.headers.get("x-user").cloned()).with_quota_headers()
    };
    let routes = Router::new().route("/", get(async || ()));
    let fleet = Fleet::new(free);
    let local = layer();
    let apps = [
        routes.clone().layer(local.clone()),
        routes.layer(layer().distributed(fleet.limiters[0].clone()).unwrap()),
    ];
    local.set_key_quota(KEY, pro).unwrap();
    for limiter in &fleet.limiters {
        limiter.set_key_quota(KEY, pro).unwrap();
    }
    for app in &apps {
        for (status, remaining) in [(200, 2), (200, 1), (200, 0), (429, 0)] {
            let response = send(app, "/", KEY).await;
            assert_eq!(response.status(), status);
            assert_eq!(response.headers()["ratelimit"], format!("\"6-per-60s\";r={remaining};t=10"));
        }
        assert_eq!(send(app, "/", "bob").await.headers()["ratelimit"], "\"1-per-60s\";r=0;t=60");
    }
}

#[tokio::test(start_paused = true)]
async fn a_plan_on_the_layer_reaches_its_distributed_limiter_or_is_refused() {
    let free = Quota::new(1, 60 * SECOND, 1).unwrap();
    let fleet = Fleet::new(free);
    fleet.ready().await;
    let limiter = &fleet.limiters[fleet.owner()];
    let layer = RateLimitLayer::per_key(free, |request| request.headers.get("x-user").cloned());
    layer.clone().distributed(limiter.clone()).unwrap();
    layer.set_key_quota(KEY, Quota::new(2, 60 * SECOND, 2).unwrap()).unwrap();
    limiter.check(KEY).await.unwrap();
    limiter.check(KEY).await.unwrap();
    assert_eq!(layer.distributed(limiter.clone()).unwrap_err().field(), "key quotas");
}
