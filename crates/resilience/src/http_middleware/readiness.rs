//! A readiness endpoint.

use std::convert::Infallible;
use std::fmt::{self, Display};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Request, Response, StatusCode};
use tower_service::Service;

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Check = dyn Fn() -> BoxFuture<Result<(), String>> + Send + Sync;

/// A tower service that answers 200 if all its named checks pass, and 503 otherwise.
///
/// Each request runs all checks concurrently. The body has one line per check, such as `database: ok`,
/// `cache: failed` or `queue: timed out`. See the [module documentation](super#example) for an example.
///
/// Use it as a readiness probe, not as a liveness probe: restarting a process does not repair its database.
#[doc(alias("health check", "readyz", "probe"))]
#[derive(Clone)]
pub struct ReadinessEndpoint {
    checks: Vec<(Arc<str>, Arc<Check>)>,
    timeout: Duration,
    shows_errors: bool,
}

impl ReadinessEndpoint {
    /// Creates an endpoint without checks, which is always ready.
    pub fn new() -> Self {
        Self { checks: Vec::new(), timeout: Duration::from_millis(800), shows_errors: false }
    }

    /// Adds a check, which passes if it returns `Ok` in time. A check that times out is dropped.
    #[must_use]
    pub fn check<F, T, E>(mut self, name: &str, check: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
        E: Display,
    {
        let check = move || -> BoxFuture<_> {
            let result = check();
            Box::pin(async move { result.await.map(drop).map_err(|error| format!("{error:#}")) })
        };
        self.checks.push((name.into(), Arc::new(check)));
        self
    }

    /// Sets the time allowed for each check. The default, 800 ms, fits within Kubernetes' default probe
    /// timeout of 1 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Adds each error's text to the body. It is off by default, because errors can contain addresses and
    /// passwords.
    #[must_use]
    pub fn with_error_details(self) -> Self {
        Self { shows_errors: true, ..self }
    }

    /// Runs the checks and returns the response, for servers that do not use tower.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the running checks.
    pub async fn respond(&self) -> Response<String> {
        // Each running check, and its result once it has ended. The checks run concurrently.
        let mut checks = Vec::with_capacity(self.checks.len());
        for (_, check) in &self.checks {
            checks.push((Box::pin(tokio::time::timeout(self.timeout, check())), None));
        }
        poll_fn(|cx| {
            for (check, result) in checks.iter_mut().filter(|(_, result)| result.is_none()) {
                if let Poll::Ready(finished) = check.as_mut().poll(cx) {
                    *result = Some(finished);
                }
            }
            if checks.iter().all(|(_, result)| result.is_some()) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;

        let mut response = Response::new(String::new());
        for ((name, _), (_, result)) in self.checks.iter().zip(checks) {
            if !matches!(result, Some(Ok(Ok(())))) {
                *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            }
            let line = match result {
                Some(Ok(Ok(()))) => format!("{name}: ok"),
                Some(Ok(Err(error))) if self.shows_errors => format!("{name}: failed: {error}"),
                Some(Ok(Err(_))) => format!("{name}: failed"),
                _ => format!("{name}: timed out"),
            };
            response.body_mut().extend([line.replace(char::is_control, " ").as_str(), "\n"]);
        }
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }
}

impl Default for ReadinessEndpoint {
    fn default() -> Self {
        Self::new()
    }
}

impl<B> Service<Request<B>> for ReadinessEndpoint {
    type Response = Response<String>;
    type Error = Infallible;
    type Future = BoxFuture<Result<Response<String>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<B>) -> Self::Future {
        let endpoint = self.clone();
        Box::pin(async move { Ok(endpoint.respond().await) })
    }
}

impl fmt::Debug for ReadinessEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReadinessEndpoint({:?})", Vec::from_iter(self.checks.iter().map(|(name, _)| name)))
    }
}
