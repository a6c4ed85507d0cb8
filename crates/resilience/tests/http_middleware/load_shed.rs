use std::sync::Arc;
use std::time::Duration;

use axum::{Router, routing::any};
use http::{Request, Response};
use quorate_resilience::http_middleware::LoadShedLayer;
use quorate_resilience::{ShedLine, ShedQueueConfig, Stages};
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
    let queue = Arc::new(ShedLine::new(1, ShedQueueConfig::default()).unwrap());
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
    assert_eq!(LoadShedLayer::new(0).unwrap_err().field, "limit");
}
