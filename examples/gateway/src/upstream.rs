//! One service's backends, behind a circuit breaker, a load balancer and retries.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use http::header::RETRY_AFTER;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use prometheus::IntCounter;
use quorate_balance::{Balancer, Pick, Policy};
use quorate_resilience::http_middleware::{BodyEnd, GuardedBody};
use quorate_resilience::{Breaker, BreakerPermit, Clock, RetryBudget, Time, TokioClock};

use crate::backends::{self, Entry};
use crate::body::{Body, BoxError, Relay, full, text};
use crate::config::{ConfigError, UpstreamConfig, check_path, check_timeout};
use crate::exchange::{Exchange, Failed, Forward, Payload, Timeouts};
use crate::failover::Failover;
use crate::failures::RecentFailures;
use crate::headers::prepare_response;
use crate::pool::{Pool, fetch};

pub(crate) struct Upstream {
    name: Arc<str>,
    pub(crate) balancer: Balancer<Pool>,
    /// It counts requests, not attempts, so one dead backend does not open it.
    pub(crate) breaker: Breaker,
    failures: RecentFailures,
    budget: RetryBudget,
    retries: IntCounter,
    config: UpstreamConfig,
    timeouts: Timeouts,
}

impl Upstream {
    pub(crate) fn new(
        name: &str,
        config: &UpstreamConfig,
        idle_timeout: Duration,
        retries: IntCounter,
    ) -> Result<Self, ConfigError> {
        let field = |key| format!("upstreams.{name}.{key}");
        let invalid = |error: BoxError| ConfigError::invalid(format!("upstreams.{name}"), error);
        check_timeout(field("timeout"), config.timeout)?;
        check_timeout(field("connect_timeout"), config.connect_timeout)?;
        if matches!(config.policy, Policy::Affinity) {
            return Err(ConfigError::must_be(
                field("policy"),
                "a policy that needs no session key",
                "affinity",
            ));
        }
        let health_uri = match &config.health_path {
            Some(path) => check_path(field("health_path"), path).map(|_| path.parse::<Uri>().ok())?,
            None => None,
        };
        let mut balance = quorate_balance::Config::from(config.policy);
        (balance.slow_start, balance.checks, balance.outliers) =
            (config.slow_start, config.checks, config.outliers);
        balance.ewma_decay = config.ewma_decay;
        if config.policy == Policy::RoundRobin && config.backends.iter().any(|entry| entry.weight > 1) {
            balance.policy = Policy::WeightedRoundRobin;
        }
        let connect = config.connect_timeout.min(config.timeout);
        let build = || {
            let check = move |pool: &Pool| is_healthy(pool.address, health_uri.clone());
            Ok(Self {
                balancer: Balancer::with_health_check(balance, check)?,
                name: name.into(),
                failures: RecentFailures::default(),
                breaker: Breaker::new(config.breaker.clone())?,
                budget: RetryBudget::new(config.retry_budget)?,
                retries,
                config: config.clone(),
                timeouts: Timeouts { connect, head: config.timeout, idle: idle_timeout },
            })
        };
        let upstream = build().map_err(invalid)?;
        if upstream.has_host_names() {
            let lists = stream::iter([config.backends.clone()]);
            upstream.balancer.follow_with(backends::resolve(lists), Pool::new);
        } else {
            let backends = config.backends.iter().filter_map(Entry::literal);
            upstream
                .balancer
                .update_with::<SocketAddr>(backends, Pool::new)
                .map_err(|error| invalid(error.into()))?;
        }
        Ok(upstream)
    }

    pub(crate) fn has_host_names(&self) -> bool {
        self.config.backends.iter().any(|entry| entry.literal().is_none())
    }

    /// Returns a backend's response, or the gateway's own if there is none.
    pub(crate) async fn send(&self, request: &mut Forward) -> Response<Body> {
        let clock = TokioClock::new();
        let start = clock.now();
        let permit = match self.breaker.acquire(start) {
            Ok(permit) => Some(permit),
            Err(_) if !self.failures.covers(request.head.uri.path()) => None,
            Err(rejected) => {
                let mut response = text(StatusCode::SERVICE_UNAVAILABLE, rejected.reason);
                let seconds = rejected.retry_after.unwrap_or_default().as_secs() + 1;
                response.headers_mut().insert(RETRY_AFTER, seconds.into());
                return response;
            }
        };
        let result = self.retry(request, start).await;
        let (path, now) = (request.head.uri.path(), clock.now());
        match &result {
            // Clients' own mistakes say nothing about the service.
            Ok(response) if response.status().is_client_error() => permit.map(BreakerPermit::ignore),
            Err(Failed::Client) => permit.map(BreakerPermit::ignore),
            Ok(_) => {
                if now.since(start) >= self.config.breaker.slow_after {
                    self.failures.record(path, &Failed::TimedOut);
                }
                permit.map(|permit| permit.success(now))
            }
            Err(failed) => {
                self.failures.record(path, failed);
                permit.map(|permit| permit.failure(now))
            }
        };
        result.unwrap_or_else(Failed::into_response)
    }

    /// Tries one backend after another. There is no backoff, because each attempt goes to a different server.
    async fn retry(&self, request: &mut Forward, start: Time) -> Result<Response<Body>, Failed> {
        let end = start + self.config.timeout.saturating_mul(self.config.attempts.get());
        self.budget.deposit(start);
        let mut failover = Failover::new(&self.balancer);
        let mut pick = failover.pick().map_err(Failed::NoBackend)?;
        let (mut sent, mut last_sent) = (0, None);
        loop {
            let address = pick.address;
            let (failed, is_failing) = match self.attempt(pick, request).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            // An unsent request put no load on the service, so it costs neither an attempt nor budget.
            let is_unsent = matches!(failed, Failed::Unsent(_));
            if !is_unsent {
                sent += 1;
                if matches!(failed, Failed::Client)
                    || !request.is_repeatable()
                    || sent >= self.config.attempts.get()
                {
                    return Err(failed);
                }
                match failed {
                    Failed::Broken(_) => failover.broke(address),
                    _ => failover.failed(address),
                }
            }
            // The client must learn of an attempt that may have taken effect.
            let failed = last_sent.take().filter(|_| is_unsent).unwrap_or(failed);
            let now = TokioClock::new().now();
            // A move from a backend that fails everything to one that works is failover, not extra load.
            let is_allowed = |next: &Pick<Pool>| {
                let is_failover = is_failing && !next.is_failing() && self.config.retry_budget.percent > 0;
                is_unsent || is_failover || self.budget.withdraw(now)
            };
            match failover.pick() {
                Ok(next) if now < end + request.body_wait && is_allowed(&next) => pick = next,
                _ => return Err(failed),
            }
            last_sent = (sent > 0).then_some(failed);
            self.retries.inc();
        }
    }

    /// Sends the request to one backend and records the result. An error says whether the backend keeps failing.
    async fn attempt(
        &self,
        mut pick: Pick<Pool>,
        request: &mut Forward,
    ) -> Result<Response<Body>, (Failed, bool)> {
        let (response, exchange) = match self.receive(&mut pick, request).await {
            Ok(received) => received,
            Err(Failed::Client) => return Err((Failed::Client, false)),
            Err(failed) => {
                pick.failure();
                pick.log_failure(&self.name, &failed);
                return Err((failed, pick.is_failing()));
            }
        };
        let mut failure = None;
        if is_failure(response.status()) {
            pick.failure();
            pick.log_failure(&self.name, format_args!("answered {}", response.status()));
            failure = Some(pick.is_failing());
        }
        let response = response.map(|body| match body {
            Ok(buffered) => {
                exchange.finish(&pick);
                buffered
            }
            Err(stream) => self.relay(stream, pick, exchange),
        });
        match failure {
            Some(is_failing) => Err((Failed::Status(Box::new(response)), is_failing)),
            None => Ok(response),
        }
    }

    /// Returns the response with its body, or with the stream if the body is not short.
    async fn receive(
        &self,
        pick: &mut Pick<Pool>,
        request: &mut Forward,
    ) -> Result<(Response<Result<Body, Relay>>, Exchange), Failed> {
        let (response, exchange) = request.send(pick, self.timeouts).await?;
        let (mut head, body) = response.into_parts();
        let hop_by_hop = prepare_response(&mut head).map_err(|problem| Failed::Broken(problem.into()))?;
        if !is_failure(head.status) {
            pick.responded();
        }
        let body = Relay::new(body, hop_by_hop, self.timeouts.idle);
        // Reading a short body here lets a retry cover a backend that dies after the head.
        if !body.is_short() || matches!(request.payload, Payload::Streamed(..)) {
            return Ok((Response::from_parts(head, Err(body)), exchange));
        }
        match body.collect().await {
            Ok(body) => Ok((Response::from_parts(head, Ok(full(body.to_bytes()))), exchange)),
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {
                request.body_wait += self.timeouts.idle;
                Err(Failed::TimedOut)
            }
            Err(error) => Err(Failed::Broken(error.into())),
        }
    }

    /// Keeps the request in flight until its response has been read, and counts a broken response as a failure.
    fn relay(&self, body: Relay, mut pick: Pick<Pool>, exchange: Exchange) -> Body {
        let name = self.name.clone();
        let on_end = move |end: BodyEnd<'_>| match end {
            BodyEnd::Complete | BodyEnd::Trailers(_) => exchange.finish(&pick),
            BodyEnd::Failed if exchange.is_uploaded() => {
                pick.failure();
                pick.log_failure(&name, "the response body broke off or stalled");
            }
            _ => {}
        };
        GuardedBody::on_end(body, on_end).boxed()
    }
}

fn is_failure(status: StatusCode) -> bool {
    matches!(status.as_u16(), 500 | 502..=504)
}

/// Without a path, a backend is healthy if it accepts a connection. The balancer bounds the wait.
async fn is_healthy(address: SocketAddr, path: Option<Uri>) -> bool {
    let Some(path) = path else { return tokio::net::TcpStream::connect(address).await.is_ok() };
    let mut request = Request::new(Body::default());
    *request.uri_mut() = path;
    fetch(address, request).await.is_ok_and(|response| response.status().is_success())
}
