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

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::{Backoff, Checkable, HasOutcome, InvalidConfig, Jitter, NodeId, Outcome, Rng};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::{BoxError, Delta, Error, Partition, PartitionId, PartitionMap, Redirect};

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
    /// How many redirects one call follows before it fails. The default of 16 outlasts an election of about 3 s.
    pub redirects_max: u32,
    /// The first delay after a redirect that names no better route. It doubles each time. Default: 5 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub backoff_min: Duration,
    /// The longest such delay. Default: 500 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub backoff_max: Duration,
    /// The shortest time between two fetches. More protects the source, and less ends redirects sooner. Default: 10 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub refresh_interval_min: Duration,
    /// How long a fetch may take. Default: 2 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub refresh_timeout: Duration,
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
}

impl<E> HasOutcome for CallError<E> {
    fn outcome(&self) -> Outcome {
        match self {
            Self::Redirects { .. } => Outcome::NotDone,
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
    /// Held during a fetch. Holds the start of the previous one.
    fetching: tokio::sync::Mutex<Option<Instant>>,
}

struct Cache {
    map: Arc<PartitionMap>,
    /// Descriptors from redirects that are newer than the map. They keep a partition reachable before the authority
    /// has recorded a step.
    hints: VecDeque<Partition>,
    /// The node to try first, where it is not the first replica.
    preferred: BTreeMap<PartitionId, NodeId>,
    /// Partitions whose last replica has failed a request since the map changed. Nodes that are gone send no redirects.
    suspects: BTreeSet<PartitionId>,
    fetches: u64,
    last_fetch: Result<(), RefreshError>,
    rng: Rng,
}

impl<S: MapSource> Router<S> {
    /// Creates a router that starts from `map`, which may be any earlier version of the source's map.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if `backoff_min` or `refresh_timeout` is zero, or `backoff_max` is below `backoff_min`.
    pub fn new(map: PartitionMap, source: S, config: Config) -> Result<Self, Error> {
        config.validate()?;
        let cache = Mutex::new(Cache {
            map: Arc::new(map),
            hints: VecDeque::new(),
            preferred: BTreeMap::new(),
            suspects: BTreeSet::new(),
            fetches: 0,
            last_fetch: Ok(()),
            rng: Rng::from_seed(config.seed),
        });
        Ok(Self(Arc::new(Shared { source, config, cache, fetching: tokio::sync::Mutex::new(None) })))
    }

    /// The cached map. Redirects can make routes newer than it, so [`refresh`](Self::refresh) before you list it.
    pub fn map(&self) -> Arc<PartitionMap> {
        self.cache().map.clone()
    }

    /// Returns the cached route of `key`.
    pub fn route(&self, key: &[u8]) -> Route {
        self.cache().route(key)
    }

    /// Calls `send` with the key's route, and again with a better route after each [`Redirect`].
    ///
    /// `send` must bound its own wait. It returns a redirect only if the request was certainly not executed. After any
    /// other error, later calls try the next replica, and refresh the map after the last one. To scan key ranges, call with a cursor, and continue from the
    /// [`end`](Partition::end) of the route that was served.
    ///
    /// Dropping the future drops the attempt in flight and does not affect other calls.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn call<T, E, F>(&self, key: &[u8], mut send: impl FnMut(Route) -> F) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<Result<T, Redirect>, E>>,
    {
        let config = &self.0.config;
        let (mut backoff, mut refresh, mut redirects) = (None, None, 0_u32);
        let mut tried = Vec::new();
        let mut route = self.route(key);
        if self.cache().suspects.remove(&route.partition.id) {
            refresh = self.refresh().await.err();
            route = self.route(key);
        }
        loop {
            let last = match send(route.clone()).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(redirect)) => redirect,
                Err(error) => {
                    self.cache().fail(&route);
                    return Err(CallError::Request(error));
                }
            };
            let crowded = self.cache().learn(key, &route, &last);
            redirects = redirects.saturating_add(1);
            if redirects > config.redirects_max {
                return Err(CallError::Redirects { redirects, last, refresh });
            }
            tried.push((route.partition.epoch, route.node));
            let untried = |route: &Route| !tried.contains(&(route.partition.epoch, route.node));
            let next = self.route(key);
            let unexplained =
                matches!(last, Redirect::Stale(_)) && next.partition.epoch <= route.partition.epoch;
            if crowded || unexplained || !untried(&next) {
                refresh = self.refresh().await.err();
            }
            if !untried(&self.route(key)) {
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
            route = self.route(key);
        }
    }

    /// Fetches the changes to the map. Concurrent callers share one fetch, which may have started before the call.
    ///
    /// If the fetching caller is dropped, a waiting one takes over.
    ///
    /// # Errors
    ///
    /// See [`RefreshError`].
    pub async fn refresh(&self) -> Result<(), RefreshError> {
        let Shared { source, config, fetching, .. } = &*self.0;
        let fetches = self.cache().fetches;
        let mut previous = fetching.lock().await;
        if self.cache().fetches == fetches {
            let wait = previous.map(|at| config.refresh_interval_min.saturating_sub(at.elapsed()));
            if let Some(wait) = wait.filter(|wait| !wait.is_zero()) {
                sleep(wait).await;
            }
            *previous = Some(Instant::now());
            let since = self.cache().map.version();
            let fetched = timeout(config.refresh_timeout, source.fetch(since)).await;
            let applied =
                fetched.unwrap_or_else(|late| Err(late.into())).and_then(|delta| Ok(self.apply(&delta)?));
            let mut cache = self.cache();
            cache.fetches += 1;
            cache.last_fetch = applied.map_err(|error| RefreshError(error.into()));
        }
        self.cache().last_fetch.clone()
    }

    /// Applies a delta that was pushed to this process.
    ///
    /// # Errors
    ///
    /// The errors of [`PartitionMap::apply`].
    pub fn apply(&self, delta: &Delta) -> Result<(), Error> {
        let Cache { map, hints, preferred, suspects, .. } = &mut *self.cache();
        let version = map.version();
        Arc::make_mut(map).apply(delta)?;
        if map.version() > version {
            suspects.clear();
            hints.retain(|hint| hint.epoch > map.at(hint.start()).epoch);
            preferred.retain(|id, _| map.get(*id).is_some() || hints.iter().any(|hint| hint.id == *id));
        }
        Ok(())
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

impl Cache {
    fn route(&self, key: &[u8]) -> Route {
        let partition = self.map.scheme().with_position(key, |position| {
            let hints = self.hints.iter().filter(|hint| hint.covers(position));
            hints.fold(self.map.at(position), |best, hint| if hint.epoch > best.epoch { hint } else { best })
        });
        let preferred = self.preferred.get(&partition.id).filter(|node| partition.replicas.contains(node));
        Route { node: *preferred.unwrap_or(&partition.replicas[0]), partition: partition.clone() }
    }

    /// Returns whether the map is so far behind that hints were dropped.
    fn learn(&mut self, key: &[u8], route: &Route, redirect: &Redirect) -> bool {
        match redirect {
            Redirect::NotLeader(Some(leader))
                if *leader != route.node && route.partition.replicas.contains(leader) =>
            {
                self.preferred.insert(route.partition.id, *leader);
            }
            Redirect::Stale(partitions) => {
                for new in partitions {
                    let newer = new.scheme == self.map.scheme()
                        && new.epoch > self.map.at(new.start()).epoch
                        && !self.hints.iter().any(|hint| hint.id == new.id && hint.epoch >= new.epoch);
                    if newer {
                        self.hints.retain(|hint| hint.id != new.id);
                        self.hints.push_back(new.clone());
                    }
                }
                if self.route(key) == *route {
                    self.skip(route);
                }
            }
            _ => self.skip(route),
        }
        let excess = self.hints.len().saturating_sub(HINTS_MAX);
        self.hints.drain(..excess);
        excess > 0
    }

    fn fail(&mut self, route: &Route) {
        self.skip(route);
        if route.partition.replicas.last() == Some(&route.node) {
            self.suspects.insert(route.partition.id);
        }
    }

    /// Prefers the replica after the route's, unless another call has already chosen a different one.
    fn skip(&mut self, route: &Route) {
        let replicas = route.partition.replicas();
        let index = replicas.iter().position(|node| *node == route.node).unwrap_or(0);
        let preferred = self.preferred.entry(route.partition.id).or_insert(route.node);
        if *preferred == route.node || !replicas.contains(preferred) {
            *preferred = replicas[(index + 1) % replicas.len()];
        }
    }
}

const HINTS_MAX: usize = 32;
