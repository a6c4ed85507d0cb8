//! Tells a quiet gRPC call from a frozen server.
//!
//! A streaming call may wait for its response head without limit, and looks like a unary one. HTTP/2 pings would show
//! whether the server runs, but servers close a connection that pings more often than each 5 minutes (gRPC proposal A8).
//! So the client sends a health check. Any response shows that the server runs, including `UNIMPLEMENTED`.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, TE};
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Uri, Version};
use tokio::time::{Instant, sleep, timeout};

use super::ATTEMPT_TIMEOUT;
use super::body::ReplayBody;

const AT_ONCE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// A `grpc.health.v1.Health/Check` request to the server of `uri`. `service` has at most 127 bytes.
pub fn grpc_health_check(uri: &Uri, service: &str) -> Request<ReplayBody> {
    // No compression, the message's length, and field 1 as a string.
    let prefix = [0, 0, 0, 0, service.len() as u8 + 2, 0x0a, service.len() as u8];
    let mut request = Request::new(Bytes::from([&prefix, service.as_bytes()].concat()).into());
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::from_static("/grpc.health.v1.Health/Check"));
    *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    (*request.method_mut(), *request.version_mut()) = (Method::POST, Version::HTTP_2);
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    request
}

/// Returns once the server has not answered a health check in 5 s. The first is sent after 5 s.
///
/// `is_answered` sends the check to the server of the call to `uri`.
pub async fn until_unresponsive<F: Future<Output = bool>>(
    uri: Uri,
    mut is_answered: impl FnMut(Request<ReplayBody>) -> F,
) {
    let mut pause = ATTEMPT_TIMEOUT / 2;
    loop {
        sleep(pause).await;
        let (start, check) = (Instant::now(), is_answered(grpc_health_check(&uri, "")));
        // A server that is shutting down refuses the check at once, and still finishes its calls.
        if !timeout(ATTEMPT_TIMEOUT / 2, check)
            .await
            .is_ok_and(|is_answered| is_answered || start.elapsed() < AT_ONCE)
        {
            return;
        }
        pause = PAUSE_MAX.min(2 * pause);
    }
}
