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

/// [`Replicated`] as an object.
trait Service: Send + Sync {
    fn health(&self) -> Result<(), Unhealthy>;
    fn reserve_stop(&self, time: Duration) -> BoxFuture<'_, Result<(), UnsafeToStop>>;
    fn shutdown(&self) -> BoxFuture<'_, Stop>;
}

/// A handle, and what must run as long as it does.
impl<H: Replicated, T: Send + Sync> Service for (H, T) {
    fn health(&self) -> Result<(), Unhealthy> {
        self.0.health()
    }

    fn reserve_stop(&self, time: Duration) -> BoxFuture<'_, Result<(), UnsafeToStop>> {
        self.0.reserve_stop(time).boxed()
    }

    fn shutdown(&self) -> BoxFuture<'_, Stop> {
        self.0.shutdown().boxed()
    }
}

#[derive(Default)]
pub(super) struct Registry(Mutex<State>);

#[derive(Default)]
struct State {
    /// `None` while the service starts.
    services: BTreeMap<String, Option<Arc<dyn Service>>>,
    is_closed: bool,
}

/// The name of a service that is starting. Dropping it frees the name.
pub(super) struct Slot<'a> {
    registry: &'a Registry,
    pub(super) name: &'a str,
    pub(super) group: u64,
}

impl Registry {
    pub(super) fn claim<'a>(&'a self, name: &'a str) -> Result<Slot<'a>, Error> {
        let (group, mut state) = (group_of(name)?, self.lock());
        let is_free = state.services.keys().all(|other| group_of(other) != Ok(group));
        InvalidConfig::require(is_free, "service", name, "a name that no other service of this node has")?;
        state.services.insert(name.to_owned(), None);
        Ok(Slot { registry: self, name, group })
    }

    pub(super) fn status(&self) -> Status {
        let status = |(name, service): (&String, &Option<Arc<dyn Service>>)| {
            let health = service.as_ref().map_or(Err(Unhealthy::new("it is starting")), |it| it.health());
            ServiceStatus { name: name.clone(), health }
        };
        Status { services: self.lock().services.iter().map(status).collect() }
    }

    pub(super) fn health(&self) -> Result<(), Unhealthy> {
        if self.lock().is_closed {
            return Err(Unhealthy::stopped("the node is stopping"));
        }
        let Status { services } = self.status();
        if services.is_empty() {
            return Err(Unhealthy::new("no service has been started"));
        }
        let problems =
            Vec::from_iter(services.iter().filter_map(|it| Some((&it.name, it.health.as_ref().err()?))));
        let text = Vec::from_iter(problems.iter().map(|(name, why)| format!("{name}: {why}"))).join("; ");
        match problems.iter().map(|(_, why)| why.is_stopped()).max() {
            None => Ok(()),
            Some(true) => Err(Unhealthy::stopped(text)),
            Some(false) => Err(Unhealthy::new(text)),
        }
    }

    /// All nodes reserve in the order of the names, so two of them cannot each hold what the other waits for.
    pub(super) async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        let services = self.running();
        let ask = async |(name, service): &(String, Arc<dyn Service>), time| {
            service
                .reserve_stop(time)
                .await
                .map_err(|why| UnsafeToStop::new(format!("{name}: {}", why.reason())))
        };
        // A refusal should leave no reservation in an earlier service.
        if time.is_zero() || services.len() > 1 {
            try_join_all(services.iter().map(|service| ask(service, Duration::ZERO))).await?;
        }
        for service in services.iter().filter(|_| !time.is_zero()) {
            ask(service, time).await?;
        }
        Ok(())
    }

    /// Shuts all services down, admits no further one, and returns their reasons.
    pub(super) async fn close(&self) -> BTreeMap<String, Stop> {
        self.lock().is_closed = true;
        let services = self.running();
        let stops = join_all(services.iter().map(|(_, service)| service.shutdown())).await;
        self.lock().services.clear();
        services.into_iter().map(|(name, _)| name).zip(stops).collect()
    }

    fn running(&self) -> Vec<(String, Arc<dyn Service>)> {
        self.lock().services.iter().filter_map(|(name, it)| Some((name.clone(), it.clone()?))).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot<'_> {
    /// Records the started service, or stops it again if the node has stopped meanwhile.
    pub(super) async fn fill(
        self,
        handle: impl Replicated + 'static,
        kept: impl Send + Sync + 'static,
    ) -> Result<(), Error> {
        let service: Arc<dyn Service> = Arc::new((handle, kept));
        {
            let mut state = self.registry.lock();
            if !state.is_closed {
                state.services.insert(self.name.to_owned(), Some(service));
                return Ok(());
            }
        }
        Err(Error::Stopped(service.shutdown().await))
    }

    pub(super) fn failed(&self, error: impl std::error::Error + Send + Sync + 'static) -> Error {
        Error::start(format!("the service `{}`", self.name), error)
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.registry.lock().services.retain(|name, service| service.is_some() || name != self.name);
    }
}
