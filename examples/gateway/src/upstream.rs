//! One service's backends, behind a circuit breaker, a load balancer and retries.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::header::RETRY_AFTER;
use http::request::Parts;
use http::{Request, Response, StatusCode, Uri, Version};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prometheus::IntCounter;
use quorate_balance::{Backend, Balancer, NoBackend, Pick, Policy, Rate};
use quorate_resilience::{Breaker, Clock, RetryBudget, Time, TokioClock};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::body::{Body, BoxError, Relay, full, is_short, text};
use crate::config::{ConfigError, UpstreamConfig, check_path, check_timeout};
use crate::failover::Failover;
use crate::headers::{has_unknown_coding, remove_hop_by_hop};
use crate::pool::{Connection, Pool, connect, fetch};

pub(crate) struct Upstream {
    pub(crate) balancer: Balancer<Pool>,
    /// The same backends, regardless of health. Health lags behind a restart, so these are tried before a request fails.
    last_resort: Balancer<Pool>,
    /// It counts requests, not attempts, so one dead backend does not open it.
    pub(crate) breaker: Breaker,
    budget: RetryBudget,
    retries: IntCounter,
    config: UpstreamConfig,
    idle_timeout: Duration,
}

/// A request's body.
pub(crate) enum Payload {
    Buffered(Bytes),
    /// It can be sent only once. The channel closes when hyper has finished with it.
    Streamed(Option<Body>, watch::Receiver<()>),
}

/// Why an attempt gave no good response.
enum Failed {
    /// Nothing was sent, so any request may go to another backend.
    Unsent,
    /// The connection broke, or the response was malformed.
    Broken,
    TimedOut,
    Status(Box<Response<Body>>),
    /// The client's body broke off or stalled, which is not the backend's fault.
    Client,
    NoBackend(NoBackend),
}

impl Payload {
    pub(crate) fn streamed(body: Incoming, idle_timeout: Duration) -> Self {
        let (sending, sent) = watch::channel(());
        Self::Streamed(Some(Relay::new(body, idle_timeout, move || drop(sending)).boxed()), sent)
    }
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
        let mut blind = quorate_balance::Config::default();
        blind.outliers.ejected_max = Rate::ZERO;
        let build = || {
            let check = move |pool: &Pool| is_healthy(pool.address, health_uri.clone());
            Ok(Self {
                balancer: Balancer::with_health_check(balance, check)?,
                last_resort: Balancer::new(blind)?,
                breaker: Breaker::new(config.breaker.clone())?,
                budget: RetryBudget::new(config.retry_budget)?,
                retries,
                config: config.clone(),
                idle_timeout,
            })
        };
        let upstream = build().map_err(invalid)?;
        for balancer in [&upstream.balancer, &upstream.last_resort] {
            balancer
                .update_with::<SocketAddr>(config.backends.clone(), Pool::new)
                .map_err(|error| invalid(error.into()))?;
        }
        Ok(upstream)
    }

    pub(crate) fn follow(&self, snapshots: impl Stream<Item = Vec<Backend<SocketAddr>>> + Send + 'static) {
        let last_resort = self.last_resort.clone();
        let snapshots = snapshots.inspect(move |backends| {
            // The other balancer rejects the same lists, and logs them.
            let _ = last_resort.update_with::<SocketAddr>(backends.clone(), Pool::new);
        });
        self.balancer.follow_with(snapshots, Pool::new);
    }

    /// Returns a backend's response, or the gateway's own if there is none.
    pub(crate) async fn send(&self, head: Parts, payload: Payload) -> Response<Body> {
        let clock = TokioClock::new();
        let permit = match self.breaker.acquire(clock.now()) {
            Ok(permit) => permit,
            Err(rejected) => {
                let mut response = text(StatusCode::SERVICE_UNAVAILABLE, rejected.reason);
                let seconds = rejected.retry_after.unwrap_or_default().as_secs() + 1;
                response.headers_mut().insert(RETRY_AFTER, seconds.into());
                return response;
            }
        };
        let result = self.retry(&head, payload, permit.began()).await;
        match &result {
            // Clients' own mistakes say nothing about the service.
            Ok(response) if response.status().is_client_error() => permit.ignore(),
            Err(Failed::Client) => permit.ignore(),
            Ok(_) => permit.success(clock.now()),
            Err(_) => permit.failure(clock.now()),
        }
        result.unwrap_or_else(Failed::into_response)
    }

    /// Tries one backend after another. There is no backoff, because each attempt goes to a different server.
    async fn retry(&self, head: &Parts, mut payload: Payload, start: Time) -> Result<Response<Body>, Failed> {
        let is_repeatable = head.method.is_idempotent() && matches!(payload, Payload::Buffered(_));
        let end = start + self.config.timeout.saturating_mul(self.config.attempts.get());
        self.budget.deposit(start);
        let mut failover = Failover::new([&self.balancer, &self.last_resort]);
        let mut pick = failover.pick().map_err(Failed::NoBackend)?;
        let (mut sent, mut result) = (0, Failed::Unsent);
        loop {
            let address = pick.address;
            let failed = match self.attempt(pick, head, &mut payload).await {
                Ok(response) => return Ok(response),
                Err(failed) => failed,
            };
            // An unsent request put no load on the service, so it costs neither an attempt nor budget.
            let is_free = matches!(failed, Failed::Unsent);
            if !is_free {
                sent += 1;
                if !is_repeatable || sent >= self.config.attempts.get() {
                    return Err(failed);
                }
                match failed {
                    Failed::Broken => failover.broke(address),
                    _ => failover.failed(address),
                }
                result = failed;
            }
            let now = TokioClock::new().now();
            match failover.pick() {
                Ok(next) if now < end && (is_free || self.budget.withdraw(now)) => pick = next,
                _ => return Err(result),
            }
            self.retries.inc();
        }
    }

    /// Sends the request to one backend and records the result.
    async fn attempt(
        &self,
        mut pick: Pick<Pool>,
        head: &Parts,
        payload: &mut Payload,
    ) -> Result<Response<Body>, Failed> {
        let upload = match payload {
            Payload::Buffered(_) => None,
            Payload::Streamed(_, sent) => Some(sent.clone()),
        };
        // After a streamed request, the response may have ended before the upload.
        let is_reusable = upload.is_none();
        let expiry = async {
            // An upload may take as long as it keeps moving.
            if let Some(mut sent) = upload {
                let _ = sent.changed().await;
            }
            sleep(self.config.timeout).await;
        };
        let result = tokio::select! {
            biased;
            result = self.exchange(&pick, head, payload) => result,
            () = expiry => Err(Failed::TimedOut),
        };
        let is_failure = |status: StatusCode| matches!(status.as_u16(), 500 | 502..=504);
        match &result {
            Err(Failed::Client) => {}
            Ok((response, _)) if !is_failure(response.status()) => pick.success(),
            _ => pick.failure(),
        }
        let (response, connection) = result?;
        // This keeps the request in flight until its response has been read.
        let release = move || {
            if is_reusable {
                pick.put(connection);
            }
        };
        let response = response.map(|body| match body {
            Ok(bytes) => {
                release();
                full(bytes)
            }
            Err(stream) => Relay::new(stream, self.idle_timeout, release).boxed(),
        });
        if is_failure(response.status()) { Err(Failed::Status(Box::new(response))) } else { Ok(response) }
    }

    /// Returns the response with its body, or with the stream if the body is not short.
    async fn exchange(
        &self,
        pool: &Pool,
        head: &Parts,
        payload: &mut Payload,
    ) -> Result<(Response<Result<Bytes, Incoming>>, Connection), Failed> {
        let (response, connection) = loop {
            let (mut connection, is_new) = match pool.take().await {
                Some(connection) => (connection, false),
                None => {
                    let connecting = connect(pool.address, self.config.connect_timeout, self.idle_timeout);
                    (Box::pin(connecting).await.map_err(|_| Failed::Unsent)?, true)
                }
            };
            let body = match payload {
                Payload::Buffered(bytes) => full(bytes.clone()),
                Payload::Streamed(body, _) => body.take().expect("a stream is put back unless it was sent"),
            };
            let mut error = match connection.try_send_request(Request::from_parts(head.clone(), body)).await {
                Ok(response) => break (response, connection),
                Err(error) => error,
            };
            let Some(unsent) = error.take_message() else {
                return Err(if error.into_error().is_user() { Failed::Client } else { Failed::Broken });
            };
            if let Payload::Streamed(body, _) = payload {
                *body = Some(unsent.into_body());
            }
            if is_new {
                return Err(Failed::Unsent);
            }
        };
        let (mut response, body) = response.into_parts();
        if response.status.is_informational() || has_unknown_coding(&response.headers) {
            return Err(Failed::Broken);
        }
        remove_hop_by_hop(&mut response.headers);
        response.version = Version::HTTP_11;
        // Reading a short body here lets a retry cover a backend that dies after the head.
        let body = if is_short(&body) && matches!(payload, Payload::Buffered(_)) {
            Ok(body.collect().await.map_err(|_| Failed::Broken)?.to_bytes())
        } else {
            Err(body)
        };
        Ok((Response::from_parts(response, body), connection))
    }
}

impl Failed {
    fn into_response(self) -> Response<Body> {
        match self {
            Self::Status(response) => *response,
            Self::Unsent => text(StatusCode::SERVICE_UNAVAILABLE, "no backend accepted a connection"),
            Self::NoBackend(error) => text(StatusCode::SERVICE_UNAVAILABLE, error),
            Self::Broken => {
                text(StatusCode::BAD_GATEWAY, "the backend failed; the request may have taken effect")
            }
            Self::TimedOut => {
                text(StatusCode::GATEWAY_TIMEOUT, "the backend timed out; the request may have taken effect")
            }
            Self::Client => text(StatusCode::BAD_REQUEST, "the request body broke off or stalled"),
        }
    }
}

/// Without a path, a backend is healthy if it accepts a connection. The balancer bounds the wait.
async fn is_healthy(address: SocketAddr, path: Option<Uri>) -> bool {
    let Some(path) = path else { return tokio::net::TcpStream::connect(address).await.is_ok() };
    let mut request = Request::new(Body::default());
    *request.uri_mut() = path;
    fetch(address, request).await.is_ok_and(|response| response.status().is_success())
}
