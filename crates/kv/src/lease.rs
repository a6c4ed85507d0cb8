use std::fmt;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::wire::{Reader, Wire};
use crate::{Error, Kv};

/// Identifies a lease. It converts to and from `u64`, so that another process can renew or revoke the lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LeaseId(u64);

impl From<u64> for LeaseId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

impl From<LeaseId> for u64 {
    fn from(id: LeaseId) -> Self {
        id.0
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Wire for LeaseId {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn read(reader: &mut Reader) -> Result<Self, quorate_core::wire::Error> {
        u64::read(reader).map(Self)
    }
}

/// A lease that a background task renews, from [`Kv::lease`]. After a drop or a crash, it ends within its time to live.
///
/// ```
/// use std::time::Duration;
/// use quorate_kv::{Error, Kv};
///
/// async fn announce(kv: &Kv) -> Result<(), Error> {
///     loop {
///         let lease = kv.lease(Duration::from_secs(10)).await?;
///         kv.put_with_lease("workers/7", "10.0.0.7:8080", lease.id()).await?;
///         lease.lost().await;
///     }
/// }
/// ```
#[derive(Debug)]
#[must_use = "dropping the lease ends its renewals"]
#[doc(alias("keep alive", "session"))]
pub struct Lease {
    kv: Kv,
    id: LeaseId,
    /// Until when the lease is certain. The channel closes when renewals end.
    valid_until: watch::Receiver<Instant>,
    _renewals: JoinSet<()>,
}

impl Lease {
    pub(crate) async fn grant(kv: Kv, ttl: Duration) -> Result<Self, Error> {
        let mut sent = Instant::now();
        let id = kv.grant(ttl).await?;
        if sent.elapsed() > ttl / 3 {
            // The grant has waited for an election, so its start says little about the lease's end.
            sent = Instant::now();
            kv.renew(id).await?;
        }
        let ((extend, valid_until), mut renewals) = (watch::channel(sent + validity(ttl)), JoinSet::new());
        renewals.spawn(renew(kv.clone(), id, ttl, sent, extend));
        Ok(Self { kv, id, valid_until, _renewals: renewals })
    }

    /// The ID, for [`Kv::put_with_lease`].
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// Returns when the lease may end because renewals have failed, a tenth of its time to live before the store could
    /// expire it. A revocation by another client is noticed at the next renewal. It is cancel safe.
    pub async fn lost(&self) {
        let mut valid_until = self.valid_until.clone();
        loop {
            let deadline = *valid_until.borrow_and_update();
            if !matches!(timeout_at(deadline, valid_until.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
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

async fn renew(kv: Kv, id: LeaseId, ttl: Duration, sent: Instant, extend: watch::Sender<Instant>) {
    let mut next = sent + ttl / 3;
    loop {
        sleep_until(next).await;
        let (sent, end) = (Instant::now(), *extend.borrow());
        // A silent server must leave time to renew at another.
        let renewed = timeout_at(end.min(sent + ttl / 4), kv.renew(id)).await;
        match renewed {
            _ if Instant::now() >= end => return,
            Ok(Ok(())) => {
                extend.send_replace(sent + validity(ttl));
                next = sent + ttl / 3;
            }
            Ok(Err(error)) if !error.is_transient() => return,
            _ => {}
        }
    }
}

/// The store counts from the leader's stamp, which is later than the request. The margin covers clock drift.
fn validity(ttl: Duration) -> Duration {
    ttl - ttl / 10
}
