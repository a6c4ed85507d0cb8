//! The services of one node, and their combined state.

mod entry;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use quorate_core::InvalidConfig;
use quorate_driver::handle::{Stop, Unhealthy, UnsafeToStop};
use quorate_driver::init::{self, Stage};
use quorate_raft::client::ServiceNames;
use quorate_transport::Transport;
use tokio::time::{Instant, timeout};

pub(super) use self::entry::Admission;
use self::entry::{Companion, Entry};
use super::config::group_of;
use super::error::BoxError;
use super::kind::{Kind, Layout, Naming};
use super::service::Service;
use super::{Config, Error};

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
    /// Whether it is [optional](super::Cluster::set_optional), so that its health does not count in the node's.
    pub is_optional: bool,
}

/// A change on this node. Each service's own handle has the details.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A service has appeared, or has become healthy or unhealthy.
    HealthChanged(ServiceStatus),
}

pub(super) struct Registry(Mutex<State>);

#[derive(Default)]
struct State {
    entries: BTreeMap<String, Entry>,
    /// The services that have had data in the node's directory, except those in `Config::removing`.
    stored: BTreeMap<String, Kind>,
    /// The services that had a backup in the directory's folder `restore`, when the latest service started.
    staged: Vec<String>,
    removing: Vec<String>,
    is_closed: bool,
    /// The other nodes count this one as stopped until then.
    reserved_until: Option<Instant>,
    /// Tells a client that has a wrong name which services there are.
    names: Option<ServiceNames>,
    /// What the services' searches have found.
    searches: Option<init::Services>,
    /// As in `Config`.
    is_local: bool,
}

impl State {
    fn publish_names(&self) {
        let Some(names) = &self.names else { return };
        let quoted = Vec::from_iter(self.entries.keys().map(|name| format!("`{name}`")));
        names.set(format!("its services are {}", quoted.join(", ")));
    }

    fn stage(&self, name: &str) -> Option<Stage> {
        self.searches.as_ref()?.stage(name)
    }

    /// Whether a service counts in the stop checks and an operator's tasks, and unless it is optional, in the
    /// node's health. During a rolling upgrade that adds or
    /// removes it, too few nodes run it.
    fn is_required(&self, name: &str, entry: &Entry) -> bool {
        !entry.admission.is_removed && !self.is_being_added(name, entry)
    }

    /// Whether the node has other data, and knows no cluster for this new service.
    fn is_being_added(&self, name: &str, entry: &Entry) -> bool {
        if !entry.admission.is_new || entry.has_formed() || self.is_local {
            return false;
        }
        // A stored service that does not run may be this one, under its right name.
        if !self.unstarted().is_empty() {
            return false;
        }
        let is_on_used_node = self.entries.values().any(|other| other.admission.is_stored);
        match self.stage(name) {
            Some(Stage::Remembers | Stage::HasData) => false,
            Some(Stage::AwaitsInit) => is_on_used_node || self.entries.values().any(Entry::has_data),
            // On a first start or a new disk, the service is about to form or to join.
            None | Some(Stage::Starting | Stage::Searching | Stage::Forming | Stage::Banned) => {
                is_on_used_node
            }
        }
    }

    fn unstarted(&self) -> BTreeMap<String, Kind> {
        let mut unstarted = self.stored.clone();
        unstarted.retain(|name, kind| !self.has_started(name, *kind));
        unstarted
    }

    fn has_started(&self, name: &str, kind: Kind) -> bool {
        let runs_under_another_name =
            kind.naming == Naming::Label && self.entries.values().any(|it| it.admission.layout.kind == kind);
        self.entries.contains_key(name) || runs_under_another_name
    }
}

/// The name of a service that is starting. Dropping it frees the name.
pub(super) struct Slot<'a> {
    registry: &'a Registry,
    name: &'a str,
    companions: Vec<Companion>,
}

/// A service, or why it cannot be used yet.
pub(super) type MaybeStarted = Result<Arc<dyn Service>, &'static str>;

impl Registry {
    pub(super) fn new(config: &Config) -> Self {
        Self(Mutex::new(State {
            is_local: config.is_local,
            removing: config.removing.clone(),
            ..State::default()
        }))
    }

    /// Reserves a name. Two names with the same hash would share a Raft group, so they count as equal.
    pub(super) fn claim<'a>(&'a self, name: &'a str, admission: Admission) -> Result<Slot<'a>, Error> {
        let hash = group_of(name)?;
        let mut state = self.lock();
        let is_free = state.entries.keys().all(|other| group_of(other) != Ok(hash));
        InvalidConfig::require(is_free, "service", name, "a name that no other service of this node has")?;
        state.entries.insert(
            name.to_owned(),
            Entry {
                service: None,
                companions: Arc::default(),
                admission,
                is_marked: false,
                is_optional: false,
            },
        );
        Ok(Slot { registry: self, name, companions: Vec::new() })
    }

    /// Has the transport's answer to a client of an unknown service list the services. The clients of the
    /// `expected` groups keep trying.
    pub(super) fn name_services_on(&self, transport: &Arc<dyn Transport>, expected: Vec<u64>) {
        let mut state = self.lock();
        if state.names.is_none() && !state.is_closed {
            // If the protocol is taken, a service that needs it reports that.
            state.names = ServiceNames::new(Arc::clone(transport)).ok();
            state.searches = init::Services::of(transport).ok();
        }
        if let Some(names) = &state.names {
            names.expect(expected);
        }
        state.publish_names();
    }

    pub(super) fn set_optional(&self, name: &str) -> Result<(), Error> {
        let mut state = self.lock();
        if state.is_closed {
            return Err(Error::Stopping);
        }
        let unknown = || InvalidConfig::new("service", name, "a service that this node has started");
        state.entries.get_mut(name).ok_or_else(unknown)?.is_optional = true;
        Ok(())
    }

    /// The required services that have started, and that the node has not given up.
    pub(super) fn services(&self) -> Vec<Arc<dyn Service>> {
        self.required()
            .into_iter()
            .filter(|(_, entry)| !entry.is_given_up())
            .filter_map(|(_, entry)| entry.service)
            .collect()
    }

    /// All required services by name, for an operator's task.
    ///
    /// Most tasks end at the first failure. So the optional services come last, where they hold up no other
    /// service. A service that is starting comes first, so that the task has changed nothing yet.
    pub(super) fn each_service(&self) -> Result<Vec<(String, MaybeStarted)>, Error> {
        if self.lock().is_closed {
            return Err(Error::Stopping);
        }
        let mut entries = self.required();
        if entries.is_empty() {
            return Err(Error::start("the task", self.why_no_required_service()));
        }
        entries.sort_by_cached_key(|(_, entry)| {
            (entry.is_optional, entry.is_given_up(), entry.service.is_some())
        });
        Ok(entries.into_iter().map(|(name, entry)| (name, entry.usable_service())).collect())
    }

    pub(super) fn is_optional(&self, name: &str) -> bool {
        self.lock().entries.get(name).is_some_and(|entry| entry.is_optional)
    }

    pub(super) fn is_given_up(&self, name: &str) -> bool {
        self.lock().entries.get(name).is_some_and(Entry::is_given_up)
    }

    pub(super) fn set_staged(&self, staged: Vec<String>) {
        self.lock().staged = staged;
    }

    /// The staged backups whose names the program has neither started nor listed for removal.
    pub(super) fn unclaimed_backups(&self) -> Vec<String> {
        let state = self.lock();
        let is_unclaimed =
            |name: &&String| !state.entries.contains_key(*name) && !state.removing.contains(name);
        state.staged.iter().filter(is_unclaimed).cloned().collect()
    }

    pub(super) fn set_stored(&self, stored: BTreeMap<String, Kind>) {
        self.lock().stored = stored;
    }

    pub(super) fn forget_stored(&self, name: &str) {
        self.lock().stored.remove(name);
    }

    /// The stored services that the program has not started. It may be about to, because it starts one
    /// service at a time.
    pub(super) fn unstarted(&self) -> BTreeMap<String, Kind> {
        self.lock().unstarted()
    }

    /// Whether the program has started the service, or its config lists it for removal.
    pub(super) fn knows(&self, name: &str, kind: Kind) -> bool {
        let state = self.lock();
        state.has_started(name, kind) || state.removing.iter().any(|removed| removed == name)
    }

    /// The service with this name, once it has started.
    pub(super) fn service(&self, name: &str) -> Option<Arc<dyn Service>> {
        self.lock().entries.get(name)?.service.clone()
    }

    pub(super) fn is_required(&self, name: &str) -> bool {
        let state = self.lock();
        state.entries.get(name).is_some_and(|entry| state.is_required(name, entry))
    }

    /// What the service's search has found, once it has begun.
    pub(super) fn stage(&self, name: &str) -> Option<Stage> {
        self.lock().stage(name)
    }

    pub(super) fn layouts(&self) -> BTreeMap<String, Layout> {
        self.lock().entries.iter().map(|(name, entry)| (name.clone(), entry.admission.layout)).collect()
    }

    /// The services that have data for the first time in this process. The caller writes their markers.
    pub(super) fn take_unmarked(&self) -> Vec<(String, Kind)> {
        let mut unmarked = Vec::new();
        for (name, entry) in &mut self.lock().entries {
            if !entry.is_marked && entry.has_data() {
                entry.is_marked = true;
                unmarked.push((name.clone(), entry.admission.layout.kind));
            }
        }
        unmarked
    }

    pub(super) fn status(&self) -> Status {
        let state = self.lock();
        let status = |(name, entry): (&String, &Entry)| ServiceStatus {
            name: name.clone(),
            health: entry.health(),
            is_optional: entry.is_optional,
        };
        Status { services: state.entries.iter().map(status).collect() }
    }

    #[cfg(feature = "cluster-http")]
    pub(super) fn group(&self, name: &str) -> Option<u64> {
        self.lock().entries.get(name)?.admission.layout.group
    }

    pub(super) fn health(&self) -> Result<(), Unhealthy> {
        if self.lock().is_closed {
            return Err(Unhealthy::stopped("the node is stopping"));
        }
        let entries = self.required();
        if entries.is_empty() {
            return Err(Unhealthy::new(self.why_no_required_service()));
        }
        // Optional services alone must not make a node ready while it has yet to start its other services.
        if entries.iter().all(|(_, entry)| entry.is_optional) {
            if let Some(name) = self.unstarted().keys().next() {
                return Err(Unhealthy::new(format!("{name}: it has not been started")));
            }
        }
        let mut problems = Vec::new();
        let mut has_stopped = false;
        for (name, entry) in entries.iter().filter(|(_, entry)| !entry.is_optional) {
            if let Err(why) = entry.health() {
                has_stopped |= why.is_stopped();
                problems.push(format!("{name}: {why}"));
            }
        }
        if problems.is_empty() {
            return Ok(());
        }
        let text = problems.join("; ");
        Err(if has_stopped { Unhealthy::stopped(text) } else { Unhealthy::new(text) })
    }

    /// All nodes reserve in the order of the names, so two of them cannot each hold what the other waits for.
    pub(super) async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        let entries = self.required();
        if entries.is_empty() && !self.lock().is_closed {
            return Err(UnsafeToStop::new(self.why_no_required_service()));
        }
        // A refusal should leave no reservation in an earlier service.
        if time.is_zero() || entries.len() > 1 {
            try_join_all(entries.iter().map(|(name, entry)| self.reserve(name, entry, Duration::ZERO)))
                .await?;
        }
        if time.is_zero() {
            return Ok(());
        }
        for (name, entry) in &entries {
            self.reserve(name, entry, time).await?;
        }
        let end = Instant::now() + time.min(RESERVATION_MAX);
        let mut state = self.lock();
        state.reserved_until = state.reserved_until.max(Some(end));
        Ok(())
    }

    pub(super) fn has_reserved_stop(&self) -> bool {
        self.lock().reserved_until.is_some_and(|end| Instant::now() < end)
    }

    async fn reserve(&self, name: &str, entry: &Entry, time: Duration) -> Result<(), UnsafeToStop> {
        let answer = match &entry.service {
            // The other nodes already do without this part.
            Some(_) if entry.is_given_up() => Ok(()),
            Some(service) => service.reserve_stop(time).await,
            None => Err(UnsafeToStop::new(STARTING)),
        };
        let Err(refusal) = answer else { return Ok(()) };
        let mut reasons = vec![entry.explain(refusal.reason())];
        let disagreements = entry.service.iter().flat_map(|service| service.disagreements());
        reasons.extend(disagreements.map(|disagreement| disagreement.to_string()));
        Err(UnsafeToStop::new(format!("{name}: {}", reasons.join("; "))))
    }

    /// Lets the services finish their clients' calls, shuts them down, admits no further one, and returns
    /// their reasons.
    pub(super) async fn close(&self) -> BTreeMap<String, Stop> {
        self.lock().is_closed = true;
        let entries = self.lock().entries.clone();
        let drains =
            entries.values().filter_map(|entry| entry.service.as_ref()).map(|service| service.drain());
        if timeout(DRAIN_MAX, join_all(drains)).await.is_err() {
            tracing::warn!("stopping, although some calls of clients are still open after {DRAIN_MAX:?}");
        }
        let stop = async |(name, entry): (String, Entry)| Some((name, entry.service?.shutdown().await));
        let stops = join_all(entries.into_iter().map(stop)).await;
        *self.lock() = State { is_closed: true, ..State::default() };
        stops.into_iter().flatten().collect()
    }

    fn why_no_required_service(&self) -> &'static str {
        if self.lock().entries.is_empty() { NO_SERVICE } else { NO_REQUIRED_SERVICE }
    }

    fn required(&self) -> Vec<(String, Entry)> {
        let state = self.lock();
        state
            .entries
            .iter()
            .filter(|(name, entry)| state.is_required(name, entry))
            .map(|(name, entry)| (name.clone(), entry.clone()))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot<'_> {
    pub(super) fn name(&self) -> &str {
        self.name
    }

    /// Keeps a server or a task as long as the service.
    #[cfg(feature = "discovery")]
    pub(super) fn keep(&mut self, companion: impl Send + Sync + 'static) {
        self.companions.push(Box::new(companion));
    }

    /// Records the started service, or stops it again if the node has stopped meanwhile.
    pub(super) async fn fill(mut self, service: Arc<dyn Service>) -> Result<(), Error> {
        {
            let mut state = self.registry.lock();
            if !state.is_closed {
                if let Some(entry) = state.entries.get_mut(self.name) {
                    entry.service = Some(service);
                    entry.companions = Arc::new(std::mem::take(&mut self.companions));
                    return Ok(());
                }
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
        let mut state = self.registry.lock();
        state.entries.retain(|name, entry| entry.service.is_some() || name != self.name);
        state.publish_names();
    }
}

/// What a stranger may learn. The reason for a stop can quote a panic, and so users' data.
pub(super) fn without_stop_reason(why: Unhealthy) -> Unhealthy {
    if why.is_stopped() { Unhealthy::stopped("the node is stopping; see its log") } else { why }
}

/// It fits into the 10 s that a supervisor should allow beyond `stop_timeout`.
pub(super) const DRAIN_MAX: Duration = Duration::from_secs(5);
/// It keeps a huge argument from overflowing a deadline.
const RESERVATION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
const NO_SERVICE: &str = "no service has been started";
const NO_REQUIRED_SERVICE: &str =
    "no service has been started, except for those that await `init` or are in `removing`";
pub(super) const STARTING: &str = "it is starting";
pub(super) const GIVEN_UP: &str =
    "this optional service has stopped; see the node's log, and restart the node";
