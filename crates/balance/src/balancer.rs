mod shared;

use std::fmt::{self, Display};
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use arc_swap::ArcSwap;
use futures_core::Stream;
use quorate_driver::handle::{Events, Handle, Publisher, Stop, Unhealthy, Watch};
use quorate_resilience::TokioClock;
use quorate_resilience::clock::Clock;
use quorate_resilience::health::{Health, HealthConfig};

pub(crate) use self::shared::Shared;
use crate::handle::{BalancerEvent, BalancerStatus};
use crate::registry::Registry;
use crate::routes::{Random, Routes};
use crate::tasks::{self, Check, Executor};
use crate::{Backend, BackendStatus, Config, Drain, Error, NoBackend, Pick, Policy, Tried, tried};

/// A load balancer over backends of type `T`. Clones are cheap and share all state.
///
/// Picks take no lock and allocate nothing, apart from one allocation on a thread's first pick. See the
/// [crate documentation](crate) for an example.
///
/// A background task runs health checks and ends ejections. It runs on the Tokio runtime in which the
/// balancer is created, which must have timers enabled and outlive the balancer. Outside a runtime, it gets
/// its own thread. It stops when the last clone is dropped.
///
/// As a [`Handle`], it is healthy while a backend is usable, unless the stream that it
/// [follows](Self::follow) has panicked. A shutdown stops the checks, the timers and that stream; picks go on
/// with the last list and health. Write `Handle::status(&balancer)` for the summary, because
/// [`status`](Self::status) lists the backends.
#[doc(alias("load balancer", "load balancing", "upstream", "cluster"))]
pub struct Balancer<T> {
    shared: Arc<Shared<T>>,
}

impl<T: Send + Sync + 'static> Balancer<T> {
    /// Creates a balancer with no backends from a [`Policy`] or a [`Config`]. Its health checking is passive
    /// only.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a field is out of range, or [`Error::Thread`].
    pub fn new(config: impl Into<Config>) -> Result<Self, Error> {
        Self::start(config.into(), None)
    }

    /// Like [`new`](Self::new), with active health checks. `check` resolves to `true` if the backend is
    /// healthy.
    ///
    /// A new backend is checked at once, and then as [`Config::checks`] says. A check that times out or
    /// panics fails.
    ///
    /// ```
    /// use quorate_balance::{Balancer, Policy};
    /// use std::net::SocketAddr;
    ///
    /// let balancer = Balancer::with_health_check(Policy::LeastRequests, |&address: &SocketAddr| async move {
    ///     tokio::net::TcpStream::connect(address).await.is_ok()
    /// })?;
    /// # Ok::<(), quorate_balance::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`new`](Self::new).
    pub fn with_health_check<F>(
        config: impl Into<Config>,
        check: impl Fn(&T) -> F + Send + Sync + 'static,
    ) -> Result<Self, Error>
    where
        F: Future<Output = bool> + Send + 'static,
    {
        Self::start(config.into(), Some(Arc::new(move |value| Box::pin(check(value)))))
    }

    /// [Follows](Self::follow) a stream that is also a [`Handle`], such as a watch of `quorate-discovery`.
    ///
    /// Once the source has stopped, `health()` fails until another is followed. Picks still use the last
    /// list.
    pub fn follow_source<S>(&self, source: S)
    where
        S: Stream<Item: IntoIterator<Item: Into<Backend<T>>>> + Handle + Clone + 'static,
    {
        self.follow_source_with(source.clone(), source, |value: T| value);
    }

    /// Like [`follow_source`](Self::follow_source), for any stream that `source` feeds. It creates values as
    /// [`follow_with`](Self::follow_with) does.
    pub fn follow_source_with<A: 'static, S>(
        &self,
        source: impl Handle + 'static,
        snapshots: S,
        connect: impl FnMut(A) -> T + Send + 'static,
    ) where
        S: Stream<Item: IntoIterator<Item: Into<Backend<A>>>> + Send + 'static,
    {
        self.follow_until(async move { source.stopped().await }, snapshots, connect);
    }

    /// Applies each snapshot of a stream as [`update`](Self::update) does, in a background task.
    ///
    /// It replaces any stream that was followed before. When the stream ends or panics, the last list stays
    /// in use. An empty snapshot removes all backends, so skip a failed lookup instead. A snapshot that is
    /// too long is logged and skipped. Use [`ready`](Self::ready) to wait for the first backend.
    ///
    /// A stream that ends counts as a fixed list. For a source that can stop, use
    /// [`follow_source`](Self::follow_source).
    #[doc(alias("discover", "watch"))]
    pub fn follow<S>(&self, snapshots: S)
    where
        S: Stream<Item: IntoIterator<Item: Into<Backend<T>>>> + Send + 'static,
    {
        self.follow_with(snapshots, |value: T| value);
    }

    /// Like [`follow`](Self::follow), but creates values as [`update_with`](Self::update_with) does.
    ///
    /// If `connect` panics, no later snapshot is applied. Filter out invalid addresses in the stream.
    ///
    /// For a source that can stop, use [`follow_source_with`](Self::follow_source_with).
    pub fn follow_with<A: 'static, S>(&self, snapshots: S, connect: impl FnMut(A) -> T + Send + 'static)
    where
        S: Stream<Item: IntoIterator<Item: Into<Backend<A>>>> + Send + 'static,
    {
        self.follow_until(std::future::pending(), snapshots, connect);
    }

    /// Follows a stream, and reports when its source has `stopped`.
    pub(crate) fn follow_until<A: 'static, S>(
        &self,
        stopped: impl Future<Output = Stop> + Send + 'static,
        snapshots: S,
        connect: impl FnMut(A) -> T + Send + 'static,
    ) where
        S: Stream<Item: IntoIterator<Item: Into<Backend<A>>>> + Send + 'static,
    {
        let generation = self.shared.reset_follower();
        let weak = Arc::downgrade(&self.shared);
        let follow = tasks::follow(weak.clone(), snapshots, connect);
        let report = async move {
            let reason = stopped.await;
            if let Some(shared) = weak.upgrade() {
                shared.report_source_stopped(generation, &reason);
            }
        };
        let work = async move { _ = tokio::join!(follow, report) };
        let mut follower = lock(&self.shared.follower);
        if self.shared.maintenance().health().is_ok() {
            *follower = Some(self.shared.executor.spawn(work, async {}));
        }
    }

    fn start(config: Config, check: Option<Check<T>>) -> Result<Self, Error> {
        config.check()?;
        let health = HealthConfig { checks: check.as_ref().map(|_| config.checks), ..config.health() };
        let health = Health::new(health)?.keeping_last_endpoint();
        #[expect(clippy::disallowed_types, reason = "it is only a source of a random seed")]
        let seed = config.seed.unwrap_or_else(|| std::hash::RandomState::new().hash_one(0));
        let publisher = Publisher::new(BalancerStatus::default());
        let executor = Executor::new()?;
        let shared = Arc::new(Shared {
            routes: Arc::new(ArcSwap::from_pointee(Routes::default())),
            random: Random(seed.into()),
            config,
            clock: TokioClock::new(),
            observer: publisher.observer(),
            registry: Mutex::new(Registry::new(health, publisher)),
            wake: Arc::default(),
            published: Arc::default(),
            maintenance: OnceLock::new(),
            follower: Mutex::new(None),
            generation: 0.into(),
            executor,
        });
        let work = tasks::maintain(Arc::downgrade(&shared), shared.wake.clone(), check);
        shared
            .maintenance
            .get_or_init(|| shared.executor.spawn(work, tasks::finish(Arc::downgrade(&shared))));
        Ok(Self { shared })
    }
}

impl<T> Balancer<T> {
    /// Picks a backend for a request.
    ///
    /// # Errors
    ///
    /// [`NoBackend`] if no backend is usable.
    #[inline]
    pub fn pick(&self) -> Result<Pick<T>, NoBackend> {
        self.choose(&tried::NONE)
    }

    /// Picks the backend for a session key under [`Policy::Affinity`]. Other policies ignore the key.
    ///
    /// Processes with the same backend names, weights, health and zone preference agree on the backend. While
    /// that backend is not usable, the key goes to the next one on the ring.
    ///
    /// # Errors
    ///
    /// [`NoBackend`] if no backend is usable.
    #[inline]
    pub fn pick_by_key(&self, key: impl AsRef<[u8]>) -> Result<Pick<T>, NoBackend> {
        self.choose(&Tried::with_key(key))
    }

    /// Picks a backend that is not in `tried`, and adds it. Use it for each attempt of a request that may be
    /// retried.
    ///
    /// After the first attempt, it prefers backends without recent failures.
    ///
    /// ```
    /// use quorate_balance::{Balancer, NoBackend, Policy, Tried};
    ///
    /// let balancer = Balancer::new(Policy::RoundRobin)?;
    /// balancer.update(["a", "b"])?;
    /// let mut tried = Tried::new();
    /// let (first, second) = (balancer.pick_untried(&mut tried)?, balancer.pick_untried(&mut tried)?);
    /// assert_ne!(first.value(), second.value());
    /// assert_eq!(balancer.pick_untried(&mut tried).err(), Some(NoBackend::AllTried));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`NoBackend`] if no backend is usable, or each usable one has been tried.
    #[doc(alias("retry", "failover"))]
    #[inline]
    pub fn pick_untried(&self, tried: &mut Tried) -> Result<Pick<T>, NoBackend> {
        self.choose(tried).inspect(|pick| tried.insert(pick.slot.id))
    }

    /// Like [`pick_untried`](Self::pick_untried), but when no usable backend is left to try, it goes on to
    /// the ejected ones and then to those that fail their checks. Health lags behind a restart, so they may
    /// work again.
    ///
    /// # Errors
    ///
    /// [`NoBackend`] if each backend is draining or has been tried.
    #[doc(alias("fail open"))]
    pub fn pick_last_resort(&self, tried: &mut Tried) -> Result<Pick<T>, NoBackend> {
        let Shared { routes, random, config, clock, .. } = &*self.shared;
        let now = (config.policy == Policy::PeakEwma).then(|| clock.now());
        loop {
            if let Some(pick) =
                Pick::start(routes.load().choose_last_resort(config.policy, tried, random, now)?, now)
            {
                tried.insert(pick.slot.id);
                return Ok(pick);
            }
        }
    }

    /// Replaces the backend list. The order does not matter, and of two backends with one name the first
    /// counts.
    ///
    /// A backend whose name stays takes its new weight, zone and priority. It keeps its value, requests in
    /// flight, latency, health and drain. Requests in flight to a removed backend continue.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyBackends`] above 100,000.
    pub fn update(&self, backends: impl IntoIterator<Item: Into<Backend<T>>>) -> Result<(), Error> {
        self.shared.update(backends, |value: T| value)
    }

    /// Like [`update`](Self::update), but `connect` turns each new backend's address into its value, such as
    /// a client.
    ///
    /// `connect` runs under the balancer's lock, so it must not block or call the balancer.
    ///
    /// # Errors
    ///
    /// As for [`update`](Self::update).
    pub fn update_with<A>(
        &self,
        backends: impl IntoIterator<Item: Into<Backend<A>>>,
        connect: impl FnMut(A) -> T,
    ) -> Result<(), Error> {
        self.shared.update(backends, connect)
    }

    /// Waits until a backend is usable. Cancel safe. Wrap it in a timeout to bound the wait.
    pub async fn ready(&self) {
        loop {
            let published = self.shared.published.notified();
            if !self.shared.routes.load().tiers.is_empty() {
                return;
            }
            published.await;
        }
    }

    /// Stops new requests to the named backend, until [`resume`](Self::resume) or until it leaves the list.
    ///
    /// Requests in flight continue, and [`Drain::idle`] waits for them.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownBackend`].
    pub fn drain(&self, name: impl Display) -> Result<Drain<T>, Error> {
        let mut registry = self.shared.registry();
        let slot = registry.set_drained(self.shared.clock.now(), name.to_string(), true)?;
        // In this order, a pick that finds the backend closed also finds routes without it.
        self.shared.apply(&mut registry);
        slot.in_flight.close();
        Ok(Drain(slot))
    }

    /// Undoes [`drain`](Self::drain). The backend ramps up over [`Config::slow_start`].
    ///
    /// # Errors
    ///
    /// [`Error::UnknownBackend`].
    pub fn resume(&self, name: impl Display) -> Result<(), Error> {
        let mut registry = self.shared.registry();
        registry.set_drained(self.shared.clock.now(), name.to_string(), false)?.in_flight.open();
        self.shared.apply(&mut registry);
        Ok(())
    }

    /// The state of each backend, in order of name, for metrics and status pages. It takes a lock.
    pub fn status(&self) -> Vec<BackendStatus> {
        let mut status: Vec<_> =
            self.shared.registry().entries.values().map(|entry| entry.status()).collect();
        status.sort_by(|left, right| left.name.cmp(&right.name));
        status
    }

    #[inline]
    pub(crate) fn choose(&self, tried: &Tried) -> Result<Pick<T>, NoBackend> {
        loop {
            if let Some(pick) = self.choose_from(&self.shared.routes.load(), tried)? {
                return Ok(pick);
            }
        }
    }

    /// Returns `None` if `routes` is out of date and the chosen backend has been drained.
    #[inline]
    pub(crate) fn choose_from(
        &self,
        routes: &Routes<T>,
        tried: &Tried,
    ) -> Result<Option<Pick<T>>, NoBackend> {
        let Shared { random, config, clock, .. } = &*self.shared;
        let now = (config.policy == Policy::PeakEwma).then(|| clock.now());
        Ok(Pick::start(routes.choose(config.policy, tried, random, now)?, now))
    }
}

#[cfg(feature = "tower")]
impl<T> Balancer<T> {
    pub(crate) fn policy(&self) -> Policy {
        self.shared.config.policy
    }

    pub(crate) fn routes(&self) -> Arc<ArcSwap<Routes<T>>> {
        self.shared.routes.clone()
    }

    pub(crate) fn routes_changed(&self) -> tokio::sync::futures::OwnedNotified {
        self.shared.published.clone().notified_owned()
    }

    #[cfg(feature = "http")]
    pub(crate) fn random(&self) -> u64 {
        self.shared.random.next()
    }

    /// Adds the ejected and unhealthy backends to `tried`, so that a hedge does not go to them.
    #[cfg(feature = "client")]
    pub(crate) fn exclude_out_of_service(&self, tried: &mut Tried) {
        for id in self.shared.registry().out_of_service() {
            tried.insert(id);
        }
    }

    /// Picks a backend that is in service, whether or not the request has been sent to it.
    #[cfg(feature = "client")]
    pub(crate) fn pick_in_service(&self) -> Result<Pick<T>, NoBackend> {
        let mut excluded = Tried::new();
        self.exclude_out_of_service(&mut excluded);
        self.choose(&excluded)
    }

    #[cfg(feature = "http")]
    pub(crate) fn is_outage(&self) -> bool {
        self.shared.registry().is_outage(self.shared.clock.now(), &self.shared.config)
    }

    #[cfg(feature = "client")]
    pub(crate) fn len(&self) -> usize {
        self.shared.routes.load().backends
    }

    pub(crate) fn is_usable(&self, pick: &Pick<T>) -> bool {
        self.shared.routes.load().tiers.iter().any(|tier| tier.member(pick.slot.id).is_some())
    }
}

impl<T: Send + Sync> Handle for Balancer<T> {
    type Status = BalancerStatus;
    type Event = BalancerEvent;

    fn status(&self) -> BalancerStatus {
        self.shared.observer.status()
    }

    fn watch(&self) -> Watch<BalancerStatus> {
        self.shared.observer.watch()
    }

    fn events(&self) -> Events<BalancerEvent> {
        self.shared.observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.shared.maintenance().health()?;
        Err(Unhealthy::new(match self.shared.observer.status() {
            BalancerStatus { has_follower_panicked: true, .. } => {
                "the backend list is no longer updated: its stream or `connect` panicked".to_owned()
            }
            BalancerStatus { has_source_stopped: true, .. } => {
                "the backend list is no longer updated: its source has stopped".to_owned()
            }
            BalancerStatus { has_usable: true, .. } => return Ok(()),
            BalancerStatus { backends: 0, .. } => NoBackend::Empty.to_string(),
            _ => NoBackend::Unavailable.to_string(),
        }))
    }

    async fn shutdown(&self) -> Stop {
        self.shared.maintenance().shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.shared.maintenance().stopped().await
    }
}

impl<T> Clone for Balancer<T> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<T> fmt::Debug for Balancer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balancer")
            .field("policy", &self.shared.config.policy)
            .field("backends", &self.shared.routes.load().backends)
            .finish_non_exhaustive()
    }
}

/// Ignores poisoning: a panic in the user's `connect` leaves a valid list, which the next update replaces.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
