//! A balanced, retrying HTTP and gRPC client (feature `client`).
//!
//! ```no_run
//! use quorate_balance::Client;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let orders = Client::builder().health_check("/healthz").backends(["orders-1:8080", "orders-2:8080"])?;
//! let response = orders.get("/orders/7").await?;
//! # Ok(()) }
//! ```
//!
//! The [manual](crate::manual::client) has recipes for discovery, reqwest, tonic and TLS.

mod attempt;
mod body;
mod builder;
mod call;
mod config;
mod endpoint;
mod health;
mod race;
mod standing;
mod transport;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::header::HOST;
use http::{Request, Response};
use http_body::Body;
use quorate_driver::handle::{Events, Handle, Stop, Unhealthy, Watch};
use quorate_resilience::http_middleware::internal::{self, Replay, Summary};
#[cfg(feature = "reqwest")]
pub use quorate_resilience::http_middleware::reqwest;
pub use quorate_resilience::http_middleware::{ClientError, ReplayBody};
use tower_service::Service;
pub use {http, hyper_util};

pub use self::body::ResponseBody;
pub use self::builder::Builder;
use self::call::Shared;
pub use self::config::ClientConfig;
pub use self::endpoint::Endpoint;
pub use self::transport::Connector;
use crate::Balancer;
use crate::handle::{BalancerEvent, BalancerStatus};

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// An HTTP and gRPC client for one service, with load balancing, health checks, timeouts and retries.
///
/// Clones are cheap and share the backends, connections and retry budget. It is a tower service, so a
/// generated tonic client takes it as its channel. See the [module documentation](self) for an example.
///
/// - An idempotent request is retried after an error, a timeout or a transient status, on another backend if
///   there is one. Any other request is retried only with proof that it was not sent.
/// - If a read is slow, another attempt starts beside it. That [hedge](crate::manual::client#hedges) ends the
///   call with any answer that is not a failure. A write is not hedged.
/// - When retries stop, the last response is returned as `Ok`, whatever its status.
/// - A request counts as in flight until its response body ends or is dropped.
///
/// # Cancel safety
///
/// Dropping a request's future cancels it. It may have taken effect.
#[doc(alias("channel", "HTTP client", "gRPC client"))]
#[derive(Clone)]
pub struct Client(Arc<Shared>);

impl Client {
    /// Starts a client with the default [`ClientConfig`], hyper's connection pool and no active health
    /// checks.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Sends a GET request for a path that starts with `/`, or for a full URI.
    ///
    /// # Errors
    ///
    /// As for [`send`](Self::send), or if `uri` is invalid.
    pub fn get(&self, uri: &str) -> BoxFuture<Result<Response<ResponseBody>, ClientError>> {
        match Request::get(uri).body(String::new()) {
            Ok(request) => self.send(request),
            Err(error) => Box::pin(std::future::ready(Err(Summary::not_started(false).because(error)))),
        }
    }

    /// Sends a request with any body.
    ///
    /// The URI's host does not select the server. It is the name for the `Host` header and for TLS. Without
    /// one, the name is the [`origin`](Builder::origin), or else the backend's address. A `Host` header of
    /// the request's own is kept, and does not change the name for TLS; the
    /// [manual](crate::manual::client#host-header-and-tls) has the exceptions.
    ///
    /// For a request that a server has received, use [`forward`](Self::forward), which does not trust the
    /// caller's scheme and host.
    ///
    /// # Errors
    ///
    /// [`ClientError`] if the last attempt got no response. Its cause may be a
    /// [`NoBackend`](crate::NoBackend). A URI such as `orders`, which has neither a scheme nor a leading `/`,
    /// is refused.
    pub fn send<B>(&self, request: Request<B>) -> BoxFuture<Result<Response<ResponseBody>, ClientError>>
    where
        B: Body<Error: Into<BoxError>> + Send + 'static,
    {
        let (head, body) = request.into_parts();
        Box::pin(self.0.clone().send(head, Replay::new(body, self.0.dialer.config.replay_limit), None))
    }

    /// Sends a request that a server has received, as a proxy does.
    ///
    /// The caller's scheme and host do not reach the backend's connection. The request gets those of the
    /// [`origin`](Builder::origin), or the backend's address, and `X-Forwarded-Host` has the caller's host.
    /// An `Idempotency-Key` does not make it idempotent.
    ///
    /// # Errors
    ///
    /// As for [`send`](Self::send).
    pub fn forward<B>(
        &self,
        mut request: Request<B>,
    ) -> BoxFuture<Result<Response<ResponseBody>, ClientError>>
    where
        B: Body<Error: Into<BoxError>> + Send + 'static,
    {
        let authority = request.uri().authority().and_then(|authority| authority.as_str().try_into().ok());
        *request.uri_mut() = endpoint::path_of(request.uri());
        request.extensions_mut().insert(call::Forwarded);
        let headers = request.headers_mut();
        headers.remove(endpoint::X_FORWARDED_HOST);
        if let Some(host) = authority.or(headers.remove(HOST)) {
            headers.insert(endpoint::X_FORWARDED_HOST, host);
        }
        self.send(request)
    }

    /// Sends a reqwest request. Its own timeout covers all attempts and the response body.
    ///
    /// It uses this client's own connections, unless you have set [`Builder::reqwest`].
    ///
    /// # Errors
    ///
    /// As for [`send`](Self::send).
    #[cfg(feature = "reqwest")]
    pub fn execute(&self, request: reqwest::Request) -> BoxFuture<Result<reqwest::Response, ClientError>> {
        let url = request.url().clone();
        let limit = request.timeout().copied();
        let call = internal::from_reqwest(request, self.0.dialer.config.replay_limit)
            .map(|(head, body)| self.0.clone().send(head, body, limit));
        Box::pin(async move { Ok(internal::to_reqwest(call?.await?.map(reqwest::Body::wrap), url)) })
    }

    /// The balancer, to read the backends' [`status`](Balancer::status) or to [`drain`](Balancer::drain) one.
    pub fn balancer(&self) -> &Balancer<Endpoint> {
        self.0.retrier.balancer()
    }
}

/// Reports on the client's [balancer](Client::balancer). Requests are still sent after a shutdown.
impl Handle for Client {
    type Status = BalancerStatus;
    type Event = BalancerEvent;

    fn status(&self) -> BalancerStatus {
        Handle::status(self.balancer())
    }

    fn watch(&self) -> Watch<BalancerStatus> {
        self.balancer().watch()
    }

    fn events(&self) -> Events<BalancerEvent> {
        self.balancer().events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.balancer().health()
    }

    async fn shutdown(&self) -> Stop {
        self.balancer().shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.balancer().stopped().await
    }
}

/// Always ready. Without the `tonic` feature, a gRPC call's error becomes a trailers-only response, which has
/// the right status code but no source.
impl<B: Body<Error: Into<BoxError>> + Send + 'static> Service<Request<B>> for Client {
    type Response = Response<ResponseBody>;
    type Error = ClientError;
    type Future = BoxFuture<Result<Self::Response, ClientError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        if cfg!(feature = "tonic") || !internal::is_grpc(request.headers()) {
            return self.send(request);
        }
        let response = self.send(request);
        Box::pin(async move { response.await.or_else(trailers_only) })
    }
}

fn trailers_only(error: ClientError) -> Result<Response<ResponseBody>, ClientError> {
    let escape = |byte| match byte {
        b' '..=b'~' if byte != b'%' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    Response::builder()
        .header("content-type", "application/grpc")
        .header("grpc-status", if error.is_timeout() { "4" } else { "14" })
        .header("grpc-message", format!("{error:#}").bytes().map(escape).collect::<String>())
        .body(ResponseBody::default())
        .map_err(|_| error)
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(self.balancer()).finish()
    }
}
