//! Routes requests with a cached map, and follows redirects.
//!
//! ```
//! use std::convert::Infallible;
//!
//! use quorate_partition::router::{Config, Router};
//! use quorate_partition::{BoxError, NodeId, PartitionMap};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), BoxError> {
//! let cached = PartitionMap::ranges([1])?;
//! let mut current = cached.clone();
//! current.set_replicas(current.lookup(b"key").id(), [2])?;
//!
//! let (_authority, source) = tokio::sync::watch::channel(current.clone());
//! let router = Router::new(cached, source, Config::default())?;
//! let served_by = router.call(b"key", |route| {
//!     // The node that receives the request makes this check.
//!     let answer = current.check(route.node, b"key", route.partition.epoch()).map(|_| route.node);
//!     async { Ok::<_, Infallible>(answer) }
//! });
//! assert_eq!(served_by.await?, NodeId::new(2));
//! router.refresh().await?;
//! assert_eq!(*router.map(), current);
//! # Ok(())
//! # }
//! ```

mod cache;

use std::convert::Infallible;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::{Backoff, Checkable, ClusterId, HasOutcome, InvalidConfig, Jitter, NodeId, Outcome};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use self::cache::Cache;
use crate::{BoxError, Delta, Error, Partition, PartitionMap, Redirect};

/// Where a router gets newer versions of the map.
pub trait MapSource: Send + Sync {
    /// Returns [`PartitionMap::delta_since`] of the authority's map. The router ignores an outdated answer.
    fn fetch(&self, since: u64) -> impl Future<Output = Result<Delta, BoxError>> + Send;
}

/// For an authority in the same process.
impl MapSource for watch::Receiver<PartitionMap> {
    async fn fetch(&self, since: u64) -> Result<Delta, BoxError> {
        Ok(self.borrow().delta_since(since))
    }
}

/// The limits of a [`Router`].
#[derive(Clone, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct Config {
    /// How many redirects one call follows before it fails. The default of 16 outlasts an election of about 3
    /// s.
    pub redirects_max: u32,
    /// The first delay after a redirect that names no better route. It doubles each time. Default: 5 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub backoff_min: Duration,
    /// The longest such delay. Default: 500 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub backoff_max: Duration,
    /// The shortest time between two fetches. More protects the source, and less ends redirects sooner.
    /// Default: 10 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub refresh_interval_min: Duration,
    /// How long a fetch may take. Default: 2 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub refresh_timeout: Duration,
    /// How long calls avoid a node that has failed a request. One call then waits up to `backoff_max` for a
    /// new map, and tries the node again. Default: 5 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub avoid_for: Duration,
    /// Seeds the jitter. Give each process its own seed. Default: 0.
    pub seed: u64,
}

impl Config {
    fn validate(&self) -> Result<(), Error> {
        Error::backoff(self.backoff_min, self.backoff_max)?;
        Error::positive("refresh_timeout", self.refresh_timeout)
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate().map_err(Error::into_invalid_config)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            redirects_max: 16,
            backoff_min: Duration::from_millis(5),
            backoff_max: Duration::from_millis(500),
            refresh_interval_min: Duration::from_millis(10),
            refresh_timeout: Duration::from_secs(2),
            avoid_for: Duration::from_secs(5),
            seed: 0,
        }
    }
}

/// Where to send a request. Send the partition's ID and epoch with it, for [`Partition::check`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Route {
    /// The newest known descriptor that contains the key.
    pub partition: Partition,
    /// The node to ask.
    pub node: NodeId,
}

/// Why [`Router::call`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError<E> {
    /// Each attempt was redirected, so the request was not executed.
    #[error("gave up after {redirects} redirects; {last}")]
    Redirects {
        /// The number of redirects received.
        redirects: u32,
        /// The last of them.
        last: Redirect,
        /// Why the call's latest refresh failed, if it did.
        #[source]
        refresh: Option<RefreshError>,
    },
    /// The caller's function failed. The request may have been executed, so it was not sent again.
    #[error(transparent)]
    Request(E),
    /// No replica executed the request, and one answered with a descriptor of another cluster.
    #[error("request not executed: node {node} belongs to cluster {theirs}; check its address")]
    #[non_exhaustive]
    WrongCluster {
        /// The node that was asked.
        node: NodeId,
        /// The cluster in its answer.
        theirs: ClusterId,
    },
}

impl<E> HasOutcome for CallError<E> {
    fn outcome(&self) -> Outcome {
        match self {
            Self::Redirects { .. } | Self::WrongCluster { .. } => Outcome::NotDone,
            Self::Request(_) => Outcome::Unknown,
        }
    }
}

/// A fetch failed, timed out or returned a delta of another map. The cached map is unchanged.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot refresh the partition map")]
pub struct RefreshError(#[source] Arc<dyn std::error::Error + Send + Sync>);

impl HasOutcome for RefreshError {
    fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// A client-side router. Clones share the cache.
pub struct Router<S>(Arc<Shared<S>>);

struct Shared<S> {
    source: S,
    config: Config,
    cache: Mutex<Cache>,
    fetch_ended: Notify,
}

impl<S: MapSource> Router<S> {
    /// Creates a router that starts from `map`, which may be any earlier version of the source's map.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if `backoff_min` or `refresh_timeout` is zero, or `backoff_max` is below
    /// `backoff_min`.
    pub fn new(map: PartitionMap, source: S, config: Config) -> Result<Self, Error> {
        config.validate()?;
        let cache = Mutex::new(Cache::new(map, &config));
        Ok(Self(Arc::new(Shared { source, config, cache, fetch_ended: Notify::new() })))
    }

    /// The cached map. Redirects can make routes newer than it, so [`refresh`](Self::refresh) before you list
    /// it.
    pub fn map(&self) -> Arc<PartitionMap> {
        self.cache().map.clone()
    }

    /// Returns the cached route of `key`.
    pub fn route(&self, key: &[u8]) -> Route {
        self.cache().route(key, None)
    }

    /// Calls `send` with the key's route, and again with a better route after each [`Redirect`].
    ///
    /// `send` must bound its own wait. It returns a redirect only if the request was certainly not executed.
    /// To scan key ranges, call with a cursor, and continue from the [`end`](Partition::end) of the route
    /// that was served.
    ///
    /// After an error or [`Redirect::Unavailable`], calls for all partitions [avoid](Config::avoid_for) the
    /// node, unless a replica names it as the leader. A call that has no other replica first waits up to
    /// `backoff_max` for a new map. Dropping the future drops the attempt in flight, which counts as an
    /// error.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn call<T, E, F>(&self, key: &[u8], mut send: impl FnMut(Route) -> F) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<Result<T, Redirect>, E>>,
    {
        let config = &self.0.config;
        let mut backoff = None;
        let mut refresh = None;
        let mut redirects = 0_u32;
        let mut foreign = None;
        let mut tried = Vec::new();
        if self.cache().take_outdated(key) {
            refresh = self.refresh().await.err();
        } else if self.cache().has_only_failed_route(key) {
            // Otherwise each partition of a removed node would have to fail once.
            let _ = timeout(config.backoff_max, self.refresh()).await;
        }
        let (mut route, is_retrial) = self.cache().dispatch(key, None);
        // A node that was removed sends no redirect, so only the source can tell.
        if is_retrial && self.cache().begin_retrial() {
            let refreshed = timeout(config.backoff_max, self.refresh()).await;
            let mut cache = self.cache();
            cache.skips_refresh = !matches!(refreshed, Ok(Ok(())));
            if cache.route(key, None).partition != route.partition {
                route = cache.dispatch(key, None).0;
            }
        }
        loop {
            let mut attempt = Attempt { cache: &self.0.cache, route: &route, is_answered: false };
            let answer = send(route.clone()).await.map_err(CallError::Request)?;
            attempt.is_answered = true;
            drop(attempt);
            let mut last = match answer {
                Ok(response) => return Ok(response),
                Err(redirect) => redirect,
            };
            if let Some(theirs) = self.cache().foreign_cluster(&last) {
                foreign = Some(CallError::WrongCluster { node: route.node, theirs });
                last = Redirect::Unavailable;
            }
            let crowded = self.cache().learn(key, &route, &last);
            redirects = redirects.saturating_add(1);
            if redirects > config.redirects_max {
                return Err(foreign.unwrap_or(CallError::Redirects { redirects, last, refresh }));
            }
            tried.push((route.partition.epoch, route.node));
            let untried = |route: &Route| !tried.contains(&(route.partition.epoch, route.node));
            let next = self.cache().route(key, Some(&last));
            let unexplained =
                matches!(last, Redirect::Stale(_)) && next.partition.epoch <= route.partition.epoch;
            if crowded || unexplained || !untried(&next) {
                refresh = self.refresh().await.err();
            }
            if !untried(&self.cache().route(key, Some(&last))) {
                let backoff = backoff.get_or_insert_with(|| {
                    Backoff::new(
                        config.backoff_min,
                        config.backoff_max,
                        Jitter::Equal,
                        self.cache().rng.fork(),
                    )
                });
                sleep(backoff.next_pause()).await;
            }
            // Once the others have been tried, a suspect may be the only replica that can serve.
            let mut cache = self.cache();
            route = cache.dispatch(key, Some(&last)).0;
            if !untried(&route) && !matches!(last, Redirect::NotLeader(Some(leader)) if leader == route.node)
            {
                route.node = route.partition.replicas[redirects as usize % route.partition.replicas.len()];
            }
        }
    }

    /// Fetches the changes to the map. Concurrent callers share one fetch, which may have started before the
    /// call.
    ///
    /// If the fetching caller is dropped, a waiting one takes over. If it is no longer polled, that happens
    /// within 30 ms.
    ///
    /// # Errors
    ///
    /// See [`RefreshError`].
    pub async fn refresh(&self) -> Result<(), RefreshError> {
        let Some(claim) = self.claim_fetch().await else { return self.cache().last_fetch.clone() };
        let result = tokio::select! {
            biased;
            result = self.fetch() => result,
            never = claim.renew() => match never {},
        };
        let mut cache = self.cache();
        // After a takeover, the waiting callers get the result of the newer fetch.
        if cache.claims == claim.number {
            cache.fetches += 1;
            cache.failed_since_fetch.clear();
            cache.last_fetch = result.clone();
        }
        result
    }

    async fn fetch(&self) -> Result<(), RefreshError> {
        let Shared { source, config, .. } = &*self.0;
        let previous = self.cache().fetch_started;
        let wait = previous.map(|at| config.refresh_interval_min.saturating_sub(at.elapsed()));
        if let Some(wait) = wait.filter(|wait| !wait.is_zero()) {
            sleep(wait).await;
        }
        self.cache().fetch_started = Some(Instant::now());
        let since = self.cache().map.version();
        let fetched = timeout(config.refresh_timeout, source.fetch(since)).await;
        let applied =
            fetched.unwrap_or_else(|late| Err(late.into())).and_then(|delta| Ok(self.apply(&delta)?));
        applied.map_err(|error| RefreshError(error.into()))
    }

    /// Waits for the right to fetch. `None` if another caller has completed a fetch meanwhile.
    async fn claim_fetch(&self) -> Option<Claim<'_, S>> {
        let fetches = self.cache().fetches;
        loop {
            let ended = self.0.fetch_ended.notified();
            let left = {
                let mut cache = self.cache();
                if cache.fetches != fetches {
                    return None;
                }
                match cache.claim_renewed.map(|at| CLAIM_LIFE.saturating_sub(at.elapsed())) {
                    Some(left) if !left.is_zero() => left,
                    _ => {
                        (cache.claims, cache.claim_renewed) = (cache.claims + 1, Some(Instant::now()));
                        return Some(Claim { shared: &self.0, number: cache.claims });
                    }
                }
            };
            let _ = timeout(left, ended).await;
        }
    }

    /// Applies a delta that was pushed to this process.
    ///
    /// # Errors
    ///
    /// The errors of [`PartitionMap::apply`].
    pub fn apply(&self, delta: &Delta) -> Result<(), Error> {
        self.cache().apply(delta)
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.0.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S> Clone for Router<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S> fmt::Debug for Router<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Router").field("config", &self.0.config).finish_non_exhaustive()
    }
}

/// The right to fetch. It expires unless it is renewed, so a caller that is not polled cannot keep it.
///
/// A task cannot do the fetch instead, because the source may borrow.
struct Claim<'a, S> {
    shared: &'a Shared<S>,
    number: u64,
}

impl<S> Claim<'_, S> {
    async fn renew(&self) -> Infallible {
        loop {
            self.set_renewed(Some(Instant::now()));
            sleep(CLAIM_LIFE / 3).await;
        }
    }

    fn set_renewed(&self, at: Option<Instant>) {
        let mut cache = self.shared.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.claims == self.number {
            cache.claim_renewed = at;
        }
    }
}

impl<S> Drop for Claim<'_, S> {
    fn drop(&mut self) {
        self.set_renewed(None);
        self.shared.fetch_ended.notify_waiters();
    }
}

/// A request in flight. Without an answer it counts against its node, also if the caller gives up on it.
struct Attempt<'a> {
    cache: &'a Mutex<Cache>,
    route: &'a Route,
    is_answered: bool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_answered { cache.trust(self.route.node) } else { cache.fail(self.route) }
    }
}

/// A shorter time would let a busy runtime cause needless fetches.
const CLAIM_LIFE: Duration = Duration::from_millis(30);
