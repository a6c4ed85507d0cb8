//! The services of one node, and their combined state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all, try_join_all};
use quorate_core::InvalidConfig;
use quorate_driver::handle::{Replicated, Stop, Unhealthy, UnsafeToStop};

use super::Error;
use super::config::group_of;
use super::error::BoxError;

/// The state of a node's services.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Status {
    /// The services, in the order of their names.
    pub services: Vec<ServiceStatus>,
}

/// The state of one service on this node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ServiceStatus {
    /// Its name.
    pub name: String,
    /// Whether it may serve.
    pub health: Result<(), Unhealthy>,
}

/// A change on this node. Each service's own handle has the details.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A service has appeared, or has become healthy or unhealthy.
    HealthChanged(ServiceStatus),
}

/// A running service.
trait Service: Send + Sync {
    fn health(&self) -> Result<(), Unhealthy>;
    fn reserve_stop(&self, time: Duration) -> BoxFuture<'_, Result<(), UnsafeToStop>>;
    fn shutdown(&self) -> BoxFuture<'_, Stop>;
    /// Whether it has yet to form or join on this node.
    fn is_empty(&self) -> bool;
}

/// A handle, and the test for `is_empty`.
impl<H: Replicated, F: Fn(&H) -> bool + Send + Sync> Service for (H, F) {
    fn health(&self) -> Result<(), Unhealthy> {
        self.0.health()
    }

    fn reserve_stop(&self, time: Duration) -> BoxFuture<'_, Result<(), UnsafeToStop>> {
        self.0.reserve_stop(time).boxed()
    }

    fn shutdown(&self) -> BoxFuture<'_, Stop> {
        self.0.shutdown().boxed()
    }

    fn is_empty(&self) -> bool {
        self.1(&self.0)
    }
}

#[derive(Default)]
pub(super) struct Registry(Mutex<State>);

#[derive(Default)]
struct State {
    entries: BTreeMap<String, Entry>,
    is_closed: bool,
}

#[derive(Clone)]
struct Entry {
    /// `None` while it starts.
    service: Option<Arc<dyn Service>>,
    /// Its Raft group, or that of its metadata.
    #[cfg_attr(not(feature = "cluster-http"), allow(dead_code))]
    group: Option<u64>,
    data: Data,
    /// Whether it is being added, and has had no data so far.
    is_exempt: bool,
}

/// What the directory had of a service when the node started.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Data {
    Own,
    /// Nothing, and nothing else that could be its data.
    None,
    /// Nothing, but data that no service has claimed, which may be its own under another name.
    Unclaimed,
}

impl Entry {
    fn health(&self) -> Result<(), Unhealthy> {
        let health = self.service.as_ref().map_or(Err(Unhealthy::new("it is starting")), |it| it.health());
        match health {
            Err(why)
                if self.data == Data::Unclaimed
                    && !why.is_stopped()
                    && self.service.as_ref().is_none_or(|it| it.is_empty()) =>
            {
                Err(Unhealthy::new(format!("{why} ({UNCLAIMED})")))
            }
            health => health,
        }
    }

    async fn reserve_stop(&self, name: &str, time: Duration) -> Result<(), UnsafeToStop> {
        let refusal = |reason: &str| UnsafeToStop::new(format!("{name}: {reason}"));
        let service = self.service.as_ref().ok_or_else(|| refusal("it is starting"))?;
        service.reserve_stop(time).await.map_err(|why| refusal(why.reason()))
    }
}

/// The name of a service that is starting. Dropping it frees the name.
pub(super) struct Slot<'a> {
    registry: &'a Registry,
    name: &'a str,
}

impl Registry {
    pub(super) fn claim<'a>(
        &'a self,
        name: &'a str,
        group: Option<u64>,
        data: Data,
        is_exempt: bool,
    ) -> Result<Slot<'a>, Error> {
        let (hash, mut state) = (group_of(name)?, self.lock());
        let is_free = state.entries.keys().all(|other| group_of(other) != Ok(hash));
        InvalidConfig::require(is_free, "service", name, "a name that no other service of this node has")?;
        state.entries.insert(name.to_owned(), Entry { service: None, group, data, is_exempt });
        Ok(Slot { registry: self, name })
    }

    /// Whether a service has found something of its own in the directory.
    pub(super) fn has_stored_service(&self) -> bool {
        self.lock().entries.values().any(|entry| entry.data == Data::Own)
    }

    pub(super) fn status(&self) -> Status {
        let status =
            |(name, entry): (&String, &Entry)| ServiceStatus { name: name.clone(), health: entry.health() };
        // This also keeps `is_exempt` current.
        self.counted();
        Status { services: self.lock().entries.iter().map(status).collect() }
    }

    #[cfg(feature = "cluster-http")]
    pub(super) fn group(&self, name: &str) -> Option<u64> {
        self.lock().entries.get(name)?.group
    }

    pub(super) fn health(&self) -> Result<(), Unhealthy> {
        if self.lock().is_closed {
            return Err(Unhealthy::stopped("the node is stopping"));
        }
        let entries = self.counted();
        if entries.is_empty() {
            return Err(Unhealthy::new(NO_SERVICE));
        }
        let problems =
            Vec::from_iter(entries.iter().filter_map(|(name, entry)| Some((name, entry.health().err()?))));
        let text = Vec::from_iter(problems.iter().map(|(name, why)| format!("{name}: {why}"))).join("; ");
        match problems.iter().map(|(_, why)| why.is_stopped()).max() {
            None => Ok(()),
            Some(true) => Err(Unhealthy::stopped(text)),
            Some(false) => Err(Unhealthy::new(text)),
        }
    }

    /// All nodes reserve in the order of the names, so two of them cannot each hold what the other waits for.
    pub(super) async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        let entries = self.counted();
        if entries.is_empty() && !self.lock().is_closed {
            return Err(UnsafeToStop::new(NO_SERVICE));
        }
        // A refusal should leave no reservation in an earlier service.
        if time.is_zero() || entries.len() > 1 {
            try_join_all(entries.iter().map(|(name, entry)| entry.reserve_stop(name, Duration::ZERO)))
                .await?;
        }
        for (name, entry) in entries.iter().filter(|_| !time.is_zero()) {
            entry.reserve_stop(name, time).await?;
        }
        Ok(())
    }

    /// Shuts all services down, admits no further one, and returns their reasons.
    pub(super) async fn close(&self) -> BTreeMap<String, Stop> {
        self.lock().is_closed = true;
        let entries = self.lock().entries.clone();
        let stop = async |(name, entry): (String, Entry)| Some((name, entry.service?.shutdown().await));
        let stops = join_all(entries.into_iter().map(stop)).await;
        self.lock().entries.clear();
        stops.into_iter().flatten().collect()
    }

    /// The services that count in the node's health and stop checks. One that is being added to a running cluster does not, because
    /// it forms only once the last node has been restarted with it.
    fn counted(&self) -> Vec<(String, Entry)> {
        let entries = &mut self.lock().entries;
        entries
            .values_mut()
            .for_each(|entry| entry.is_exempt &= entry.service.as_ref().is_none_or(|it| it.is_empty()));
        let counted = entries.iter().filter(|(_, entry)| !entry.is_exempt);
        counted.map(|(name, entry)| (name.clone(), entry.clone())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot<'_> {
    /// Records the started service, or stops it again if the node has stopped meanwhile.
    pub(super) async fn fill<H: Replicated + 'static>(
        self,
        handle: H,
        is_empty: impl Fn(&H) -> bool + Send + Sync + 'static,
    ) -> Result<(), Error> {
        let service: Arc<dyn Service> = Arc::new((handle, is_empty));
        {
            let State { entries, is_closed } = &mut *self.registry.lock();
            if let Some(entry) = entries.get_mut(self.name).filter(|_| !*is_closed) {
                entry.service = Some(service);
                return Ok(());
            }
        }
        Err(Error::Stopped(service.shutdown().await))
    }

    pub(super) fn failed(&self, error: impl Into<BoxError>) -> Error {
        Error::start(format!("the service `{}`", self.name), error)
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.registry.lock().entries.retain(|name, entry| entry.service.is_some() || name != self.name);
    }
}

const NO_SERVICE: &str = "no service has been started, except for those in `adding`";
pub(super) const UNCLAIMED: &str = "it forms no new service, because the directory has only data of other names; check its name and the \
                                    --service of a restore, or list it in `adding`";
