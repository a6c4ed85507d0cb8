//! Rate limiting by client.

#[cfg(feature = "distributed")]
pub(super) mod distributed;

use std::fmt;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::request::Parts;
use http::{Request, Response};
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use super::proxies::Networks;
use super::quota_headers::{Policy, QuotaHeaders};
use super::refusal::{Protocol, Refusal};
use super::{InvalidNetwork, TrustedProxies};
use crate::clock::{Clock, TokioClock};
use crate::error::InvalidConfig;
use crate::rate_limit::{IpPrefix, KeyedLimiter, KeysFull, LimiterKey, Quota};
use crate::seed;

/// A tower layer that gives each client its own rate limit, and answers the excess with 429 and
/// `Retry-After`.
///
/// A gRPC request gets `RESOURCE_EXHAUSTED` and `grpc-retry-pushback-ms`. All services and clones of one
/// layer share its limits. With the feature `distributed`, the method of that name extends them to all
/// instances of a service. See the [module documentation](super#example) for an example.
///
/// # Cost
///
/// A [`KeyedLimiter`] of 2 MiB, for 65,536 clients whose burst has not refilled. Further clients share one
/// quota; see [`with_capacity`](Self::with_capacity).
#[doc(alias("429", "throttle", "governor"))]
#[derive(Clone)]
pub struct RateLimitLayer(Arc<Limits>);

#[derive(Clone)]
struct Limits {
    limiter: Arc<KeyedLimiter>,
    identify: Arc<Identify>,
    exemptions: Vec<Arc<Exemption>>,
    exempt_networks: Vec<Networks>,
    /// Set if responses get quota headers.
    policy: Option<Policy>,
    /// The limiter of the distributed layer that was made from this one.
    #[cfg(feature = "distributed")]
    distributed: Arc<std::sync::OnceLock<crate::distributed::DistributedLimiter>>,
}

/// Finds a request's client, or `None` if its peer address is missing. It takes the seed of the limiter's
/// hashes.
type Identify = dyn Fn(u64, &Parts) -> Option<Client> + Send + Sync;
type Exemption = dyn Fn(&Parts) -> bool + Send + Sync;

struct Client {
    /// The hash of its key in the limiter.
    hash: u64,
    address: Option<IpAddr>,
}

impl RateLimitLayer {
    /// Limits each IPv4 address and each IPv6 /64 network. No header is believed.
    ///
    /// `peer` reads the peer's address from the request extension in which the server stores it. A request
    /// without one gets 500, with an `x-error` header that says so.
    ///
    /// | Server | `peer` |
    /// |---|---|
    /// | axum, with `into_make_service_with_connect_info` | `\|peer: &ConnectInfo<SocketAddr>\| peer.0` |
    /// | tonic | `TcpConnectInfo::remote_addr` |
    /// | hyper, after you insert the address | `\|peer: &SocketAddr\| *peer` |
    ///
    /// With the feature `axum`, a `MockConnectInfo<SocketAddr>` stands in for a missing
    /// `ConnectInfo<SocketAddr>`, as it does for axum's extractor.
    pub fn per_ip<T, A>(quota: Quota, peer: impl Fn(&T) -> A + Send + Sync + 'static) -> Self
    where
        T: Send + Sync + 'static,
        A: Into<Option<SocketAddr>>,
    {
        Self::per_ip_behind(TrustedProxies::default(), quota, peer)
    }

    /// Like [`per_ip`](Self::per_ip), but takes the address from a forwarding header if the peer is one of
    /// `proxies`.
    pub fn per_ip_behind<T, A>(
        proxies: TrustedProxies,
        quota: Quota,
        peer: impl Fn(&T) -> A + Send + Sync + 'static,
    ) -> Self
    where
        T: Send + Sync + 'static,
        A: Into<Option<SocketAddr>>,
    {
        Self::new(quota, move |seed, request| {
            let peer = match request.extensions.get() {
                Some(info) => peer(info),
                None => peer(&*mock_connect_info(request)?),
            };
            let address = proxies.client_ip(peer.into()?.ip(), &request.headers);
            Some(Client { hash: IpPrefix::of(address).hash(seed), address: Some(address) })
        })
    }

    /// Limits each key, such as a user name or API key. Requests without a key share one quota.
    ///
    /// Authenticate the key in an outer layer. Otherwise a client gets a new quota with each key that it
    /// makes up.
    ///
    /// ```
    /// use quorate_resilience::http_middleware::RateLimitLayer;
    /// use quorate_resilience::rate_limit::Quota;
    ///
    /// let quota = Quota::per_second(10, 20)?;
    /// let layer =
    ///     RateLimitLayer::per_key(quota, |request| request.headers.get("x-api-key").cloned());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn per_key<K: AsRef<[u8]>>(
        quota: Quota,
        key: impl Fn(&Parts) -> Option<K> + Send + Sync + 'static,
    ) -> Self {
        Self::new(quota, move |seed, request| {
            let key = key(request);
            let key = key.as_ref().map_or(&[][..], AsRef::as_ref);
            Some(Client { hash: key.hash(seed), address: None })
        })
    }

    /// Sizes the table for `keys` active clients, at 32 bytes each. It no longer shares limits with earlier
    /// clones, and forgets the clients' [own quotas](Self::set_key_quota).
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] unless `keys` is 1 to 2^28.
    pub fn with_capacity(self, keys: usize) -> Result<Self, InvalidConfig> {
        let limiter = limiter(self.0.limiter.quota(), keys)?;
        Ok(self.change(|limits| limits.limiter = limiter))
    }

    /// Exempts the requests that `is_exempt` accepts. They take no permit and get no quota headers.
    ///
    /// Exemptions add up. Do not decide by a header that any client can send.
    ///
    /// ```
    /// use quorate_resilience::http_middleware::RateLimitLayer;
    /// use quorate_resilience::rate_limit::Quota;
    ///
    /// let quota = Quota::per_second(10, 20)?;
    /// let layer = RateLimitLayer::per_ip(quota, |peer: &std::net::SocketAddr| *peer)
    ///     .exempt(|request| request.uri.path() == "/ready")
    ///     .exempt_networks(["192.168.0.0/16"])?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("skip", "allowlist"))]
    #[must_use]
    pub fn exempt(self, is_exempt: impl Fn(&Parts) -> bool + Send + Sync + 'static) -> Self {
        self.change(|limits| limits.exemptions.push(Arc::new(is_exempt)))
    }

    /// Exempts clients in the given addresses and CIDR networks. A [`per_key`](Self::per_key) layer knows no
    /// addresses, so there it exempts none.
    ///
    /// Behind trusted proxies, the address from [`TrustedProxies::client_ip`] is compared. That is the
    /// proxy's own if it names no client, so exempting a proxy is safe only if it names each one.
    ///
    /// # Errors
    ///
    /// [`InvalidNetwork`] for the first entry that is neither.
    pub fn exempt_networks(
        self,
        networks: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Self, InvalidNetwork> {
        let networks = Networks::parse("exempt client", networks)?;
        Ok(self.change(|limits| limits.exempt_networks.push(networks)))
    }

    /// Adds the `RateLimit` and `RateLimit-Policy` headers of the IETF draft to responses, including
    /// rejections.
    ///
    /// ```text
    /// RateLimit-Policy: "10-per-1s";q=10;w=1
    /// RateLimit: "10-per-1s";r=19;t=1
    /// ```
    ///
    /// `q` permits per `w` seconds is the sustained rate. `r` is what remains of the client's burst, and `t`
    /// the seconds until it gains a permit, rounded up. Admitted clients beyond the table's capacity get no
    /// headers.
    #[doc(alias("RateLimit", "X-RateLimit-Remaining"))]
    #[must_use]
    pub fn with_quota_headers(self) -> Self {
        self.change(|limits| limits.policy = Some(Policy::of(limits.limiter.quota())))
    }

    /// Gives a client a quota of its own, such as its tenant's plan, while the layer is in use. Keep a clone of
    /// the layer for this. [`KeyedLimiter::set_key_quota`] has the details.
    ///
    /// `key` is the text or bytes of a [`per_key`](Self::per_key) layer, or the [`IpPrefix::of`] an address. Once
    /// the layer is distributed, the call also sets the quota in this node's `DistributedLimiter`.
    ///
    /// ```
    /// use quorate_resilience::http_middleware::RateLimitLayer;
    /// use quorate_resilience::rate_limit::Quota;
    ///
    /// let free = Quota::per_second(10, 20)?;
    /// let layer =
    ///     RateLimitLayer::per_key(free, |request| request.headers.get("x-tenant").cloned());
    /// layer.set_key_quota("acme", Quota::per_second(1_000, 2_000)?)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] if as many clients have their own quota as the layer's [capacity](Self::with_capacity).
    #[doc(alias("plan", "tier", "override"))]
    pub fn set_key_quota<K: LimiterKey + ?Sized>(&self, key: &K, quota: Quota) -> Result<(), InvalidConfig> {
        #[cfg(feature = "distributed")]
        if let Some(distributed) = self.0.distributed.get() {
            distributed.set_key_quota(key, quota)?;
        }
        self.0.limiter.set_key_quota(TokioClock::new().now(), key, quota)
    }

    /// Returns a client to the layer's quota.
    pub fn remove_key_quota<K: LimiterKey + ?Sized>(&self, key: &K) {
        #[cfg(feature = "distributed")]
        if let Some(distributed) = self.0.distributed.get() {
            distributed.remove_key_quota(key);
        }
        self.0.limiter.remove_key_quota(TokioClock::new().now(), key);
    }

    fn new(quota: Quota, identify: impl Fn(u64, &Parts) -> Option<Client> + Send + Sync + 'static) -> Self {
        Self(Arc::new(Limits {
            limiter: limiter(quota, KEYS).expect("the default capacity is in range"),
            identify: Arc::new(identify),
            exemptions: Vec::new(),
            exempt_networks: Vec::new(),
            policy: None,
            #[cfg(feature = "distributed")]
            distributed: Arc::default(),
        }))
    }

    fn change(mut self, change: impl FnOnce(&mut Limits)) -> Self {
        change(Arc::make_mut(&mut self.0));
        self
    }
}

impl Limits {
    /// The hash of a request's client, or `None` if the request is exempt.
    fn client_hash(&self, seed: u64, request: &Parts) -> Result<Option<u64>, Refusal> {
        if self.exemptions.iter().any(|is_exempt| is_exempt(request)) {
            return Ok(None);
        }
        let client = (self.identify)(seed, request).ok_or(Refusal::NoPeer)?;
        let is_exempt = |address| self.exempt_networks.iter().any(|networks| networks.contains(address));
        if client.address.is_some_and(is_exempt) {
            return Ok(None);
        }
        Ok(Some(client.hash))
    }

    /// Takes a permit for a request, unless it is exempt.
    fn check(&self, request: &Parts) -> Verdict {
        let hash = match self.client_hash(self.limiter.seed(), request) {
            Ok(Some(hash)) => hash,
            Ok(None) => return Verdict::without_headers(Ok(())),
            Err(refusal) => return Verdict::without_headers(Err(refusal)),
        };
        let now = TokioClock::new().now();
        let checked = self.limiter.check_hash(now, hash, 1);
        let headers = self.policy.as_ref().and_then(|policy| {
            let (remaining, refill) = match checked {
                Ok(()) => self.limiter.left_and_refill(now, hash)?,
                Err(rejected) => (0, rejected.retry_after?),
            };
            let own_policy = self.limiter.key_quota(hash).map(Policy::of);
            Some(own_policy.as_ref().unwrap_or(policy).headers(remaining, refill))
        });
        Verdict { result: checked.map_err(Refusal::Rejected), headers }
    }
}

/// Whether a request may pass, and the quota headers of its response.
struct Verdict {
    result: Result<(), Refusal>,
    headers: Option<QuotaHeaders>,
}

impl Verdict {
    fn without_headers(result: Result<(), Refusal>) -> Self {
        Self { result, headers: None }
    }

    /// Passes the request to `inner`, which must be ready, or refuses it.
    fn apply<S, In>(self, inner: &mut S, request: Request<In>) -> RateLimitFuture<S::Future>
    where
        S: Service<Request<In>> + Clone,
    {
        let state = match self.result {
            Ok(()) => State::Admitted { future: inner.call(request) },
            Err(refusal) => {
                // Release any capacity that `poll_ready` reserved.
                *inner = inner.clone();
                State::Refused { refusal, protocol: Protocol::of(request.headers()) }
            }
        };
        RateLimitFuture { state, headers: self.headers }
    }
}

/// The `ConnectInfo` that axum's extractor would make from a `MockConnectInfo`, if `T` is that type.
#[cfg(feature = "axum")]
fn mock_connect_info<T: 'static>(request: &Parts) -> Option<Box<T>> {
    use axum::extract::connect_info::{ConnectInfo, MockConnectInfo};

    let MockConnectInfo::<SocketAddr>(peer) = *request.extensions.get()?;
    (Box::new(ConnectInfo(peer)) as Box<dyn std::any::Any>).downcast().ok()
}

#[cfg(not(feature = "axum"))]
fn mock_connect_info<T>(_request: &Parts) -> Option<Box<T>> {
    None
}

impl<S> Layer<S> for RateLimitLayer {
    type Service = RateLimitService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        RateLimitService { inner, layer: self.clone() }
    }
}

impl fmt::Debug for RateLimitLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RateLimitLayer({:?})", self.0.limiter)
    }
}

/// The tower service created by [`RateLimitLayer`].
#[derive(Clone, Debug)]
pub struct RateLimitService<S> {
    inner: S,
    layer: RateLimitLayer,
}

impl<S, In, Out> Service<Request<In>> for RateLimitService<S>
where
    S: Service<Request<In>, Response = Response<Out>> + Clone,
    Out: Default,
{
    type Response = Response<Out>;
    type Error = S::Error;
    type Future = RateLimitFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let (head, body) = request.into_parts();
        let verdict = self.layer.0.check(&head);
        verdict.apply(&mut self.inner, Request::from_parts(head, body))
    }
}

pin_project! {
    /// The response future of [`RateLimitService`].
    pub struct RateLimitFuture<F> {
        #[pin]
        state: State<F>,
        headers: Option<QuotaHeaders>,
    }
}

pin_project! {
    #[project = StateProjection]
    enum State<F> {
        Admitted { #[pin] future: F },
        Refused { refusal: Refusal, protocol: Protocol },
    }
}

impl<F: Future<Output = Result<Response<B>, E>>, B: Default, E> Future for RateLimitFuture<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let mut response = match this.state.project() {
            StateProjection::Admitted { future } => ready!(future.poll(cx))?,
            StateProjection::Refused { refusal, protocol } => refusal.into_response(*protocol),
        };
        if let Some(headers) = this.headers.take() {
            headers.append_to(response.headers_mut());
        }
        Poll::Ready(Ok(response))
    }
}

fn limiter(quota: Quota, keys: usize) -> Result<Arc<KeyedLimiter>, InvalidConfig> {
    Ok(Arc::new(KeyedLimiter::new(quota, keys, seed::or_own(None))?.when_full(KeysFull::ShareOne)))
}

const KEYS: usize = 1 << 16;
