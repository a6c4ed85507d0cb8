//! The path of a request through the gateway, and the admin endpoints.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, StreamExt};
use http::uri::Authority;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use quorate_balance::{Backend, BackendState};
use quorate_resilience::http_middleware::{LoadShedLayer, ReadinessEndpoint, TrustedProxies};
use tokio::time::{Instant, timeout};
use tower::{Layer, ServiceExt, service_fn};

use crate::body::{Body, full, is_short, text, typed};
use crate::compose::compose;
use crate::config::{Config, ConfigError, check_timeout};
use crate::headers::{authority, has_unknown_coding, prepare_request};
use crate::metrics::Metrics;
use crate::routes::{Action, Route, routing_path};
use crate::server::{Limits, Server};
use crate::upstream::{Payload, Upstream};

/// An API gateway.
pub struct Gateway {
    routes: Vec<Route>,
    upstreams: BTreeMap<String, Arc<Upstream>>,
    proxies: TrustedProxies,
    load_shed: LoadShedLayer,
    limits: Limits,
    metrics: Metrics,
}

impl Gateway {
    /// Validates `config` and starts the health checks. Call it in a Tokio runtime.
    pub fn new(config: &Config) -> Result<Arc<Self>, ConfigError> {
        check_timeout("idle_timeout", config.idle_timeout)?;
        if config.admin == Some(config.listen) && config.listen.port() != 0 {
            return Err(ConfigError::must_be("admin", "another address than `listen`", config.listen));
        }
        let proxies = TrustedProxies::new(&config.trusted_proxies)
            .map_err(|error| ConfigError::invalid("trusted_proxies", error))?;
        let load_shed = LoadShedLayer::new(config.max_requests.get())
            .map_err(|error| ConfigError::invalid("max_requests", error))?;
        let metrics = Metrics::new().expect("the metrics' names are valid");
        let mut upstreams = BTreeMap::new();
        for (name, upstream) in &config.upstreams {
            let retries = metrics.retries.with_label_values(&[name]);
            upstreams
                .insert(name.clone(), Arc::new(Upstream::new(name, upstream, config.idle_timeout, retries)?));
        }
        let mut routes: Vec<Route> = Vec::new();
        for route in &config.routes {
            if route.name.is_empty() || routes.iter().any(|earlier| earlier.name == route.name) {
                return Err(ConfigError::must_be("routes.name", "unique and not empty", &route.name));
            }
            routes.push(Route::new(route, &upstreams, &proxies)?);
        }
        if routes.is_empty() {
            return Err(ConfigError::invalid("routes", "add at least one [[routes]] table"));
        }
        let limits = Limits { connections: config.max_connections, idle_timeout: config.idle_timeout };
        Ok(Arc::new(Self { routes, upstreams, proxies, load_shed, limits, metrics }))
    }

    /// Replaces an upstream's backends with each snapshot of a stream, such as one from service discovery.
    ///
    /// A backend that stays in the list keeps its connections and its health.
    pub fn follow<S>(&self, upstream: &str, snapshots: S) -> Result<(), ConfigError>
    where
        S: Stream<Item: IntoIterator<Item: Into<Backend<SocketAddr>>>> + Send + 'static,
    {
        let unknown = || ConfigError::invalid("upstreams", format!("none is named {upstream:?}"));
        let snapshots = snapshots.map(|snapshot| snapshot.into_iter().map(Into::into).collect());
        self.upstreams.get(upstream).ok_or_else(unknown)?.follow(snapshots);
        Ok(())
    }

    /// Waits until each upstream has a usable backend. The caller must bound the wait.
    pub async fn ready(&self) {
        for upstream in self.upstreams.values() {
            upstream.balancer.ready().await;
        }
    }

    /// Serves clients on `address`.
    pub async fn serve(self: &Arc<Self>, address: SocketAddr) -> io::Result<Server> {
        let gateway = self.clone();
        Server::start(address, self.limits, move |request, peer| gateway.clone().handle(request, peer)).await
    }

    /// Serves `/metrics` and `/ready` on `address`. The gateway is ready if each upstream has a healthy backend.
    pub async fn serve_admin(self: &Arc<Self>, address: SocketAddr) -> io::Result<Server> {
        let mut readiness = ReadinessEndpoint::new();
        for (name, upstream) in self.upstreams.clone() {
            readiness = readiness.check(&name, move || {
                let mut backends = upstream.balancer.status().into_iter();
                ready(
                    backends
                        .find(|backend| backend.state == BackendState::Healthy)
                        .ok_or("no healthy backend"),
                )
            });
        }
        let state = (self.clone(), readiness);
        let handler = move |request: Request<Incoming>, _| {
            let (gateway, readiness) = state.clone();
            async move {
                match request.uri().path() {
                    "/ready" => readiness.respond().await.map(full),
                    "/metrics" => match gateway.metrics.render(&gateway.upstreams) {
                        Ok(metrics) => typed(prometheus::TEXT_FORMAT, metrics),
                        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error),
                    },
                    _ => text(StatusCode::NOT_FOUND, "try /metrics or /ready"),
                }
            }
        };
        Server::start(address, self.limits, handler).await
    }

    async fn handle(self: Arc<Self>, request: Request<Incoming>, peer: SocketAddr) -> Response<Body> {
        let start = Instant::now();
        let (head, body) = request.into_parts();
        let (name, response) = match self.route(&head) {
            Ok((route, authority)) => {
                let Ok(response) = self.admit(route, &authority, peer, Request::from_parts(head, body)).await;
                (route.name.as_str(), response)
            }
            Err((status, reason)) => ("", text(status, reason)),
        };
        self.metrics.record(name, response.status(), start.elapsed());
        response
    }

    fn route(&self, head: &http::request::Parts) -> Result<(&Route, Authority), (StatusCode, &'static str)> {
        let authority =
            authority(head).ok_or((StatusCode::BAD_REQUEST, "send exactly one valid Host header"))?;
        let path = routing_path(head).ok_or((StatusCode::BAD_REQUEST, "the path is not in normal form"))?;
        if has_unknown_coding(&head.headers) {
            return Err((StatusCode::NOT_IMPLEMENTED, "the only transfer coding supported is chunked"));
        }
        let route = self.routes.iter().find(|route| route.matches(head, &authority, path));
        Ok((route.ok_or((StatusCode::NOT_FOUND, "no route matches"))?, authority))
    }

    /// Applies the rate limit before load shedding, so that one client's excess takes no capacity.
    fn admit<'a>(
        &'a self,
        route: &'a Route,
        authority: &'a Authority,
        peer: SocketAddr,
        mut request: Request<Incoming>,
    ) -> BoxFuture<'a, Result<Response<Body>, Infallible>> {
        let forward = move |request| self.forward(route, authority, peer, request).boxed();
        let service = self.load_shed.layer(service_fn(forward));
        match &route.rate_limit {
            Some(rate_limit) => {
                request.extensions_mut().insert(peer);
                Box::pin(rate_limit.layer(service).oneshot(request))
            }
            None => Box::pin(service.oneshot(request)),
        }
    }

    async fn forward(
        &self,
        route: &Route,
        authority: &Authority,
        peer: SocketAddr,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let (mut head, body) = request.into_parts();
        let (client, idle_timeout) =
            (self.proxies.client_ip(peer.ip(), &head.headers), self.limits.idle_timeout);
        prepare_request(&mut head, authority, client);
        let upstream = match &route.action {
            Action::Forward(upstream) => upstream,
            Action::Compose(parts) => {
                return Ok(Box::pin(compose(parts, &route.prefix, head, idle_timeout)).await);
            }
        };
        let payload = if body.is_end_stream() {
            Payload::Buffered(bytes::Bytes::new())
        } else if is_short(&body) {
            match timeout(idle_timeout, body.collect()).await {
                Ok(Ok(body)) => Payload::Buffered(body.to_bytes()),
                _ => return Ok(text(StatusCode::BAD_REQUEST, "the request body broke off or stalled")),
            }
        } else {
            Payload::streamed(body, idle_timeout)
        };
        Ok(upstream.send(head, payload).await)
    }
}
