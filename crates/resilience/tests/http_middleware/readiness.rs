use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use http::Request;
use quorate_resilience::http_middleware::ReadinessEndpoint;
use tokio::time::Instant;

use super::send;

async fn probe(endpoint: &ReadinessEndpoint) -> (u16, String) {
    let response =
        send(&Router::new().route_service("/ready", endpoint.clone()), Request::get("/ready")).await;
    let status = response.status().as_u16();
    let body = axum::body::to_bytes(response.into_body(), 1_024).await.expect("a short body");
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn a_dead_database_answers_503_until_it_recovers() {
    let is_up = Arc::new(AtomicBool::new(false));
    let database = is_up.clone();
    let ping =
        move || std::future::ready(database.load(Ordering::Relaxed).then_some(()).ok_or("no\ncache: ok"));
    let endpoint =
        ReadinessEndpoint::new().check("database", ping).check("disk", async || Ok::<_, String>(7));
    assert_eq!(probe(&endpoint).await, (503, "database: failed\ndisk: ok\n".into()));
    let detailed = endpoint.clone().with_error_details();
    assert_eq!(probe(&detailed).await.1, "database: failed: no cache: ok\ndisk: ok\n");
    is_up.store(true, Ordering::Relaxed);
    assert_eq!(probe(&endpoint).await, (200, "database: ok\ndisk: ok\n".into()));
}

#[tokio::test(start_paused = true)]
async fn hung_checks_time_out_together() {
    let hang = pending::<Result<(), String>>;
    let endpoint =
        ReadinessEndpoint::new().check("a", hang).check("b", hang).with_timeout(Duration::from_secs(2));
    let start = Instant::now();
    assert_eq!(probe(&endpoint).await, (503, "a: timed out\nb: timed out\n".into()));
    assert_eq!(start.elapsed(), Duration::from_secs(2));
}
