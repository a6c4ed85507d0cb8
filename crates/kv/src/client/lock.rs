//! Locks and leader elections, with fencing tokens.
//!
//! Each holder or waiter puts a key on a lease of its own: the name, a zero byte, and the lease's ID in
//! hexadecimal. The key with the lowest `create_revision` holds the lock, and each waiter watches only the
//! key before its own.
//!
//! To keep a task running in one process, or to run it at intervals, use a [`job`].
//!
//! ```
//! use std::time::Duration;
//! use quorate_kv::{Error, Kv, Op, Txn};
//!
//! async fn publish_report(kv: &Kv) -> Result<(), Error> {
//!     let lock = kv.lock("locks/report", Duration::from_secs(10)).await?;
//!     // A holder can be paused, so the write checks the lock itself.
//!     let write = Txn::new().when(lock.is_held()).then(Op::put("report", "done"));
//!     let written = kv.txn(write).await?;
//!     println!("token {}: {}", lock.token(), written.succeeded);
//!     lock.release().await
//! }
//! ```

mod claim;
pub mod job;
mod key_watch;
mod outages;

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use quorate_raft::client::Consistency;
use tokio::time::{Instant, sleep, timeout};

use self::claim::{Claim, REVOCATION_MAX};
use self::key_watch::KeyWatch;
use self::outages::through_outages;
use crate::types::error::Size;
pub use crate::types::lease_info::LeaseInfo;
use crate::types::txn::Compare;
use crate::{Condition, Entry, Error, Keys, Kv, Lease, LeaseId, Op, Revision, Scan, Txn, Watch};

/// # Locks and elections
impl Kv {
    /// Waits for a [lock](crate::lock), in order of arrival and through outages. The lock of a process that
    /// has crashed is free after `ttl`. It fails with [`Error::LeaseNotFound`] if the link is too slow to
    /// renew a lease of that `ttl`.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_kv::{Error, Kv, Op, Txn};
    ///
    /// async fn publish_report(kv: &Kv) -> Result<bool, Error> {
    ///     let lock = kv.lock("locks/report", Duration::from_secs(10)).await?;
    ///     // A holder can be paused and lose the lock, so the write checks the lock.
    ///     let write = Txn::new().when(lock.is_held()).then(Op::put("report", "done"));
    ///     let is_published = kv.txn(write).await?.succeeded;
    ///     lock.release().await?;
    ///     Ok(is_published)
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue, in an outage only after `ttl`. One that is not polled for `ttl`
    /// loses its place, so it does not block the others.
    #[doc(alias = "mutex")]
    pub async fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, Error> {
        self.campaign(name, "", ttl).await
    }

    /// Takes a lock if no one holds it or waits for it, and returns `None` otherwise.
    pub async fn try_lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Option<Lock>, Error> {
        let queue = Queue::new(self, name);
        // A claim that fails stands in the queue until it is revoked. If each call made one, the queue of a
        // busy lock would never be empty.
        let releasing = self.releases.borrow().clone();
        let mut holder = queue.holder().await?.0;
        // The holder may be a guard that the caller has just dropped.
        if let Some(dropped) = holder.take_if(|holder| releasing.contains(&holder.lease)) {
            self.wait_for_releases(|pending| !pending.contains(&dropped.lease)).await;
            holder = queue.holder().await?.0;
        }
        if holder.is_some() {
            return Ok(None);
        }
        let claim = queue.claim(ttl).await?;
        let token = queue.kv.put_with_lease(&claim.key, "", claim.lease).await?;
        match queue.holder().await?.0 {
            Some(holder) if holder.token == token => {
                let lease = self.keep_alive(claim.lease).await?;
                Ok(Some(Lock { claim, lease, token, key_watch: KeyWatch::new() }))
            }
            _ => claim.revoke().await.map(|()| None),
        }
    }

    /// Waits to become the leader of an election, as for [`lock`](Self::lock), and publishes `value`, such as
    /// an address.
    #[doc(alias("elect", "leader election"))]
    pub async fn campaign(
        &self,
        name: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Lock, Error> {
        let queue = Queue::new(self, name);
        let mut losses = 0;
        loop {
            match queue.acquire(value.as_ref(), ttl, &mut losses).await {
                Err(Error::LeaseNotFound(_)) if losses < LOSSES_MAX => losses += 1,
                result => return result,
            }
        }
    }

    /// The holder of a lock, or the leader of an election.
    #[doc(alias = "leader")]
    pub async fn holder(&self, name: impl AsRef<[u8]>) -> Result<Option<Holder>, Error> {
        Ok(Queue::new(self, name).holder().await?.0)
    }

    /// Follows the [`holder`](Self::holder).
    pub fn observe(&self, name: impl AsRef<[u8]>) -> Observer {
        Observer { queue: Queue::new(self, name), watch: None, reported: None }
    }

    /// Waits, for up to 2 s, until the locks that were dropped through this handle and its clones are
    /// released.
    ///
    /// Call it before you stop a [`Member`](crate::Member) or exit. Otherwise such a lock may stay taken for
    /// its time to live.
    pub async fn locks_released(&self) {
        self.wait_for_releases(BTreeSet::is_empty).await;
    }

    async fn wait_for_releases(&self, is_done: impl FnMut(&BTreeSet<LeaseId>) -> bool) {
        let mut pending = self.releases.subscribe();
        let _ = timeout(REVOCATION_MAX, pending.wait_for(is_done)).await;
    }
}

/// A held lock, or the leadership of an election. Dropping it tries for 2 s to release it, in the background.
#[derive(Debug)]
#[must_use = "dropping the lock releases it"]
pub struct Lock {
    claim: Claim,
    lease: Lease,
    token: Revision,
    key_watch: KeyWatch,
}

impl Lock {
    /// The fencing token, which is greater than that of each earlier holder. Send it with each request to an
    /// outside resource, which must refuse a token below the highest that it has seen.
    pub fn token(&self) -> Revision {
        self.token
    }

    /// The condition that guards a write to the store.
    pub fn is_held(&self) -> Condition {
        self.claim.is_valid()
    }

    /// The lock's lease, for its health and events, or for keys that end with the lock.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Returns when the lock may pass to another holder: when its lease is [lost](Lease::lost) or revoked, or
    /// when its key is deleted or overwritten. It is cancel safe.
    ///
    /// The next holder can start a moment before this one learns of a revocation or a deletion, so guard
    /// writes with [`is_held`](Self::is_held). A holder on a member that is behind learns of a deletion only
    /// when that member applies it. To end such a lock sooner, revoke its lease.
    pub async fn lost(&self) {
        select(pin!(self.lease.lost()), pin!(self.key_watch.lost(&self.claim))).await;
    }

    /// Continues after [`lost`](Self::lost), with the same token, if the lock has not passed on.
    ///
    /// # Errors
    ///
    /// As for [`Lease::resume`].
    pub async fn resume(&mut self) -> Result<(), Error> {
        self.guarded(Txn::new()).await?;
        self.key_watch = KeyWatch::new();
        self.lease.resume().await
    }

    /// Publishes another value.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`] if the lock is no longer held.
    pub async fn proclaim(&self, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.guarded(Txn::new().then(Op::put_with_lease(&self.claim.key, value, self.claim.lease))).await
    }

    /// Releases the lock, and waits for that. It also succeeds if the lock was lost.
    ///
    /// # Errors
    ///
    /// [`Error::Client`] without a majority. The lock is then free after its time to live at the latest.
    #[doc(alias("unlock", "resign"))]
    pub async fn release(self) -> Result<(), Error> {
        self.claim.revoke().await
    }

    /// Like [`release`](Self::release), but it waits for a majority.
    async fn release_through_outages(mut self) {
        // After a final error, the lease expires.
        let _ = through_outages(|| self.claim.kv.revoke(self.claim.lease)).await;
        self.claim.is_revoked = true;
    }

    /// Runs `txn` on the condition that the lock is still held.
    async fn guarded(&self, txn: Txn) -> Result<(), Error> {
        let result = self.claim.kv.txn(txn.when(self.is_held())).await?;
        if result.succeeded { Ok(()) } else { Err(Error::LeaseNotFound(self.claim.lease)) }
    }
}

/// The holder of a lock, or the leader of an election.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
#[non_exhaustive]
pub struct Holder {
    /// Its [fencing token](Lock::token).
    pub token: Revision,
    /// What it has published.
    pub value: Bytes,
    /// Revoking it frees the lock.
    pub lease: LeaseId,
}

/// Follows a lock's holder, from [`Kv::observe`].
#[derive(Debug)]
#[must_use = "an observer does nothing unless it is awaited"]
pub struct Observer {
    queue: Queue,
    watch: Option<Watch>,
    reported: Option<Option<Holder>>,
}

impl Observer {
    /// Returns the holder: at once on the first call, and then when it or its value has changed. It may skip
    /// a brief holder.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no change.
    ///
    /// # Errors
    ///
    /// [`Error::Client`] without a majority. It can be called again.
    pub async fn next(&mut self) -> Result<Option<Holder>, Error> {
        loop {
            if let Some(watch) = &mut self.watch {
                // An error needs no handling, because the holder is read again in any case.
                let _ = watch.next().await;
                self.watch = None;
            }
            let (holder, scan) = self.queue.holder().await?;
            self.watch = Some(scan.watch());
            if self.reported.replace(holder.clone()).is_none_or(|earlier| earlier != holder) {
                return Ok(holder);
            }
        }
    }
}

/// The keys of one lock.
#[derive(Debug)]
struct Queue {
    kv: Kv,
    prefix: Vec<u8>,
}

impl Queue {
    fn new(kv: &Kv, name: impl AsRef<[u8]>) -> Self {
        Self { kv: kv.with_consistency(Consistency::Linearizable), prefix: [name.as_ref(), &[0]].concat() }
    }

    fn key(&self, lease: LeaseId) -> Vec<u8> {
        let digit = |at: u32| b"0123456789abcdef"[(u64::from(lease) >> (4 * at)) as usize % 16];
        self.prefix.iter().copied().chain((0..16).rev().map(digit)).collect()
    }

    async fn claim(&self, ttl: Duration) -> Result<Claim, Error> {
        let requested = Instant::now();
        let lease = self.kv.grant(ttl).await?;
        Ok(Claim { kv: self.kv.clone(), key: self.key(lease), lease, requested, is_revoked: false })
    }

    /// Other keys may share the prefix.
    fn is_claim(&self, entry: &Entry) -> bool {
        entry.lease.is_some_and(|lease| entry.key == self.key(lease))
    }

    /// The claims in order of arrival, and the scan that has read them.
    async fn read(&self) -> Result<(Vec<Entry>, Scan), Error> {
        loop {
            let mut scan = self.kv.scan(Keys::prefix(&self.prefix));
            let mut claims = match scan.all().await {
                Err(Error::Compacted { .. } | Error::Restored) => continue,
                claims => claims?,
            };
            claims.retain(|entry| self.is_claim(entry));
            claims.sort_by_key(|entry| entry.create_revision);
            return Ok((claims, scan));
        }
    }

    async fn holder(&self) -> Result<(Option<Holder>, Scan), Error> {
        let (claims, scan) = self.read().await?;
        let holder =
            |it: Entry| Some(Holder { token: it.create_revision, value: it.value, lease: it.lease? });
        Ok((claims.into_iter().next().and_then(holder), scan))
    }

    /// The future renews the lease itself until it has the lock, so the claim of a suspended one expires.
    ///
    /// A renewal resets `losses`.
    async fn acquire(&self, value: &[u8], ttl: Duration, losses: &mut usize) -> Result<Lock, Error> {
        let claim = through_outages(|| self.claim(ttl)).await?;
        let mut confirmed = claim.requested;
        let renewals = async {
            // A waiter on a member that is behind would not see its turn, and so must leave the queue.
            let kv = self.kv.without_hedged_renewals();
            let mut pause = ttl / 3;
            loop {
                sleep(pause).await;
                let sent = Instant::now();
                pause = match timeout(ttl / 4, kv.renew(claim.lease)).await {
                    Ok(Ok(())) => {
                        *losses = 0;
                        confirmed = sent;
                        ttl / 3
                    }
                    Ok(Err(error)) if !error.is_transient() => return error,
                    _ => Duration::ZERO,
                };
            }
        };
        let token = match select(pin!(self.wait_for_turn(&claim, value)), pin!(renewals)).await {
            Either::Left((token, _)) => token?,
            Either::Right((error, _)) => return Err(error),
        };
        let lease = through_outages(|| Lease::adopt(&self.kv, claim.lease, ttl, confirmed)).await?;
        Ok(Lock { claim, lease, token, key_watch: KeyWatch::new() })
    }

    /// Joins the queue, and returns the fencing token once the claim is the first.
    async fn wait_for_turn(&self, claim: &Claim, value: &[u8]) -> Result<Revision, Error> {
        through_outages(|| self.kv.put_with_lease(&claim.key, value, claim.lease)).await?;
        loop {
            let (claims, scan) = through_outages(|| self.read()).await?;
            let own = claims
                .iter()
                .position(|entry| entry.key == claim.key)
                .ok_or(Error::LeaseNotFound(claim.lease))?;
            let token = claims[own].create_revision;
            let ahead = &claims[..own];
            if let Some(previous) = ahead.last() {
                // Watching only the previous claim makes a release wake one waiter.
                let _ = scan.watch_keys(Keys::one(&previous.key)).next().await;
            }
            // That claim may also have left without ever holding the lock. The queue is then read again.
            if through_outages(|| self.is_first(claim, token, ahead)).await? {
                return Ok(token);
            }
        }
    }

    /// Whether the claim is still valid, and all that were `ahead` of it have left. No other claim can get
    /// ahead of it.
    ///
    /// Keys sort by their lease, and so nearly in order of arrival. The range of those claims therefore has
    /// few of the later ones, however long the queue is.
    async fn is_first(&self, claim: &Claim, token: Revision, ahead: &[Entry]) -> Result<bool, Error> {
        let is_same = Condition::create_revision(&claim.key, Compare::Equal, token);
        let mut txn = Txn::new().when(claim.is_valid()).when(is_same);
        let keys = || ahead.iter().map(|entry| &entry.key[..]);
        if let (Some(lowest), Some(highest)) = (keys().min(), keys().max()) {
            txn = txn.then(Op::get(Keys::range(lowest, [highest, &[0]].concat())));
        }
        let result = match self.kv.txn(txn).await {
            Err(Error::TooLarge { what: Size::Reads, .. }) => return Ok(false),
            result => result?,
        };
        if !result.succeeded {
            return Err(Error::LeaseNotFound(claim.lease));
        }
        let mut found = result.results.iter().flat_map(|result| &result.entries);
        Ok(!found.any(|entry| entry.create_revision < token && self.is_claim(entry)))
    }
}

/// How many leases in a row may end without a renewal before a call gives up. A slow link may never keep a
/// short one alive.
const LOSSES_MAX: usize = 3;
