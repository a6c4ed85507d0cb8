//! A server for HTTP/1.1, HTTP/2 and gRPC, with or without TLS, that works or fails in a chosen way.

use std::future::{pending, ready};
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tower::{BoxError, ServiceExt, service_fn};

use crate::support::{Log, raw};
use crate::tls;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Script {
    Work,
    /// Answers with this HTTP status, or with this gRPC status.
    Fail(u16, &'static str),
    /// Answers every second request of the log with 503 or `UNAVAILABLE`.
    ShedHalf,
    /// Sends a gRPC message, and then `INTERNAL`.
    FailInTrailers,
    /// Serves this many requests, and then resets each.
    CrashAfter(usize),
    /// Answers after this many seconds.
    Wait(u64),
    /// Answers no request, including health checks.
    Freeze,
    /// The same, and after 1 s a connection answers no ping either, as in a stopped process.
    Stop,
}

/// The shortest interval that the client accepts. The ping then has 20 s.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(10);

/// Starts a server that logs its requests. It has no gRPC health service.
pub(crate) async fn scripted(script: Script, has_tls: bool, log: Log<Parts>) -> String {
    let acceptor = tls::acceptor();
    raw(move |stream| {
        let (acceptor, log) = (acceptor.clone(), log.clone());
        let service = TowerToHyperService::new(service_fn(move |request: Request<_>| {
            answer(script, request.into_parts().0, log.clone())
        }));
        let serve = async move {
            stream.set_nodelay(true)?;
            let server = Builder::new(TokioExecutor::new());
            match has_tls {
                true => server.serve_connection(TokioIo::new(acceptor.accept(stream).await?), service).await,
                false => server.serve_connection(TokioIo::new(stream), service).await,
            }
        };
        async move {
            if script != Script::Stop {
                return serve.await;
            }
            let mut serve = pin!(serve);
            let _ = timeout(Duration::from_secs(1), &mut serve).await;
            pending().await
        }
    })
    .await
}

async fn answer(script: Script, head: Parts, log: Log<Parts>) -> Result<Response<Body>, BoxError> {
    let is_grpc = head.headers.get("content-type").is_some_and(|value| value == "application/grpc");
    let response =
        Response::builder().header("content-type", if is_grpc { "application/grpc" } else { "text/plain" });
    let is_health_check = head.uri.path().ends_with("/Check");
    log.lock().unwrap().push(head);
    let count = log.lock().unwrap().len();
    let script = if script == Script::ShedHalf && count % 2 == 0 { Script::Fail(503, "14") } else { script };
    match script {
        Script::Freeze | Script::Stop => pending().await,
        _ if is_health_check => return Ok(response.header("grpc-status", "12").body(Body::empty())?),
        Script::Fail(_, code) if is_grpc => {
            return Ok(response.header("grpc-status", code).body(Body::empty())?);
        }
        Script::Fail(status, _) => return Ok(response.status(status).body(Body::empty())?),
        Script::CrashAfter(served) if count > served => return Err("the handler crashed".into()),
        Script::Wait(seconds) => sleep(Duration::from_secs(seconds)).await,
        _ => {}
    }
    let code = if script == Script::FailInTrailers { 13 } else { 0 };
    let trailers = HeaderMap::from_iter([("grpc-status".try_into()?, code.into())]);
    let message = Full::new(Bytes::from_static(&[0; 5]));
    let body = if is_grpc {
        Body::new(message.with_trailers(ready(Some(Ok(trailers)))))
    } else {
        Body::new(message)
    };
    Ok(response.body(body)?)
}

/// For tests on a paused clock with real sockets. The clock then moves in small steps, so that I/O wins over
/// timeouts.
pub(crate) fn step_clock() {
    step_clock_later_by(STEP);
}

pub(crate) const STEP: Duration = Duration::from_millis(2);

/// The same for the first second, in which connections open. Larger steps then make a long wait quick.
pub(crate) fn step_clock_later_by(step: Duration) -> JoinHandle<()> {
    let start = Instant::now();
    tokio::spawn(async move {
        loop {
            sleep(if start.elapsed().as_secs() == 0 { STEP } else { step }).await;
        }
    })
}

pub(crate) fn connector() -> hyper_rustls::HttpsConnector<HttpConnector> {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.enforce_http(false);
    tls::wrap(tcp)
}

/// Only the connector gets an https URL. If another package turns on tonic's TLS, tonic would want to add its
/// own.
pub(crate) fn channel(url: &str) -> Channel {
    let uri: Uri = url.parse().unwrap();
    let endpoint = Endpoint::from_shared(url.replace("https:", "http:")).unwrap().origin(uri.clone());
    endpoint
        .http2_keep_alive_interval(KEEPALIVE)
        .connect_with_connector_lazy(connector().map_request(move |_: Uri| uri.clone()))
}
