//! The path of a request through the gateway, and the admin endpoints.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt, Stream};
use http::header::{CONNECTION, EXPECT};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::{Body as _, Incoming};
use quorate_balance::{Backend, BackendState};
use quorate_resilience::http_middleware::{LoadShedLayer, ReadinessEndpoint, TrustedProxies};
use tokio::time::timeout;
use tower::{Layer, ServiceExt, service_fn};

use crate::backends::LOOKUP_TIMEOUT;
use crate::body::{Body, Relay, full, text, typed};
use crate::compose::compose;
use crate::config::{Config, ConfigError, check_timeout};
use crate::exchange::{Forward, Payload};
use crate::headers::{Answer, check_request, expects_continue, prepare_request};
use crate::metrics::{Metrics, RouteSeries};
use crate::pool::Pool;
use crate::routes::{self, Action, Route};
use crate::server::{Limits, Server};
use crate::upstream::Upstream;
use crate::uri::Host;
use crate::wire::Interim;

/// An API gateway.
pub struct Gateway {
    routes: Vec<Route>,
    upstreams: BTreeMap<String, Arc<Upstream>>,
    proxies: TrustedProxies,
    load_shed: LoadShedLayer,
    max_requests: u32,
    readiness: ReadinessEndpoint,
    limits: Limits,
    metrics: Metrics,
    /// The series of requests that got no route.
    unrouted: RouteSeries,
}

/// What the gateway knows of a request besides its message.
struct Context<'a> {
    route: &'a Route,
    host: Host,
    peer: SocketAddr,
    interim: Option<Interim>,
    /// Whether the client waits for 100 before it sends its body.
    is_waiting: bool,
}

impl Gateway {
    /// Validates `config` and starts the health checks. Call it in a Tokio runtime.
    pub fn new(config: &Config) -> Result<Arc<Self>, ConfigError> {
        Self::build(config, None)
    }

    /// From a `previous` gateway, it keeps the metrics, and the load shedder and upstreams whose settings are
    /// the same.
    pub(crate) fn build(config: &Config, previous: Option<&Self>) -> Result<Arc<Self>, ConfigError> {
        check_timeout("idle_timeout", config.idle_timeout)?;
        check_timeout("drain_timeout", config.drain_timeout)?;
        if config.admin == Some(config.listen) && config.listen.port() != 0 {
            return Err(ConfigError::must_be("admin", "another address than `listen`", config.listen));
        }
        let proxies = TrustedProxies::new(&config.trusted_proxies)
            .map_err(|error| ConfigError::invalid("trusted_proxies", error))?;
        let max_requests = config.max_requests.get();
        let load_shed = match previous.filter(|previous| previous.max_requests == max_requests) {
            Some(previous) => previous.load_shed.clone(),
            None => LoadShedLayer::new(max_requests)
                .map_err(|error| ConfigError::invalid("max_requests", error))?,
        };
        let metrics = previous
            .map_or_else(|| Metrics::new().expect("the metrics' names are valid"), |it| it.metrics.clone());
        let mut upstreams = BTreeMap::new();
        for (name, upstream) in &config.upstreams {
            let retries = metrics.retries.with_label_values(&[name]);
            let upstream =
                match previous.and_then(|it| it.upstreams.get(name)).filter(|it| it.config == *upstream) {
                    Some(same) => same.clone(),
                    None => Arc::new(Upstream::new(name, upstream, config.idle_timeout, retries)?),
                };
            upstreams.insert(name.clone(), upstream);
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
        Ok(Arc::new(Self {
            routes,
            readiness: readiness(&upstreams),
            upstreams,
            max_requests,
            proxies,
            load_shed,
            limits,
            metrics,
            unrouted: RouteSeries::default(),
        }))
    }

    pub(crate) fn unreachable_routes(&self) -> impl Iterator<Item = String> {
        routes::unreachable(&self.routes)
    }

    /// Replaces an upstream's backends with each snapshot of a stream, such as one from service discovery.
    ///
    /// A backend that stays in the list keeps its connections and its health.
    pub fn follow<S>(&self, upstream: &str, snapshots: S) -> Result<(), ConfigError>
    where
        S: Stream<Item: IntoIterator<Item: Into<Backend<SocketAddr>>>> + Send + 'static,
    {
        let unknown = || ConfigError::invalid("upstreams", format!("none is named {upstream:?}"));
        self.upstreams.get(upstream).ok_or_else(unknown)?.balancer().follow_with(snapshots, Pool::new);
        Ok(())
    }

    /// Waits until each upstream has a usable backend. The caller must bound the wait.
    pub async fn ready(&self) {
        for upstream in self.upstreams.values() {
            upstream.balancer().ready().await;
        }
    }

    /// Serves clients on `address`. It first waits up to 5 s for the backends' host names to resolve.
    pub async fn serve(self: &Arc<Self>, address: SocketAddr) -> io::Result<Server> {
        Self::serve_current(Arc::new(ArcSwap::new(self.clone())), address).await
    }

    /// Serves `/metrics` and `/ready` on `address`. The gateway is ready if each upstream has a healthy
    /// backend.
    pub async fn serve_admin(self: &Arc<Self>, address: SocketAddr) -> io::Result<Server> {
        Self::serve_current_admin(Arc::new(ArcSwap::new(self.clone())), address).await
    }

    /// Each request stays with the gateway that was current when it arrived.
    pub(crate) async fn serve_current(
        current: Arc<ArcSwap<Self>>,
        address: SocketAddr,
    ) -> io::Result<Server> {
        let first = current.load_full();
        let resolving = first.upstreams.values().filter(|upstream| upstream.has_host_names());
        let _ =
            timeout(LOOKUP_TIMEOUT, join_all(resolving.map(|upstream| upstream.balancer().ready()))).await;
        let handler = move |request, peer, interim| current.load_full().handle(request, peer, interim);
        Server::with_interim(address, first.limits, handler).await
    }

    pub(crate) async fn serve_current_admin(
        current: Arc<ArcSwap<Self>>,
        address: SocketAddr,
    ) -> io::Result<Server> {
        let limits = current.load().limits;
        let handler = move |request: Request<Incoming>, _| {
            let gateway = current.load_full();
            async move {
                match request.uri().path() {
                    "/ready" => gateway.readiness.respond().await.map(full),
                    "/metrics" => match gateway.metrics.render(&gateway.upstreams) {
                        Ok(metrics) => typed(prometheus::TEXT_FORMAT, metrics),
                        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error),
                    },
                    _ => text(StatusCode::NOT_FOUND, "try /metrics or /ready"),
                }
            }
        };
        Server::start(address, limits, handler).await
    }

    async fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
        peer: SocketAddr,
        interim: Option<Interim>,
    ) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        let expects = expects_continue(&head.headers);
        let is_waiting = expects && interim.is_some() && !body.is_end_stream();
        if expects && !is_waiting {
            // RFC 9110, section 10.1.1: it means nothing in HTTP/1.0 or without a body.
            head.headers.remove(EXPECT);
        }
        let (mut timing, mut response) = match self.route(&mut head) {
            Ok((route, host)) => {
                let context = Context { route, host, peer, interim, is_waiting };
                let timing = self.metrics.begin(&route.name, &route.series);
                let Ok(response) = self.admit(&context, Request::from_parts(head, body)).await;
                (timing, response)
            }
            Err((status, reason)) => (self.metrics.begin("", &self.unrouted), text(status, reason)),
        };
        if is_waiting && !response.status().is_success() {
            // The client may or may not send the body now, so no further request can be parsed.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        timing.status = response.status();
        response
    }

    fn route(&self, head: &mut Parts) -> Result<(&Route, Host), Answer> {
        let host = Host::of(head).ok_or((StatusCode::BAD_REQUEST, "send exactly one valid Host header"))?;
        check_request(head)?;
        Ok((routes::find(&self.routes, &host, head.uri.path(), &head.headers)?, host))
    }

    /// Applies the rate limit before load shedding, so that one client's excess takes no capacity.
    fn admit<'a>(
        &'a self,
        context: &'a Context<'a>,
        mut request: Request<Incoming>,
    ) -> BoxFuture<'a, Result<Response<Body>, Infallible>> {
        let forward = move |request| self.forward(context, request).boxed();
        let service = self.load_shed.layer(service_fn(forward));
        match &context.route.rate_limit {
            Some(rate_limit) => {
                request.extensions_mut().insert(context.peer);
                Box::pin(rate_limit.layer(service).oneshot(request))
            }
            None => Box::pin(service.oneshot(request)),
        }
    }

    async fn forward(
        &self,
        context: &Context<'_>,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let (mut head, body) = request.into_parts();
        let (peer, idle_timeout) = (context.peer.ip(), self.limits.idle_timeout);
        let is_trusted = self.proxies.contains(peer);
        let client =
            if is_trusted { self.proxies.client_ip(peer, &head.headers) } else { peer.to_canonical() };
        let hop_by_hop = prepare_request(&mut head, &context.host, client, is_trusted);
        let upstream = match &context.route.action {
            Action::Forward(upstream) => upstream,
            Action::Compose(parts) => {
                return Ok(Box::pin(compose(parts, context.route.segments(), head, idle_timeout)).await);
            }
        };
        let body = Relay::new(body, hop_by_hop, idle_timeout);
        let payload = if body.is_end_stream() {
            Payload::Buffered(bytes::Bytes::new())
        } else if context.is_waiting {
            Payload::Expected(body)
        } else {
            match Payload::read(body).await {
                Ok(payload) => payload,
                Err(failed) => return Ok(failed.into_response()),
            }
        };
        Ok(upstream.send(&mut Forward::new(head, payload, context.interim.clone())).await)
    }
}

fn readiness(upstreams: &BTreeMap<String, Arc<Upstream>>) -> ReadinessEndpoint {
    upstreams.clone().into_iter().fold(ReadinessEndpoint::new(), |readiness, (name, upstream)| {
        readiness.check(&name, move || {
            let mut backends = upstream.balancer().status().into_iter();
            ready(backends.find(|backend| backend.state == BackendState::Healthy).ok_or("no healthy backend"))
        })
    })
}
