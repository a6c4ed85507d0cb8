use std::sync::Arc;
use std::time::Duration;

use quorate_driver::handle::{
    Events, Handle, Observer, Publisher, ShutdownSignal, Stop, Task, Unhealthy, Watch,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::discovery::backoff;
use crate::handle::{RegistrationStatus, SourceEvent};
use crate::provider::{Lease, Provider, Renewal};
use crate::{Error, Health};

/// Keeps an instance registered. Dropping it deregisters in the background.
///
/// It renews the lease, and registers again if the lease was lost. If a later registration takes the
/// instance's ID, this one stands by until the ID is free.
///
/// As a [`Handle`], it is healthy while its last renewal succeeded, and so not while it stands by. A shutdown
/// removes the instance. It fails if its source [stops permanently](Provider::source_stopped).
#[must_use = "dropping the registration removes the instance"]
#[derive(Debug)]
pub struct Registration {
    health: watch::Sender<Health>,
    observer: Observer<RegistrationStatus, SourceEvent>,
    task: Task,
}

/// Whether the source has confirmed the first put.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stored {
    Yes,
    No,
}

impl Registration {
    pub(crate) async fn start(provider: Arc<dyn Provider>, lease: Lease) -> Result<Self, Error> {
        retry(|| provider.put(&lease)).await?;
        Ok(Self::spawn(provider, lease, Stored::Yes))
    }

    pub(crate) fn spawn(provider: Arc<dyn Provider>, lease: Lease, stored: Stored) -> Self {
        let (health, wanted) = watch::channel(lease.instance.health);
        let error = (stored == Stored::No).then(|| Error::unavailable("the instance is not registered yet"));
        let publisher = Publisher::new(RegistrationStatus { health: lease.instance.health, error });
        let observer = publisher.observer();
        let task = Task::spawn(|shutdown| async move {
            keep_alive(&*provider, lease.clone(), stored, wanted, &publisher, shutdown).await?;
            retry(|| provider.revoke(&lease)).await
        });
        Self { health, observer, task }
    }

    /// Changes the instance's health. It is sent at once, and retried until the source has it.
    pub fn set_health(&self, health: Health) {
        self.health.send_if_modified(|current| std::mem::replace(current, health) != health);
    }

    /// Why the instance may not be listed, or `None` if the last renewal succeeded.
    pub fn error(&self) -> Option<Error> {
        self.observer.status().error
    }

    /// Removes the instance, and waits until the source has confirmed it.
    ///
    /// # Cancel safety
    ///
    /// The removal continues if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] after retrying for ten seconds. The instance then expires with its lease.
    #[doc(alias = "unregister")]
    pub async fn deregister(self) -> Result<(), Error> {
        match self.task.shutdown().await {
            Stop::Shutdown => Ok(()),
            Stop::Failed(error) => Err(error.downcast_ref().cloned().unwrap_or(Error::Unavailable(error))),
            stop => Err(Error::unavailable(stop)),
        }
    }
}

impl Handle for Registration {
    type Status = RegistrationStatus;
    type Event = SourceEvent;

    fn status(&self) -> RegistrationStatus {
        self.observer.status()
    }

    fn watch(&self) -> Watch<RegistrationStatus> {
        self.observer.watch()
    }

    fn events(&self) -> Events<SourceEvent> {
        self.observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.task.health()?;
        self.error().map_or(Ok(()), |error| Err(Unhealthy::new(format!("cannot renew the lease: {error}"))))
    }

    async fn shutdown(&self) -> Stop {
        self.task.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.task.stopped().await
    }
}

/// Runs until the shutdown or the source's stop. A call in flight is awaited, so that a put cannot follow the
/// revocation.
async fn keep_alive(
    provider: &dyn Provider,
    mut lease: Lease,
    mut stored: Stored,
    mut health: watch::Receiver<Health>,
    publisher: &Publisher<RegistrationStatus, SourceEvent>,
    shutdown: ShutdownSignal,
) -> Result<(), Error> {
    let mut backoff = backoff();
    let mut source_stopped = provider.source_stopped();
    let interval = lease.ttl / 3;
    // Instances that start together must not renew together.
    let mut due =
        Instant::now() + if stored == Stored::Yes { backoff.jittered(interval) } else { Duration::ZERO };
    let mut has_reported = false;
    loop {
        tokio::select! {
            biased;
            changed = health.changed() => if changed.is_err() { return Ok(()) },
            () = shutdown.requested() => return Ok(()),
            error = &mut source_stopped => {
                let stopped = Some(error.clone());
                publisher.update_status(|status| {
                    status.error = stopped;
                    true
                });
                return Err(error);
            }
            () = sleep_until(due) => {}
        }
        lease.instance.health = *health.borrow_and_update();
        let started = Instant::now();
        // Only the first put takes the ID from another registration.
        let error = match stored {
            Stored::Yes => reconcile(provider, &lease).await.err(),
            Stored::No => bounded(provider.put(&lease)).await.map(|()| stored = Stored::Yes).err(),
        };
        if let Some(Error::Unavailable(_)) = error {
            due = Instant::now() + backoff.next_pause();
        } else {
            backoff.reset();
            due = started + interval;
        }
        let is_read_only = matches!(error, Some(Error::ReadOnly)) && stored == Stored::No;
        report(publisher, &lease, error, &mut has_reported);
        if is_read_only {
            return Err(Error::ReadOnly);
        }
    }
}

/// `has_reported` says whether an event has announced the current outage.
fn report(
    publisher: &Publisher<RegistrationStatus, SourceEvent>,
    lease: &Lease,
    error: Option<Error>,
    has_reported: &mut bool,
) {
    let service = &lease.service;
    let id = &lease.instance.id;
    let was_failing = std::mem::replace(has_reported, error.is_some());
    publisher.update_status(|status| {
        let had_error = std::mem::replace(&mut status.error, error.clone()).is_some();
        match error {
            Some(_) => !was_failing,
            None => {
                std::mem::replace(&mut status.health, lease.instance.health) != status.health || had_error
            }
        }
    });
    #[cfg(feature = "metrics")]
    metrics::counter!("quorate_discovery_renewal_failures_total", "service" => service.clone())
        .increment(error.is_some().into());
    match error {
        Some(error) if !was_failing => {
            tracing::warn!(service, id, %error, "cannot renew the lease; retrying");
            publisher.emit(SourceEvent::Failed(error));
        }
        None if was_failing => {
            tracing::info!(service, id, "the instance is registered again");
            publisher.emit(SourceEvent::Recovered);
        }
        _ => {}
    }
}

/// Renews the lease, and makes the source match it.
async fn reconcile(provider: &dyn Provider, lease: &Lease) -> Result<(), Error> {
    match bounded(provider.renew(lease)).await? {
        Renewal::Current => Ok(()),
        Renewal::Outdated => bounded(provider.put(lease)).await,
        Renewal::Replaced => Err(Error::Refused(format!(
            "another registration holds instance ID {:?}; give each process its own ID",
            lease.instance.id
        ))),
    }
}

async fn retry<F: Future<Output = Result<(), Error>>>(call: impl Fn() -> F) -> Result<(), Error> {
    let mut backoff = backoff();
    let deadline = Instant::now() + RETRY_MAX;
    loop {
        match bounded(call()).await {
            Err(Error::Unavailable(_)) if Instant::now() < deadline => sleep(backoff.next_pause()).await,
            result => return result,
        }
    }
}

async fn bounded<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(CALL_MAX, call).await.map_err(|_| Error::unavailable(format!("no answer within {CALL_MAX:?}")))?
}

const CALL_MAX: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(10);
