use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::discovery::backoff;
use crate::provider::{Lease, Provider, Renewal};
use crate::{Error, Health};

/// Keeps an instance registered. Dropping it deregisters in the background.
///
/// It renews the lease, and registers again if the lease was lost. If a later registration takes the instance's ID,
/// this one stands by until the ID is free.
#[must_use = "dropping the registration removes the instance"]
#[derive(Debug)]
pub struct Registration {
    health: watch::Sender<Health>,
    error: watch::Receiver<Option<Error>>,
    task: JoinHandle<Result<(), Error>>,
}

impl Registration {
    pub(crate) async fn start(provider: Arc<dyn Provider>, lease: Lease) -> Result<Self, Error> {
        retry(|| provider.put(&lease)).await?;
        let (health, wanted) = watch::channel(lease.instance.health);
        let (report, error) = watch::channel(None);
        let task = tokio::spawn(async move {
            keep_alive(&*provider, lease.clone(), wanted, report).await;
            retry(|| provider.revoke(&lease)).await
        });
        Ok(Self { health, error, task })
    }

    /// Changes the instance's health. It is sent at once, and retried until the source has it.
    pub fn set_health(&self, health: Health) {
        self.health.send_if_modified(|current| std::mem::replace(current, health) != health);
    }

    /// Why the instance may not be listed, or `None` if the last renewal succeeded.
    pub fn error(&self) -> Option<Error> {
        self.error.borrow().clone()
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
        drop(self.health);
        self.task.await.map_err(Error::unavailable)?
    }
}

/// Runs until the registration is dropped. A call in flight is awaited, so that a put cannot follow the revocation.
async fn keep_alive(
    provider: &dyn Provider,
    mut lease: Lease,
    mut health: watch::Receiver<Health>,
    report: watch::Sender<Option<Error>>,
) {
    let mut backoff = backoff();
    let interval = lease.ttl / 3;
    // Instances that start together must not renew together.
    let mut due = Instant::now() + backoff.jittered(interval);
    loop {
        tokio::select! {
            biased;
            changed = health.changed() => if changed.is_err() { return },
            () = sleep_until(due) => {}
        }
        lease.instance.health = *health.borrow_and_update();
        let started = Instant::now();
        let error = reconcile(provider, &lease).await.err();
        if let Some(Error::Unavailable(_)) = error {
            due = Instant::now() + backoff.next_pause();
        } else {
            backoff.reset();
            due = started + interval;
        }
        let (service, id) = (&lease.service, &lease.instance.id);
        match (report.send_replace(error.clone()), error) {
            (None, Some(error)) => tracing::warn!(service, id, %error, "cannot renew the lease; retrying"),
            (Some(_), None) => tracing::info!(service, id, "the instance is registered again"),
            _ => {}
        }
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
    let (mut backoff, deadline) = (backoff(), Instant::now() + RETRY_MAX);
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
