//! The node's task: it reports the services' health, and then closes everything in order.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quorate_driver::handle::{Publisher, ShutdownSignal, Stop, Task, Unhealthy};
use quorate_driver::network::Network;
use quorate_net::Endpoint;
use quorate_transport::Registration;
use tokio::time::{Instant, timeout};

use super::checks::Checks;
use super::handles::Handles;
use super::lifecycle::{Lifecycle, StopOnDrop, Urgency};
use super::node::{Resources, blocking};
use super::readiness::Readiness;
use super::ready_members::{self, Tracker};
use super::registry::Registry;
use super::status::{Board, Reporter, last_errors};
use super::{Error, Event, ServiceStatus, Status, operator, stopping};

pub(super) struct Supervisor {
    pub(super) registry: Arc<Registry>,
    pub(super) handles: Arc<Handles>,
    pub(super) checks: Arc<Checks>,
    pub(super) lifecycle: Lifecycle,
    pub(super) publisher: Publisher<Status, Event>,
    pub(super) resources: Arc<Resources>,
    pub(super) endpoint: Option<Arc<Endpoint>>,
    pub(super) routes: Option<Task>,
    pub(super) board: Arc<Board>,
    pub(super) reporter: Arc<Reporter>,
}

/// The node's own protocols. They answer until this is dropped.
pub(super) struct Answers {
    _peers: Option<Registration>,
    _readiness: Option<Registration>,
    _operators: Option<Network>,
}

impl Supervisor {
    pub(super) fn answer_calls(&self, readiness: Readiness) -> Answers {
        let peers = stopping::answer_peers(&*self.resources.transport, self.lifecycle.clone());
        let operators = operator::serve(
            &self.resources.transport,
            Arc::clone(&self.registry),
            self.lifecycle.clone(),
            Arc::clone(&self.board),
            Arc::clone(&self.reporter),
        );
        let readiness = ready_members::answer_peers(&*self.resources.transport, readiness);
        Answers { _peers: peers, _readiness: readiness, _operators: operators }
    }

    pub(super) async fn run(
        self,
        answers: Answers,
        tracker: Tracker,
        shutdown: ShutdownSignal,
    ) -> Result<(), Error> {
        let _stop_on_drop = StopOnDrop(self.lifecycle.clone());
        // The jobs move as soon as a stop begins, while the application drains.
        let hand_jobs_over = async {
            self.lifecycle.requested(Urgency::Planned).await;
            self.handles.release_locks().await;
            pending().await
        };
        let failed = tokio::select! {
            biased;
            failed = self.watch_services(&shutdown) => failed,
            never = hand_jobs_over => never,
            never = tracker.run(&*self.resources.transport) => match never {},
            never = self.board.serve(&self.reporter, &*self.resources.transport) => match never {},
            never = self.reporter.last_errors.forget_at_restarts(self.resources.transport.events()) => match never {},
        };

        self.lifecycle.set_closing();
        // The application's checks and handlers may use the services, so they end first.
        self.checks.close().await;
        self.handles.drain_calls().await;
        self.handles.release_locks().await;
        self.lifecycle.set_drained();
        self.write_markers().await;
        // The services hand their leaderships over, and the rate limiters their buckets, so the endpoint
        // outlasts them.
        let optional = self.registry.status().services.into_iter().filter(|service| service.is_optional);
        let optional = Vec::from_iter(optional.map(|service| service.name));
        let mut stops = self.registry.close().await;
        self.handles.clear().await;
        let stopped = |(name, stop): (&String, &Stop)| ServiceStatus {
            name: name.clone(),
            health: Err(Unhealthy::stopped(stop)),
            is_optional: optional.contains(name),
        };
        self.publisher.set_status(Status { services: stops.iter().map(stopped).collect() });
        // Report the service that has caused the stop, or else one that has failed during it.
        let failure = failed.and_then(|name| stops.remove_entry(&name));
        stops.retain(|name, _| !optional.contains(name));
        let failure = failure.or_else(|| stops.into_iter().find(|(_, stop)| !matches!(stop, Stop::Shutdown)));
        if let Some((service, stop)) = &failure {
            let kind = last_errors::kind_of_stop(stop);
            last_errors::tell_peers(&*self.resources.transport, &self.reporter.config.seed, service, kind)
                .await;
        }
        if let Some(endpoint) = self.endpoint {
            endpoint.shutdown().await;
        }
        drop(answers);
        drop(self.resources);
        if let Some(routes) = self.routes {
            routes.shutdown().await;
        }
        match failure {
            Some((service, source)) => Err(Error::Service { service, source }),
            None => Ok(()),
        }
    }

    /// Publishes the services' health until a shutdown, or until one that is not optional has stopped. Returns
    /// that one's name.
    async fn watch_services(&self, shutdown: &ShutdownSignal) -> Option<String> {
        let mut last = Status::default();
        let mut log = HealthLog::default();
        while timeout(POLL_INTERVAL, shutdown.requested()).await.is_err() {
            self.write_markers().await;
            let status = self.registry.status();
            for service in &status.services {
                let earlier = last.services.iter().find(|it| it.name == service.name);
                if earlier.is_none_or(|earlier| earlier.health.is_ok() != service.health.is_ok()) {
                    self.publisher.emit(Event::HealthChanged(service.clone()));
                }
                log.report(service);
            }
            self.reporter.observe(&status);
            self.publisher.set_status(status.clone());
            let has_stopped = |service: &&ServiceStatus| {
                !service.is_optional && service.health.as_ref().is_err_and(Unhealthy::is_stopped)
            };
            if let Some(stopped) = status.services.iter().find(has_stopped) {
                return Some(stopped.name.clone());
            }
            last = status;
        }
        None
    }

    /// Records in the directory which services have data.
    ///
    /// A marker is only a safeguard, so the node runs on without it, and the next start tries again.
    async fn write_markers(&self) {
        for (service, kind) in self.registry.take_unmarked() {
            let resources = Arc::clone(&self.resources);
            let name = service.clone();
            if let Ok(Err(error)) = blocking(move || resources.directory.mark(&name, kind)).await {
                tracing::warn!(service, %error, "cannot record in the directory that the service has data");
            }
        }
    }
}

/// Logs each change of a service's health, including a new reason why it is not healthy.
#[derive(Default)]
struct HealthLog {
    last_lines: Vec<Line>,
}

struct Line {
    service: ServiceStatus,
    at: Instant,
}

impl HealthLog {
    fn report(&mut self, service: &ServiceStatus) {
        if let Some(last) = self.last_lines.iter().find(|line| line.service.name == service.name) {
            let is_still_unhealthy = last.service.health.is_err() && service.health.is_err();
            // A reason can contain a count that changes all the time.
            if last.service == *service || (is_still_unhealthy && last.at.elapsed() < NEW_REASON_INTERVAL) {
                return;
            }
        }
        match &service.health {
            Ok(()) => tracing::info!(service = service.name, "the service is healthy"),
            Err(reason) if service.is_optional && reason.is_stopped() => {
                tracing::error!(service = service.name, %reason, "the optional service has stopped, and the node runs on");
            }
            Err(reason) => tracing::info!(service = service.name, %reason, "the service is not healthy"),
        }
        self.last_lines.retain(|line| line.service.name != service.name);
        self.last_lines.push(Line { service: service.clone(), at: Instant::now() });
    }
}

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const NEW_REASON_INTERVAL: Duration = Duration::from_secs(2);
