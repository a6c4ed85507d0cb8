use std::fmt::{self, Display};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use futures_util::StreamExt;
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body::Body;
use hyper_util::client::legacy::connect::Connection;
use quorate_driver::InvalidConfig;
use quorate_resilience::http_middleware::ByStatus;
use quorate_ring::hashing::KeyHash;
use tower_service::Service;

use super::call::Shared;
use super::endpoint::Dialer;
use super::health::HealthCheck;
use super::transport::{Connect, Transport};
use super::{BoxError, Client, ClientConfig, Connector, Endpoint, ReplayBody};
use crate::handle::{Handle, Stop};
use crate::retry::{Classifier, Retrier};
use crate::{Backend, Balancer, Error};

/// Configures a [`Client`]. [`backends`](Self::backends) or [`follow`](Self::follow) creates it.
#[must_use]
pub struct Builder {
    config: ClientConfig,
    origin: Option<String>,
    health_check: Option<Result<HealthCheck, Error>>,
    is_idempotent: fn(&Parts) -> bool,
    is_read_only: fn(&Parts) -> bool,
    classify: Classifier,
    key: fn(&Parts) -> Option<KeyHash>,
    connect: Connect,
    kind: Kind,
    /// The default scheme. It stays https if a later call replaces the TLS connector.
    scheme: Scheme,
    is_http2_only: bool,
    #[cfg(feature = "reqwest")]
    is_reqwest_direct: bool,
    #[cfg(feature = "reqwest")]
    reqwest: Option<super::reqwest::Client>,
}

/// What `connect` creates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Plain,
    Tls,
    Custom,
    Reqwest,
}

impl Builder {
    /// Replaces the configuration, including timeouts that were set before. It takes a
    /// [`Policy`](crate::Policy) too.
    pub fn config(self, config: impl Into<ClientConfig>) -> Self {
        Self { config: config.into(), ..self }
    }

    /// Sets [`ClientConfig::timeout`], the limit for all attempts and the response body.
    ///
    /// A slow attempt may take all of it, unless you also set [`attempt_timeout`](Self::attempt_timeout). It
    /// also applies to gRPC calls without a deadline, which otherwise have no limit.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config.timeout = Some(timeout);
        self
    }

    /// Sets [`ClientConfig::attempt_timeout`], which cancels an attempt whose backend is silent for so long.
    ///
    /// It replaces hedging. By default no attempt is cancelled before its call ends.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.config.attempt_timeout = Some(timeout);
        self
    }

    /// Sets the scheme and host of requests and health checks whose URI is only a path, such as
    /// `https://orders.example.com`. The host is the name for the `Host` header and for TLS, and is not
    /// resolved.
    ///
    /// An https origin also replaces the scheme and host of an http URI, so no request goes out in plain
    /// text.
    pub fn origin(self, origin: &str) -> Self {
        Self { origin: Some(origin.to_owned()), ..self }
    }

    /// Sends all requests and health checks over HTTP/2 without negotiation. By default only gRPC calls are.
    #[doc(alias("h2c", "http2_prior_knowledge"))]
    pub fn http2_only(self) -> Self {
        Self { is_http2_only: true, ..self }
    }

    /// Checks each backend with a GET request for `path`. It passes with a complete 2xx response.
    pub fn health_check(self, path: &str) -> Self {
        Self { health_check: Some(HealthCheck::http(path)), ..self }
    }

    /// Checks each backend with `grpc.health.v1.Health/Check`. An empty `service` asks about the whole
    /// server.
    ///
    /// A server without the health service passes.
    pub fn grpc_health_check(self, service: &str) -> Self {
        Self { health_check: Some(HealthCheck::grpc(service)), ..self }
    }

    /// Declares more requests safe to repeat, such as a gRPC method that overwrites a record. They are
    /// retried, and not hedged.
    ///
    /// GET, HEAD, OPTIONS, TRACE, PUT and DELETE are, and so is a request with an `Idempotency-Key` header.
    pub fn idempotent_if(self, is_idempotent: fn(&Parts) -> bool) -> Self {
        Self { is_idempotent, ..self }
    }

    /// Declares that more requests than GET and HEAD only read, such as some gRPC methods. They are retried
    /// and [hedged](crate::manual::client#hedges).
    #[doc(alias("hedge_if"))]
    pub fn read_only_if(self, is_read_only: fn(&Parts) -> bool) -> Self {
        Self { is_read_only, ..self }
    }

    /// Replaces the [`Classifier`], which decides which responses are retried and count against their
    /// backend.
    pub fn classify_with(self, classify: Classifier) -> Self {
        Self { classify, ..self }
    }

    /// Sets how to find a request's session key, for [`Policy::Affinity`](crate::Policy::Affinity).
    pub fn key_by(self, key: fn(&Parts) -> Option<KeyHash>) -> Self {
        Self { key, ..self }
    }

    /// Wraps each backend's TCP connector in a TLS connector, such as hyper-rustls's.
    ///
    /// Requests use https even if their URI says http, unless the [`origin`](Self::origin) is http too.
    pub fn tls<C>(self, wrap: impl Fn(Connector) -> C + Send + Sync + 'static) -> Self
    where
        C: Service<Uri, Error: Into<BoxError>, Future: Send> + Clone + Send + Sync + 'static,
        C::Response: hyper::rt::Read + hyper::rt::Write + Connection + Unpin + Send,
    {
        let connect: Connect =
            Arc::new(move |address, config| Transport::from_connector(wrap(Connector::new(address)), config));
        Self { connect, kind: Kind::Tls, scheme: Scheme::HTTPS, ..self }
    }

    /// Sends requests through your own service for each backend, such as a tonic channel.
    ///
    /// `connect` gets the backend's `host:port`, and must not block. Its service must connect there whatever
    /// the URI's host. It is called again after a timeout or a broken connection, to replace the backend's
    /// connections.
    pub fn transport<S, B>(self, connect: impl Fn(&Authority) -> S + Send + Sync + 'static) -> Self
    where
        S: Service<Request<ReplayBody>, Response = Response<B>, Error: Into<BoxError>, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let connect: Connect = Arc::new(move |address, _| Transport::from_service(connect(address)));
        Self { connect, kind: Kind::Custom, ..self }
    }

    /// Sends requests through a reqwest client, with its TLS settings, proxies, default headers and
    /// redirects.
    ///
    /// The backend's address replaces the URL's host, so it is also the name for TLS and, unless the request
    /// has one, for the `Host` header. With an https [`origin`](Self::origin), a request for an http URL
    /// fails.
    ///
    /// A call ends after 30 s even if `client` has a longer timeout. For more time, set
    /// [`timeout`](Self::timeout) too.
    ///
    /// A failure to connect may follow a redirect, so its outcome is unknown, and a POST does not fail over.
    /// To keep the failover, use the client's own connections or
    /// [`assume_no_redirects_or_retries`](Self::assume_no_redirects_or_retries).
    #[cfg(feature = "reqwest")]
    pub fn reqwest(self, client: super::reqwest::Client) -> Self {
        Self { reqwest: Some(client), kind: Kind::Reqwest, ..self }
    }

    /// Declares that the [`reqwest`](Self::reqwest) client sends each request at most once: it has
    /// `redirect::Policy::none()` and no `retry` policy of yours.
    ///
    /// A failure to connect then proves that the request was not sent, so any request fails over. If the
    /// declaration is false, a delivered POST can be sent again.
    #[cfg(feature = "reqwest")]
    pub fn assume_no_redirects_or_retries(self) -> Self {
        Self { is_reqwest_direct: true, ..self }
    }

    /// How each backend's transport is created.
    fn connect(&self) -> Connect {
        #[cfg(feature = "reqwest")]
        if let (Kind::Reqwest, Some(client)) = (self.kind, &self.reqwest) {
            let service = quorate_resilience::http_middleware::internal::Reqwest {
                inner: client.clone(),
                is_direct: self.is_reqwest_direct,
                shows_upload: self.config.timeout.is_none() || self.config.attempt_timeout.is_some(),
            };
            return Arc::new(move |_, _| Transport::from_service(service.clone()));
        }
        self.connect.clone()
    }

    /// Creates a client for a fixed list of `host:port` addresses, or [`Backend`]s of them.
    ///
    /// A host name is one backend, and is resolved for each new connection.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for an invalid setting or address, and the errors of [`Balancer::new`] and
    /// [`Balancer::update`].
    pub fn backends<A: Display>(
        self,
        list: impl IntoIterator<Item: Into<Backend<A>>>,
    ) -> Result<Client, Error> {
        let list = list.into_iter().map(|backend| parse(backend.into())).collect::<Result<Vec<_>, _>>()?;
        let (client, connect) = self.build(Arc::default())?;
        client.balancer().update_with(list, connect)?;
        Ok(client)
    }

    /// Creates a client that [follows](Self::follow) a stream that is also a [`Handle`], such as a watch of
    /// `quorate-discovery`.
    ///
    /// Once the source has stopped, the client's `health()` fails. Requests still use the last list.
    ///
    /// # Errors
    ///
    /// As for [`follow`](Self::follow).
    pub fn follow_source<A: Display, S>(self, source: S) -> Result<Client, Error>
    where
        S: Stream<Item: IntoIterator<Item: Into<Backend<A>>>> + Handle + Clone + 'static,
    {
        let lists = source.clone();
        self.follow_until(async move { source.stopped().await }, lists)
    }

    /// Creates a client that follows a stream of address lists.
    ///
    /// Requests wait for the first list for up to [`ClientConfig::attempt_timeout`], or else 10 s. An invalid
    /// address is logged and left out. See [`Balancer::follow`] for the rest.
    ///
    /// A stream that ends counts as a fixed list. For service discovery, use
    /// [`follow_source`](Self::follow_source).
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for an invalid setting, and the errors of [`Balancer::new`].
    #[doc(alias("discover", "watch"))]
    pub fn follow<A: Display, S>(self, lists: S) -> Result<Client, Error>
    where
        S: Stream<Item: IntoIterator<Item: Into<Backend<A>>>> + Send + 'static,
    {
        self.follow_until(std::future::pending(), lists)
    }

    fn follow_until<A: Display, S>(
        self,
        stopped: impl Future<Output = Stop> + Send + 'static,
        lists: S,
    ) -> Result<Client, Error>
    where
        S: Stream<Item: IntoIterator<Item: Into<Backend<A>>>> + Send + 'static,
    {
        let is_starting = Arc::new(AtomicBool::new(true));
        let (client, connect) = self.build(is_starting.clone())?;
        let lists = lists.map(move |list| {
            let parsed = list.into_iter().map(|backend| parse(backend.into()));
            let valid: Vec<_> = parsed
                .flat_map(|result| result.inspect_err(|error| tracing::warn!(%error, "ignoring a backend")))
                .collect();
            is_starting.fetch_and(!valid.is_empty(), Ordering::Relaxed);
            valid
        });
        client.balancer().follow_until(stopped, lists, connect);
        Ok(client)
    }

    fn build(self, is_starting: Arc<AtomicBool>) -> Result<(Client, impl Fn(Authority) -> Endpoint), Error> {
        let connect = self.connect();
        let Self {
            config,
            origin,
            health_check,
            is_idempotent,
            is_read_only,
            classify,
            key,
            kind,
            scheme,
            is_http2_only,
            ..
        } = self;
        config.check()?;
        let (scheme, name) = match origin {
            Some(origin) => parse_origin(&origin).map(|(scheme, name)| (scheme, Some(name)))?,
            None => (scheme, None),
        };
        if kind == Kind::Plain && scheme == Scheme::HTTPS {
            return Err(InvalidConfig::new("origin", "https", "http without `tls`").into());
        }
        let balancer = match health_check.transpose()? {
            Some(check) => {
                Balancer::with_health_check(config.balancer.clone(), move |endpoint: &Endpoint| {
                    check.clone().passes(endpoint.clone(), is_http2_only)
                })?
            }
            None => Balancer::new(config.balancer.clone())?,
        };
        let retrier = Retrier::new(balancer, config.attempts, config.budget)?.classify_with(classify);
        let has_tls = kind != Kind::Plain;
        let is_reqwest = kind == Kind::Reqwest;
        let is_direct = matches!(kind, Kind::Plain | Kind::Tls);
        let dialer = Arc::new(Dialer { connect, config, scheme, name, has_tls, is_direct, is_reqwest });
        let shared = Shared {
            retrier,
            dialer: dialer.clone(),
            is_idempotent,
            is_read_only,
            key,
            is_http2_only,
            is_starting,
        };
        Ok((Client(Arc::new(shared)), move |address| Endpoint::new(address, dialer.clone())))
    }
}

fn parse(backend: Backend<impl Display>) -> Result<Backend<Authority>, Error> {
    let Backend { name, value, weight, zone, priority } = backend;
    let text = value.to_string();
    let is_valid =
        |address: &Authority| address.port().is_some() && !address.host().is_empty() && !text.contains('@');
    match text.parse().ok().filter(is_valid) {
        Some(value) => Ok(Backend { name, value, weight, zone, priority }),
        None => Err(InvalidConfig::new("backends", text, "host:port").into()),
    }
}

fn parse_origin(origin: &str) -> Result<(Scheme, Authority), Error> {
    let uri = origin.parse::<Uri>().ok().filter(|uri| uri.path() == "/" && uri.query().is_none());
    let parts = uri.unwrap_or_default().into_parts();
    let scheme = parts.scheme.filter(|scheme| [Scheme::HTTP, Scheme::HTTPS].contains(scheme));
    let range = "http://host or https://host, with an optional port";
    scheme.zip(parts.authority).ok_or_else(|| InvalidConfig::new("origin", origin, range).into())
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            config: ClientConfig::default(),
            origin: None,
            health_check: None,
            is_idempotent: |_| false,
            is_read_only: |_| false,
            classify: ByStatus::classify,
            key: |_| None,
            connect: Arc::new(|address, config| Transport::from_connector(Connector::new(address), config)),
            kind: Kind::Plain,
            scheme: Scheme::HTTP,
            is_http2_only: false,
            #[cfg(feature = "reqwest")]
            is_reqwest_direct: false,
            #[cfg(feature = "reqwest")]
            reqwest: None,
        }
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("config", &self.config)
            .field("transport", &self.kind)
            .finish_non_exhaustive()
    }
}
