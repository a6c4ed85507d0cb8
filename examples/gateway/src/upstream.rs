//! One service's backends, behind a circuit breaker, a load balancer and retries.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, FuturesUnordered};
use http::header::RETRY_AFTER;
use http::{HeaderMap, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use prometheus::IntCounter;
use quorate_balance::retry::{AttemptId, Failure, Race, Retrier, Retries, Verdict};
use quorate_balance::{Balancer, Pick, Policy, Tried};
use quorate_resilience::circuit_breaker::{Breaker, BreakerPermit};
use quorate_resilience::clock::{Clock, TokioClock};
use quorate_resilience::http_middleware::{BodyEnd, ByStatus, GuardedBody};
use tokio::time::Instant;

use crate::backends::{self, Entry};
use crate::body::{Body, BoxError, Relay, full, text};
use crate::config::{ConfigError, UpstreamConfig, check_path, check_timeout};
use crate::exchange::{Exchange, Failed, Forward, Payload, Timeouts};
use crate::failures::RecentFailures;
use crate::headers::prepare_response;
use crate::pool::{Pool, fetch};

pub(crate) struct Upstream {
    name: Arc<str>,
    retrier: Retrier<Pool>,
    /// It counts requests, not attempts, so one dead backend does not open it.
    pub(crate) breaker: Breaker,
    failures: RecentFailures,
    retries: IntCounter,
    pub(crate) config: UpstreamConfig,
    /// The time for all attempts to get a response head.
    call_timeout: Duration,
    idle_timeout: Duration,
}

/// A backend's response.
struct Received {
    /// It has the body if that is short, and otherwise the stream.
    response: Response<Result<Body, Relay>>,
    exchange: Exchange,
}

/// An attempt that has ended.
struct Finish {
    id: AttemptId,
    pick: Pick<Pool>,
    result: Result<Received, Failed>,
    /// How long it waited for a short body that stalled.
    body_wait: Duration,
}

/// Each attempt's share of the call's time, if the upstream has no `timeout`.
const DEFAULT_SHARE: Duration = Duration::from_secs(10);

impl Upstream {
    pub(crate) fn new(
        name: &str,
        config: &UpstreamConfig,
        idle_timeout: Duration,
        retries: IntCounter,
    ) -> Result<Self, ConfigError> {
        let field = |key| format!("upstreams.{name}.{key}");
        let invalid = |error: BoxError| ConfigError::invalid(format!("upstreams.{name}"), error);
        let share = config.timeout.unwrap_or(DEFAULT_SHARE);
        check_timeout(field("timeout"), share)?;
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
            (config.slow_start, config.checks.unwrap_or_default(), config.outliers);
        balance.ewma_decay = config.ewma_decay;
        balance.silence_max = config.silence_max;
        if config.policy == Policy::RoundRobin && config.backends.iter().any(|entry| entry.weight > 1) {
            balance.policy = Policy::WeightedRoundRobin;
        }
        let build = || {
            let check = move |pool: &Pool| is_healthy(pool.address, health_uri.clone());
            let balancer = if config.health_path.is_some() || config.checks.is_some() {
                Balancer::with_health_check(balance, check)?
            } else {
                Balancer::new(balance)?
            };
            Ok(Self {
                retrier: Retrier::new(balancer, config.attempts.get(), config.retry_budget)?
                    .for_proxy()
                    .classify_with(classify),
                name: name.into(),
                failures: RecentFailures::default(),
                breaker: Breaker::new(config.breaker.clone())?,
                retries,
                config: config.clone(),
                call_timeout: share.saturating_mul(config.attempts.get()),
                idle_timeout,
            })
        };
        let upstream = build().map_err(invalid)?;
        if upstream.has_host_names() {
            let lists = stream::iter([config.backends.clone()]);
            upstream.balancer().follow_with(backends::resolve(lists), Pool::new);
        } else {
            let backends = config.backends.iter().filter_map(Entry::literal);
            upstream
                .balancer()
                .update_with::<SocketAddr>(backends, Pool::new)
                .map_err(|error| invalid(error.into()))?;
        }
        Ok(upstream)
    }

    pub(crate) fn balancer(&self) -> &Balancer<Pool> {
        self.retrier.balancer()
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
        let result = self.retry(request).await;
        let (path, now) = (request.head.uri.path(), clock.now());
        match &result {
            // A client's broken upload says nothing about the service. An answer such as 404 shows that it
            // works.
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

    async fn retry(&self, request: &mut Forward) -> Result<Response<Body>, Failed> {
        let end = Instant::now() + self.call_timeout;
        let mut retries = self.retrier.begin(Tried::new());
        if self.config.timeout.is_none() {
            retries.enable_hedges(Some(self.call_timeout));
        }
        let mut pick = retries.pick().map_err(Failed::NoBackend)?;
        let mut last_sent = None;
        loop {
            let failed = match self.race(&mut retries, pick, request, end, &mut last_sent).await {
                Ok(response) => return Ok(response),
                Err(failed) => failed,
            };
            let failure = failed.failure();
            // The client must learn of an attempt that may have taken effect.
            let failed = last_sent.take().filter(|_| matches!(failed, Failed::Unsent(_))).unwrap_or(failed);
            let is_allowed =
                retries.retry(failure, request.is_repeatable(), end + request.body_wait).await.is_ok();
            let Some(Ok(next)) = is_allowed.then(|| retries.pick()) else { return Err(failed) };
            (pick, last_sent) = (next, Some(failed));
            self.retries.inc();
        }
    }

    /// Sends the request, and hedges it while it is slow. It fails when no open attempt is left that could
    /// succeed.
    async fn race(
        &self,
        retries: &mut Retries<'_, Pool>,
        pick: Pick<Pool>,
        request: &mut Forward,
        end: Instant,
        last_sent: &mut Option<Failed>,
    ) -> Result<Response<Body>, Failed> {
        let mut race = Race::new(&request.head.method);
        let mut open = FuturesUnordered::new();
        let mut next = Some((race.begin_attempt(), pick));
        loop {
            let end = end + request.body_wait;
            let Finish { id, mut pick, result, body_wait } = match next.take() {
                Some((id, pick)) => match request.copy() {
                    None => self.attempt(id, pick, request, end).await,
                    Some(mut copy) => {
                        open.push(async move { self.attempt(id, pick, &mut copy, end).await });
                        continue;
                    }
                },
                None => tokio::select! {
                    biased;
                    Some(finish) = open.next() => finish,
                    hedge = retries.next_hedge(), if Instant::now() < end => {
                        self.retries.inc();
                        next = Some((race.begin_attempt(), hedge));
                        continue;
                    }
                },
            };
            request.body_wait += body_wait;
            let result = match result {
                Ok(received) => Ok(self.respond(retries, pick, received)),
                Err(Failed::Client) => return Err(Failed::Client),
                Err(failed @ Failed::Stale(_))
                    if retries.record_stale(&mut pick, request.is_repeatable()) =>
                {
                    *last_sent = Some(failed);
                    next = Some((id, pick));
                    continue;
                }
                Err(failed) => {
                    if !matches!(failed, Failed::Stale(_)) {
                        retries.record_failure(&mut pick, failed.failure());
                    }
                    pick.log_failure(&self.name, &failed);
                    Err(failed)
                }
            };
            let failure = result.as_ref().map_or_else(|failed| Some(failed.failure()), failure_of);
            match race.end_attempt(retries, id, result) {
                Some(Ok(response)) if failure_of(&response).is_some() => {
                    return Err(Failed::Status(Box::new(response)));
                }
                Some(result) => return result,
                None => {}
            }
            if let Some(failure) = failure {
                retries.hedge_failed(failure);
            }
        }
    }

    /// Sends the request to one backend. Without a `timeout`, it may wait for the response head until the
    /// call's `end`.
    async fn attempt(
        &self,
        id: AttemptId,
        mut pick: Pick<Pool>,
        request: &mut Forward,
        end: Instant,
    ) -> Finish {
        // If the attempt loses to a hedge, or the client leaves, the wait then counts towards `silence_max`.
        if matches!(request.payload, Payload::Buffered(_)) {
            pick.awaiting_response();
        }
        let head = self.config.timeout.unwrap_or_else(|| end.saturating_duration_since(Instant::now()));
        let timeouts =
            Timeouts { connect: self.config.connect_timeout.min(head), head, idle: self.idle_timeout };
        let mut body_wait = Duration::ZERO;
        let result = self.receive(&pick, request, timeouts, &mut body_wait).await;
        Finish { id, pick, result, body_wait }
    }

    /// Sends the request, and reads the response's body if that is short.
    async fn receive(
        &self,
        pool: &Pool,
        request: &mut Forward,
        timeouts: Timeouts,
        body_wait: &mut Duration,
    ) -> Result<Received, Failed> {
        let (response, exchange) = request.send(pool, timeouts).await?;
        let (mut head, body) = response.into_parts();
        let hop_by_hop = prepare_response(&mut head).map_err(|problem| Failed::Broken(problem.into()))?;
        let body = Relay::new(body, hop_by_hop, self.idle_timeout);
        // Reading a short body here lets a retry or a hedge cover a backend that dies after the head.
        if !body.is_short() || matches!(request.payload, Payload::Streamed(..)) {
            return Ok(Received { response: Response::from_parts(head, Err(body)), exchange });
        }
        match body.collect().await {
            Ok(body) => {
                Ok(Received { response: Response::from_parts(head, Ok(full(body.to_bytes()))), exchange })
            }
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {
                *body_wait = self.idle_timeout;
                Err(Failed::TimedOut)
            }
            Err(error) => Err(Failed::Broken(error.into())),
        }
    }

    /// Records a backend's response, and prepares it for the client.
    fn respond(
        &self,
        retries: &mut Retries<'_, Pool>,
        mut pick: Pick<Pool>,
        received: Received,
    ) -> Response<Body> {
        let Received { response, exchange } = received;
        if let Verdict::Failure(_) = retries.record_response(&mut pick, response.status(), response.headers())
        {
            pick.log_failure(&self.name, format_args!("answered {}", response.status()));
        }
        response.map(|body| match body {
            Ok(buffered) => {
                exchange.finish(&pick);
                buffered
            }
            Err(stream) => self.relay(stream, pick, exchange),
        })
    }

    /// Keeps the request in flight until its response has been read, and counts a broken response as a
    /// failure.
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

/// Other statuses and `Retry-After` are meant for the client, so the gateway passes them on.
fn classify(status: StatusCode, _: &HeaderMap) -> Verdict {
    match status.as_u16() {
        500 | 502..=504 => ByStatus::classify(status, &HeaderMap::new()),
        _ => Verdict::IGNORE,
    }
}

fn failure_of(response: &Response<Body>) -> Option<Failure> {
    match classify(response.status(), response.headers()) {
        Verdict::Failure(failure) => Some(failure),
        _ => None,
    }
}

/// Without a path, a backend is healthy if it accepts a connection. The balancer bounds the wait.
async fn is_healthy(address: SocketAddr, path: Option<Uri>) -> bool {
    let Some(path) = path else { return tokio::net::TcpStream::connect(address).await.is_ok() };
    let mut request = Request::new(Body::default());
    *request.uri_mut() = path;
    fetch(address, request).await.is_ok_and(|response| response.status().is_success())
}
