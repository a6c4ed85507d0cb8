//! Tells a slow request from a frozen server, where a default timeout must not end the request.
//!
//! That is so under a longer limit of the user's, and for gRPC, where a quiet stream looks like a unary call. HTTP/2 pings would
//! show whether the server runs, but servers close a connection that pings more often than each 5 minutes (gRPC proposal A8).
//! So the client sends a harmless request. Any response shows that the server runs, including 404 and `UNIMPLEMENTED`.
//!
//! A missing response proves little, because the check may wait for a worker or an HTTP/2 stream. So one failed check counts against
//! the backend and can move an idempotent request. Only minutes of them end a call, in case its transport has no keepalive.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, TE};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Uri, Version};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::TIMEOUT;
use super::body::{Replay, ReplayBody, Upload};
use super::proof::is_grpc;

/// The time for an answer to a check, and the shortest pause before one.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const AT_ONCE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long checks may fail before a call without a limit ends. The client's default keepalive acts first.
const FAILING_MAX: Duration = Duration::from_secs(330);

/// A harmless request to a server.
#[derive(Clone, Debug)]
pub struct Check {
    head: Parts,
    body: Bytes,
}

impl Check {
    /// `grpc.health.v1.Health/Check`, for the server of `uri`. `service` has at most 127 bytes.
    pub fn grpc(uri: &Uri, service: &str) -> Self {
        let mut head = head(Method::POST, uri, "/grpc.health.v1.Health/Check", Version::HTTP_2);
        head.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        head.headers.insert(TE, HeaderValue::from_static("trailers"));
        // No compression, the message's length, and field 1 as a string.
        let prefix = [0, 0, 0, 0, service.len() as u8 + 2, 0x0a, service.len() as u8];
        Self { head, body: [&prefix, service.as_bytes()].concat().into() }
    }

    /// A gRPC health check or `OPTIONS /`, for the server of this request.
    pub fn beside(request: &Parts) -> Self {
        let mut check = if is_grpc(&request.headers) {
            Self::grpc(&request.uri, "")
        } else {
            Self { head: head(Method::OPTIONS, &request.uri, "/", request.version), body: Bytes::new() }
        };
        check.head.headers.extend(request.headers.get(HOST).map(|host| (HOST, host.clone())));
        check
    }

    /// The request, and its progress.
    pub fn request(&self) -> (Request<ReplayBody>, Upload) {
        let (request, mut upload) = Replay::from_bytes(self.body.clone()).request(self.head.clone(), None);
        upload.answered();
        (request, upload)
    }
}

fn head(method: Method, server: &Uri, path: &'static str, version: Version) -> Parts {
    let (mut head, mut uri) = (Request::new(()).into_parts().0, server.clone().into_parts());
    uri.path_and_query = Some(PathAndQuery::from_static(path));
    (head.method, head.uri, head.version) = (method, Uri::from_parts(uri).unwrap_or_default(), version);
    head
}

/// Under a user's limit, only an attempt that begins this soon is checked. A server may just be slow to answer checks, and
/// the next attempt must then have the rest of the time.
pub const CHECKED_WITHIN: Duration = Duration::from_secs(10);

/// Checks a server until the request should leave it. The first check can fail after a third of `limit`, within 10 to 20 s.
///
/// A check can wait in a busy server's queue, so it fails only if there is no other sign of life. `is_suspect` is asked before
/// and after each. It gets the time since which another response would be such a sign. `moves` is called for each failed
/// check, and says whether the request goes elsewhere.
pub async fn until_unresponsive<F: Future<Output = bool>>(
    limit: Option<Duration>,
    upload: &Upload,
    is_suspect: impl Fn(Instant) -> bool,
    mut is_answered: impl FnMut() -> F,
    moves: impl Fn() -> bool,
) {
    let (sent, mut failing_since) = (Instant::now(), None);
    // An upload that advances is another sign. A stream whose caller has nothing to send gets longer.
    let due = || match upload.waiting_since(sent) {
        Some(since) => since + CHECK_TIMEOUT,
        None => upload.last_frame().unwrap_or(sent) + (TIMEOUT - CHECK_TIMEOUT),
    };
    let mut pause =
        (limit.unwrap_or_default() / 3).clamp(2 * CHECK_TIMEOUT, 4 * CHECK_TIMEOUT) - CHECK_TIMEOUT;
    loop {
        sleep(pause).await;
        while due() > Instant::now() {
            sleep_until(due()).await;
        }
        let start = Instant::now();
        let since = failing_since
            .take()
            .filter(|since| upload.last_frame() <= Some(*since))
            .unwrap_or(start - AT_ONCE);
        if is_suspect(since) {
            // A server that is shutting down refuses the check at once, and still finishes its requests.
            let result = timeout(CHECK_TIMEOUT, is_answered()).await;
            let is_alive = result.is_ok_and(|is_answered| is_answered || start.elapsed() < AT_ONCE);
            if !is_alive && due() <= start && is_suspect(since) {
                if moves() || limit.is_none() && since.elapsed() >= FAILING_MAX {
                    return;
                }
                failing_since = Some(since);
            }
        }
        pause = limit.map_or(PAUSE_MAX.min(2 * pause), |_| pause);
    }
}
