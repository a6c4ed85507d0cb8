//! A lease that a background task keeps alive, as etcd's `KeepAlive` does.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use quorate_driver::Handle;
use quorate_driver::handle::{Events, Observer, Publisher, Stop, Task, Unhealthy, Watch};
use quorate_driver::simulation::in_order;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::types::error::ClientError;
use crate::{Error, Kv, LeaseId};

/// A lease that a background task renews, from [`Kv::lease`]. After a drop or a crash, it ends within its
/// time to live.
///
/// ```
/// use std::time::Duration;
/// use quorate_kv::{Error, Kv};
///
/// async fn announce(kv: &Kv) -> Result<(), Error> {
///     loop {
///         let mut lease = kv.lease(Duration::from_secs(10)).await?;
///         kv.put_with_lease("workers/7", "10.0.0.7:8080", lease.id()).await?;
///         loop {
///             lease.lost().await;
///             match lease.resume().await {
///                 Err(Error::LeaseNotFound(_)) => break,
///                 Err(error) if !error.is_transient() => return Err(error),
///                 _ => {}
///             }
///         }
///     }
/// }
/// ```
#[derive(Debug)]
#[must_use = "dropping the lease ends its renewals"]
#[doc(alias("keep alive", "session"))]
pub struct Lease {
    kv: Kv,
    id: LeaseId,
    observer: Observer<LeaseStatus, LeaseEvent>,
    renewals: Task,
}

impl Lease {
    /// `call` grants or renews the lease.
    pub(crate) async fn start(
        kv: Kv,
        call: impl Future<Output = Result<(LeaseId, Duration), Error>>,
    ) -> Result<Self, Error> {
        let mut sent = Instant::now();
        let (id, ttl) = call.await?;
        if sent.elapsed() > ttl / 3 {
            // The call has waited for an election, so its start says little about the lease's end.
            sent = Instant::now();
            kv.renew(id).await?;
        }
        Ok(Self::renewing(kv, id, ttl, sent))
    }

    /// Takes over a lease whose last confirmed grant or renewal was sent at `sent`. It renews the lease first
    /// only if that is due.
    pub(crate) async fn adopt(kv: &Kv, id: LeaseId, ttl: Duration, sent: Instant) -> Result<Self, Error> {
        if sent.elapsed() > ttl / 3 {
            return kv.keep_alive(id).await;
        }
        Ok(Self::renewing(kv.clone(), id, ttl, sent))
    }

    fn renewing(kv: Kv, id: LeaseId, ttl: Duration, sent: Instant) -> Self {
        let publisher = Publisher::new(LeaseStatus::renewed(sent, ttl));
        let observer = publisher.observer();
        let renewing = renew(kv.clone(), id, ttl, sent, publisher);
        let renewals = Task::spawn(|shutdown| async move {
            match select(pin!(shutdown.requested()), pin!(renewing)).await {
                Either::Left(_) => Ok(()),
                Either::Right((error, _)) => Err(error),
            }
        });
        Self { kv, id, observer, renewals }
    }

    /// The ID, for [`Kv::put_with_lease`].
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// Returns when the lease may end because renewals have failed, a tenth of its time to live before the
    /// store could expire it. A revocation by another client is noticed at the next renewal. It is cancel
    /// safe.
    ///
    /// The renewals have then stopped, until [`resume`](Self::resume).
    pub async fn lost(&self) {
        let mut status = self.observer.receiver().clone();
        loop {
            let deadline = status.borrow_and_update().valid_until;
            if !matches!(timeout_at(deadline, in_order(status.changed())).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// Starts the renewals again after the lease was [lost](Self::lost). An outage of the whole cluster does
    /// not use up a lease, so it and its keys may still exist. Earlier watches of its status and its events
    /// end.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`] if it has ended. After a [transient](Error::is_transient) error, call again.
    pub async fn resume(&mut self) -> Result<(), Error> {
        *self = self.kv.keep_alive(self.id).await?;
        Ok(())
    }

    /// Ends the lease now, and deletes its keys.
    ///
    /// # Errors
    ///
    /// As for [`Kv::revoke`].
    pub async fn revoke(self) -> Result<(), Error> {
        self.kv.revoke(self.id).await
    }
}

/// The handle of the renewals. After `shutdown`, as after a drop, the lease ends within its time to live;
/// [`Lease::revoke`] ends it at once. A lost lease stops with [`Stop::Failed`], which holds an [`Error`].
impl Handle for Lease {
    type Status = LeaseStatus;
    type Event = LeaseEvent;

    fn status(&self) -> LeaseStatus {
        self.observer.status()
    }

    fn watch(&self) -> Watch<LeaseStatus> {
        self.observer.watch()
    }

    fn events(&self) -> Events<LeaseEvent> {
        self.observer.events()
    }

    /// Succeeds until the lease is [lost](Lease::lost).
    fn health(&self) -> Result<(), Unhealthy> {
        self.renewals.health()?;
        // `lost` returns on these conditions, which can precede the task's report of its stop.
        if self.observer.receiver().has_changed().is_err() || Instant::now() >= self.status().valid_until {
            let cause = format!("lease {} is lost; call `Lease::resume`, or grant a new lease", self.id);
            return Err(Unhealthy::new(cause));
        }
        Ok(())
    }

    async fn shutdown(&self) -> Stop {
        self.renewals.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.renewals.stopped().await
    }
}

/// The state of a [`Lease`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LeaseStatus {
    /// The store does not expire the lease before this time. A client can still revoke it.
    pub valid_until: Instant,
}

impl LeaseStatus {
    /// The store counts from the leader's stamp, which is later than `sent`. The margin covers clock drift.
    fn renewed(sent: Instant, ttl: Duration) -> Self {
        Self { valid_until: sent + (ttl - ttl / 10) }
    }
}

/// What happened to a [`Lease`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum LeaseEvent {
    /// The store confirmed a renewal.
    Renewed,
    /// A renewal failed. After a [transient](Error::is_transient) error, it is retried while the lease is
    /// valid.
    RenewalFailed(Error),
}

/// Renews the lease until it is lost, and returns the cause.
async fn renew(
    kv: Kv,
    id: LeaseId,
    ttl: Duration,
    mut confirmed: Instant,
    publisher: Publisher<LeaseStatus, LeaseEvent>,
) -> Error {
    loop {
        sleep_until(confirmed + ttl / 3).await;
        let sent = Instant::now();
        let end = LeaseStatus::renewed(confirmed, ttl).valid_until;
        // A silent server must leave time to renew at another.
        let error = match timeout_at(end.min(sent + ttl / 4), kv.renew(id)).await {
            Ok(Ok(())) if Instant::now() < end => {
                confirmed = sent;
                publisher.set_status(LeaseStatus::renewed(sent, ttl));
                publisher.emit(LeaseEvent::Renewed);
                continue;
            }
            Ok(Err(error)) => error,
            _ => ClientError::Indeterminate(format!("the renewal of lease {id} was not confirmed in time"))
                .into(),
        };
        publisher.emit(LeaseEvent::RenewalFailed(error.clone()));
        if !error.is_transient() || Instant::now() >= end {
            return error;
        }
    }
}
