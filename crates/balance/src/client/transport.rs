//! The connections to one backend.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::uri::Authority;
use http::{Request, Response, Uri, Version};
use http_body::Body;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connection, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate_resilience::http_middleware::internal::timed_out;
use tokio::net::TcpStream;
use tower_service::Service;

use super::{BoxError, BoxFuture, ClientConfig, ReplayBody};

pub(super) type Incoming = UnsyncBoxBody<Bytes, BoxError>;
pub(super) type Sending = BoxFuture<Result<Response<Incoming>, BoxError>>;

/// The default of gRPC proposal A8.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends requests to one backend.
pub(super) struct Transport(Box<dyn Fn(Request<ReplayBody>) -> Sending + Send + Sync>);

/// Creates the transport for an address.
pub(super) type Connect = Arc<dyn Fn(&Authority, &ClientConfig) -> Transport + Send + Sync>;

/// A hyper connector that opens TCP connections to one backend, whatever the URI's host.
///
/// [`Builder::tls`](super::Builder::tls) wraps it in a TLS connector, which takes the server name from the URI.
#[derive(Clone, Debug)]
pub struct Connector {
    tcp: HttpConnector,
    address: Authority,
}

impl Transport {
    pub(super) fn send(&self, request: Request<ReplayBody>) -> Sending {
        self.0(request)
    }

    pub(super) fn from_service<S, B>(service: S) -> Self
    where
        S: Service<Request<ReplayBody>, Response = Response<B>, Error: Into<BoxError>, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self(Box::new(move |request| {
            let mut service = service.clone();
            Box::pin(async move {
                poll_fn(|cx| service.poll_ready(cx)).await.map_err(Into::into)?;
                Ok(service.call(request).await.map_err(Into::into)?.map(erase))
            })
        }))
    }

    /// Two pools: requests of version 2, which include gRPC calls, need HTTP/2 even without TLS to negotiate it.
    pub(super) fn from_connector<C>(connector: C, config: &ClientConfig) -> Self
    where
        C: Service<Uri, Error: Into<BoxError>, Future: Send> + Clone + Send + Sync + 'static,
        C::Response: hyper::rt::Read + hyper::rt::Write + Connection + Unpin + Send,
    {
        let connector = Timed { connector, limit: config.connect_timeout.min(config.attempt_timeout / 2) };
        let mut builder = Client::builder(TokioExecutor::new());
        let keepalive = Some(config.keepalive_interval).filter(|interval| !interval.is_zero());
        builder.http2_keep_alive_interval(keepalive).http2_keep_alive_timeout(KEEPALIVE_TIMEOUT);
        let any = builder.timer(TokioTimer::new()).pool_timer(TokioTimer::new()).build(connector.clone());
        let http2 = builder.http2_only(true).build(connector);
        Self(Box::new(move |request| {
            let response = if request.version() == Version::HTTP_2 { &http2 } else { &any }.request(request);
            Box::pin(async move { Ok(response.await?.map(erase)) })
        }))
    }
}

fn erase(body: impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static) -> Incoming {
    body.map_err(Into::into).boxed_unsync()
}

impl Connector {
    pub(super) fn new(address: &Authority) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        // Ends a silent stream whose host has gone.
        tcp.set_keepalive(Some(Duration::from_secs(30)));
        Self { tcp, address: address.clone() }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let uri = Uri::builder().scheme("http").authority(self.address.clone()).path_and_query("/").build();
        let connecting = uri.map(|uri| self.tcp.call(uri));
        Box::pin(async move { Ok(connecting?.await?) })
    }
}

/// Limits the whole of connecting. hyper's own limit leaves out name resolution and TLS.
#[derive(Clone)]
struct Timed<C> {
    connector: C,
    limit: Duration,
}

impl<C: Service<Uri, Error: Into<BoxError>, Future: Send + 'static>> Service<Uri> for Timed<C> {
    type Response = C::Response;
    type Error = BoxError;
    type Future = BoxFuture<Result<C::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.connector.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let limit = self.limit;
        let connecting = tokio::time::timeout(limit, self.connector.call(uri));
        Box::pin(async move { connecting.await.map_err(|_| timed_out(limit))?.map_err(Into::into) })
    }
}
