//! The application's own conditions for readiness.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_core::InvalidConfig;
use quorate_core::internal::with_sources;
use quorate_driver::handle::Unhealthy;
use quorate_operator::layout::is_service_name;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::error::BoxError;
use super::{Cluster, Error};

/// # Readiness
impl Cluster {
    /// Adds a named check of the application's own, such as of its port or its database. The node is
    /// [ready](crate::cluster#readiness) only while the latest run of each check has succeeded.
    ///
    /// The node runs `check` at once, and then once in each `interval` until it stops. Until the first success, a
    /// failed run is repeated within a second. A run fails if it returns an error, panics, or has not ended within
    /// `interval`. The check must not block its thread; use `spawn_blocking` for that.
    ///
    /// The status and `/ready` name a failing check. Only the log has its error, which may quote a password.
    ///
    /// Add the checks before you start the services, so that the node is never ready without them.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate::cluster::{Cluster, Error};
    /// use tokio::net::TcpStream;
    ///
    /// fn check_own_port(cluster: &Cluster) -> Result<(), Error> {
    ///     cluster.add_check("port", Duration::from_secs(1), || TcpStream::connect("127.0.0.1:3000"))
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if the name is in use or is not valid as a service's name, if `interval` is not
    /// between 10 ms and an hour, or if the node has 64 checks. [`Error::Stopping`] if the node has stopped.
    #[doc(alias("health check", "readiness probe"))]
    pub fn add_check<Run, T, E>(
        &self,
        name: &str,
        interval: Duration,
        mut check: impl FnMut() -> Run + Send + 'static,
    ) -> Result<(), Error>
    where
        Run: Future<Output = Result<T, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        let erased = move || check().map(|result| result.map(drop).map_err(Into::into)).boxed();
        self.readiness.checks.add(name, interval, Box::new(erased))
    }
}

type Check = Box<dyn FnMut() -> BoxFuture<'static, Result<(), BoxError>> + Send>;

#[derive(Default)]
pub(super) struct Checks(Mutex<State>);

#[derive(Default)]
struct State {
    /// Whether each check passes, by name.
    results: BTreeMap<String, bool>,
    tasks: JoinSet<()>,
    is_closed: bool,
}

impl Checks {
    fn add(self: &Arc<Self>, name: &str, interval: Duration, check: Check) -> Result<(), Error> {
        let allowed = "1 to 64 lower-case ASCII letters, digits, - and _";
        InvalidConfig::require(is_service_name(name), "check", name, allowed)?;
        InvalidConfig::require(INTERVALS.contains(&interval), "interval", interval, "10ms to 1h")?;
        let mut state = self.lock();
        if state.is_closed {
            return Err(Error::Stopping);
        }
        let is_free = !state.results.contains_key(name);
        InvalidConfig::require(is_free, "check", name, "a name that no other check of this node has")?;
        InvalidConfig::require(state.results.len() < CHECKS_MAX, "check", name, "at most 64 checks")?;
        state.results.insert(name.to_owned(), false);
        state.tasks.spawn(repeat(Arc::downgrade(self), name.to_owned(), interval, check));
        Ok(())
    }

    /// Whether each check passes, by name.
    pub(super) fn results(&self) -> BTreeMap<String, bool> {
        self.lock().results.clone()
    }

    pub(super) fn health(&self) -> Result<(), Unhealthy> {
        let state = self.lock();
        let failing = state.results.iter().filter(|(_, passes)| !**passes);
        let problems = Vec::from_iter(
            failing.map(|(name, _)| format!("the check `{name}` does not pass; see this node's log")),
        );
        if problems.is_empty() { Ok(()) } else { Err(Unhealthy::new(problems.join("; "))) }
    }

    /// Ends the checks, and waits until they have released what they hold of the application.
    pub(super) async fn close(&self) {
        self.lock().is_closed = true;
        let mut tasks = std::mem::take(&mut self.lock().tasks);
        tasks.shutdown().await;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn repeat(checks: Weak<Checks>, name: String, interval: Duration, mut check: Check) {
    let mut has_passed = None;
    let mut has_ever_passed = false;
    loop {
        let next = Instant::now() + interval;
        let run = AssertUnwindSafe(async { check().await }).catch_unwind();
        let result = match timeout_at(next, run).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err("it has panicked".into()),
            Err(_) => Err(format!("it has not ended within its interval of {interval:?}").into()),
        };
        let passes = result.is_ok();
        if has_passed.replace(passes) != Some(passes) {
            match result {
                Ok(()) => tracing::info!(check = name, "the check passes"),
                Err(error) => {
                    let error = with_sources(&*error);
                    tracing::warn!(check = name, %error, "the check fails, so the node is not ready");
                }
            }
            let Some(checks) = checks.upgrade() else { return };
            checks.lock().results.insert(name.clone(), passes);
        }
        has_ever_passed |= passes;
        sleep_until(if has_ever_passed { next } else { next.min(Instant::now() + STARTING_INTERVAL) }).await;
    }
}

/// The first run often comes before the application has bound its port.
const STARTING_INTERVAL: Duration = Duration::from_secs(1);
/// Each check is in each report of the node.
const CHECKS_MAX: usize = 64;
const INTERVALS: std::ops::RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(3600);
