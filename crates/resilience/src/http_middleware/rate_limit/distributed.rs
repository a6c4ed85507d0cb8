//! [`RateLimitLayer`] with limits that all instances of a service share.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use http::{Request, Response};
use pin_project_lite::pin_project;
use quorate_core::InvalidConfig;
use tower_layer::Layer;
use tower_service::Service;

use super::{Policy, RateLimitFuture, RateLimitLayer, Refusal, Verdict};
use crate::distributed::{Check, Decision, DistributedLimiter};

impl RateLimitLayer {
    /// Takes the permits from `limiter`, so that a client's quota holds across all instances. Call it last.
    ///
    /// Clients, exemptions and responses stay as configured. The limiter's
    /// [`keys`](crate::distributed::Config::keys) replaces the layer's capacity, and a new client that finds
    /// no room gets a 503. A client has its own quota only if [the limiter](DistributedLimiter::set_key_quota)
    /// gives it one. In quota headers, the remaining permits are those that this node last learned of.
    ///
    /// ```
    /// use std::net::SocketAddr;
    /// use axum::{Router, extract::ConnectInfo};
    /// use quorate_resilience::distributed::DistributedLimiter;
    /// use quorate_resilience::http_middleware::RateLimitLayer;
    ///
    /// fn limit(
    ///     app: Router,
    ///     limiter: DistributedLimiter,
    /// ) -> Result<Router, Box<dyn std::error::Error>> {
    ///     let peer = |peer: &ConnectInfo<SocketAddr>| peer.0;
    ///     let layer = RateLimitLayer::per_ip(limiter.quota(), peer).distributed(limiter)?;
    ///     Ok(app.layer(layer))
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] if the layer and the limiter have different quotas, or a client of the layer already has
    /// its own.
    pub fn distributed(
        self,
        limiter: DistributedLimiter,
    ) -> Result<DistributedRateLimitLayer, InvalidConfig> {
        let quota = self.0.limiter.quota();
        if quota != limiter.quota() {
            let allowed = format!("the limiter's, {}", limiter.quota());
            return Err(InvalidConfig::new("quota", format_args!("{quota}"), allowed));
        }
        if self.0.limiter.has_key_quotas() {
            let reason =
                "the limiter would not know the layer's; give them to `distributed::Config::with_key_quota`";
            return Err(InvalidConfig::conflict("key quotas", reason));
        }
        self.0.distributed.get_or_init(|| limiter.clone());
        Ok(DistributedRateLimitLayer { layer: self, limiter })
    }
}

/// A [`RateLimitLayer`] whose limits hold across all instances. [`RateLimitLayer::distributed`] creates it.
///
/// A request reaches the inner service only after it has its permit, for which it waits at most the limiter's
/// [`deadline`](crate::distributed::Config::deadline).
#[derive(Clone, Debug)]
pub struct DistributedRateLimitLayer {
    layer: RateLimitLayer,
    limiter: DistributedLimiter,
}

impl DistributedRateLimitLayer {
    fn verdict(&self, hash: u64, decision: Decision) -> Verdict {
        let headers = self.layer.0.policy.as_ref().and_then(|policy| {
            let quota = self.limiter.quota_of(hash);
            let own_policy = (quota != self.limiter.quota()).then(|| Policy::of(quota));
            let policy = own_policy.as_ref().unwrap_or(policy);
            match decision {
                Ok(admitted) => Some(policy.headers(admitted.remaining, quota.per() / quota.permits())),
                Err(rejected) => Some(policy.headers(0, rejected.retry_after?)),
            }
        });
        Verdict { result: decision.map(drop).map_err(Refusal::Rejected), headers }
    }
}

impl<S> Layer<S> for DistributedRateLimitLayer {
    type Service = DistributedRateLimitService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        DistributedRateLimitService { inner, layer: self.clone() }
    }
}

/// The tower service created by [`DistributedRateLimitLayer`].
#[derive(Clone, Debug)]
pub struct DistributedRateLimitService<S> {
    inner: S,
    layer: DistributedRateLimitLayer,
}

impl<S, In, Out> Service<Request<In>> for DistributedRateLimitService<S>
where
    S: Service<Request<In>, Response = Response<Out>> + Clone,
    Out: Default,
{
    type Response = Response<Out>;
    type Error = S::Error;
    type Future = DistributedRateLimitFuture<S, In, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let (head, body) = request.into_parts();
        let limiter = &self.layer.limiter;
        let client_hash = self.layer.layer.0.client_hash(limiter.seed(), &head);
        let request = Request::from_parts(head, body);
        let verdict = match client_hash {
            Ok(None) => Verdict::without_headers(Ok(())),
            Err(refusal) => Verdict::without_headers(Err(refusal)),
            Ok(Some(hash)) => match limiter.begin(hash) {
                Check::Decided(decision) => self.layer.verdict(hash, decision),
                Check::Waiting(waiter) => {
                    let layer = self.layer.clone();
                    let verdict =
                        Box::pin(async move { layer.verdict(hash, layer.limiter.finish(waiter).await) });
                    // The service that `poll_ready` made ready goes with the request.
                    let clone = self.inner.clone();
                    let inner = mem::replace(&mut self.inner, clone);
                    let waiting = Some(Waiting { verdict, inner, request });
                    return DistributedRateLimitFuture { waiting, response: None };
                }
            },
        };
        DistributedRateLimitFuture { waiting: None, response: Some(verdict.apply(&mut self.inner, request)) }
    }
}

pin_project! {
    /// The response future of [`DistributedRateLimitService`].
    pub struct DistributedRateLimitFuture<S, In, F> {
        waiting: Option<Waiting<S, In>>,
        #[pin]
        response: Option<RateLimitFuture<F>>,
    }
}

/// A request that waits for its key's owner.
struct Waiting<S, In> {
    verdict: BoxFuture<'static, Verdict>,
    inner: S,
    request: Request<In>,
}

impl<S, In, Out> Future for DistributedRateLimitFuture<S, In, S::Future>
where
    S: Service<Request<In>, Response = Response<Out>> + Clone,
    Out: Default,
{
    type Output = Result<Response<Out>, S::Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        if let Some(waiting) = this.waiting {
            let verdict = ready!(waiting.verdict.as_mut().poll(cx));
            let Waiting { mut inner, request, .. } = this.waiting.take().expect("it was polled just now");
            this.response.set(Some(verdict.apply(&mut inner, request)));
        }
        this.response.as_pin_mut().expect("a request that does not wait has a response").poll(cx)
    }
}
