//! Rate limiting by client.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::request::Parts;
use http::{Request, Response};
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use super::TrustedProxies;
use super::refusal::{Protocol, Refusal};
use crate::{Clock, ConfigError, IpPrefix, KeyedLimiter, KeysFull, Quota, TokioClock, seed};

/// A tower layer that gives each client its own rate limit, and answers the excess with 429 and `Retry-After`.
///
/// A gRPC request gets `RESOURCE_EXHAUSTED` and `grpc-retry-pushback-ms`. All services and clones of one layer share its
/// limits. See the [module documentation](super#example) for an example.
///
/// # Cost
///
/// A [`KeyedLimiter`] of 2 MiB, for 65,536 clients whose burst has not refilled. Further clients share one quota; see
/// [`with_capacity`](Self::with_capacity).
#[doc(alias("429", "throttle", "governor"))]
#[derive(Clone)]
pub struct RateLimitLayer {
    limiter: Arc<KeyedLimiter>,
    check: Arc<Check>,
}

/// Finds a request's key and takes a permit for it.
type Check = dyn Fn(&KeyedLimiter, &Parts) -> Result<(), Refusal> + Send + Sync;

impl RateLimitLayer {
    /// Limits each IPv4 address and each IPv6 /64 network. No header is believed.
    ///
    /// `peer` reads the peer's address from the request extension in which the server stores it. A request without one
    /// gets 500, with an `x-error` header that says so.
    ///
    /// | Server | `peer` |
    /// |---|---|
    /// | axum, with `into_make_service_with_connect_info` | `\|peer: &ConnectInfo<SocketAddr>\| peer.0` |
    /// | tonic | `TcpConnectInfo::remote_addr` |
    /// | hyper, after you insert the address | `\|peer: &SocketAddr\| *peer` |
    pub fn per_ip<T, A>(quota: Quota, peer: impl Fn(&T) -> A + Send + Sync + 'static) -> Self
    where
        T: Send + Sync + 'static,
        A: Into<Option<SocketAddr>>,
    {
        Self::per_ip_behind(TrustedProxies::default(), quota, peer)
    }

    /// Like [`per_ip`](Self::per_ip), but takes the address from `X-Forwarded-For` if the peer is one of `proxies`.
    pub fn per_ip_behind<T, A>(
        proxies: TrustedProxies,
        quota: Quota,
        peer: impl Fn(&T) -> A + Send + Sync + 'static,
    ) -> Self
    where
        T: Send + Sync + 'static,
        A: Into<Option<SocketAddr>>,
    {
        Self::new(quota, move |limiter, request| {
            let peer = request.extensions.get().and_then(|info| peer(info).into()).ok_or(Refusal::NoPeer)?;
            let client = IpPrefix::of(proxies.client_ip(peer.ip(), &request.headers));
            limiter.check(TokioClock::new().now(), &client).map_err(Refusal::Rejected)
        })
    }

    /// Limits each key, such as a user name or API key. Requests without a key share one quota.
    ///
    /// Authenticate the key in an outer layer. Otherwise a client gets a new quota with each key that it makes up.
    ///
    /// ```
    /// use quorate_resilience::{Quota, http_middleware::RateLimitLayer};
    ///
    /// let quota = Quota::per_second(10, 20)?;
    /// let layer = RateLimitLayer::per_key(quota, |request| request.headers.get("x-api-key").cloned());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn per_key<K: AsRef<[u8]>>(
        quota: Quota,
        key: impl Fn(&Parts) -> Option<K> + Send + Sync + 'static,
    ) -> Self {
        Self::new(quota, move |limiter, request| {
            let key = key(request);
            let key = key.as_ref().map_or(&[][..], AsRef::as_ref);
            limiter.check(TokioClock::new().now(), key).map_err(Refusal::Rejected)
        })
    }

    /// Sizes the table for `keys` active clients, at 32 bytes each. It no longer shares limits with earlier clones.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] unless `keys` is 1 to 2^28.
    pub fn with_capacity(self, keys: usize) -> Result<Self, ConfigError> {
        Ok(Self { limiter: limiter(self.limiter.quota(), keys)?, ..self })
    }

    fn new(
        quota: Quota,
        check: impl Fn(&KeyedLimiter, &Parts) -> Result<(), Refusal> + Send + Sync + 'static,
    ) -> Self {
        Self {
            limiter: limiter(quota, KEYS).expect("the default capacity is in range"),
            check: Arc::new(check),
        }
    }
}

impl<S> Layer<S> for RateLimitLayer {
    type Service = RateLimitService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        RateLimitService { inner, layer: self.clone() }
    }
}

impl fmt::Debug for RateLimitLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RateLimitLayer({:?})", self.limiter)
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
        let state = match (self.layer.check)(&self.layer.limiter, &head) {
            Ok(()) => State::Admitted { future: self.inner.call(Request::from_parts(head, body)) },
            Err(refusal) => {
                // Release any capacity that `poll_ready` reserved.
                self.inner = self.inner.clone();
                State::Refused { refusal, protocol: Protocol::of(&head.headers) }
            }
        };
        RateLimitFuture { state }
    }
}

pin_project! {
    /// The response future of [`RateLimitService`].
    pub struct RateLimitFuture<F> {
        #[pin]
        state: State<F>,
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
        match self.project().state.project() {
            StateProjection::Admitted { future } => future.poll(cx),
            StateProjection::Refused { refusal, protocol } => {
                Poll::Ready(Ok(refusal.into_response(*protocol)))
            }
        }
    }
}

fn limiter(quota: Quota, keys: usize) -> Result<Arc<KeyedLimiter>, ConfigError> {
    Ok(Arc::new(KeyedLimiter::new(quota, keys, seed::or_own(None))?.when_full(KeysFull::ShareOne)))
}

const KEYS: usize = 1 << 16;
