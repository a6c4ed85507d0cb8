//! An HTTP client that never retries, and waits for conditions.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::LOCATION;
use axum::http::{Request, StatusCode};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use tokio::time::{Instant, sleep, timeout};

pub(super) const WAIT_MAX: Duration = Duration::from_secs(90);

pub(super) struct Client(legacy::Client<HttpConnector, Body>);

impl Client {
    pub(super) fn new() -> Self {
        Self(legacy::Client::builder(TokioExecutor::new()).retry_canceled_requests(false).build_http())
    }

    /// Returns the body of a success, the location of a redirect, or a description of the failure.
    pub(super) async fn send(
        &self,
        address: SocketAddr,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<String, String> {
        let uri = format!("http://{address}{path}");
        let failed = |error: &dyn Debug| format!("{method} {uri}: {error:?}");
        let request = Request::builder().method(method).uri(&uri).body(Body::from(body.to_owned())).unwrap();
        let response = timeout(WAIT_MAX, self.0.request(request)).await.map_err(|error| failed(&error))?;
        let (head, body) = response.map_err(|error| failed(&error))?.into_parts();
        let body = to_bytes(Body::new(body), usize::MAX).await.map_err(|error| failed(&error))?;
        let body = String::from_utf8_lossy(&body).into_owned();
        match head.status {
            StatusCode::OK => Ok(body),
            StatusCode::FOUND => Ok(head.headers[LOCATION].to_str().unwrap().to_owned()),
            status => Err(format!("{method} {uri}: {status} {body}")),
        }
    }
}

pub(super) async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < WAIT_MAX, "timed out waiting until {what}");
        sleep(Duration::from_millis(20)).await;
    }
}
