//! A copy of some keys in this process's memory, which a task keeps current.

mod follower;
mod report;

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock, Weak};

use quorate_driver::handle::{Events, Handle, Observer, Publisher, Stop, Task, Unhealthy, Watch};
use quorate_driver::simulation::in_order;
use quorate_raft::client::{ClientError, Consistency};

use self::follower::{Entries, Follower};
pub use self::report::{MirrorEvent, MirrorStatus};
use super::kv::Services;
use crate::{Entry, Error, Keys, Kv};

/// A local copy of some keys, from [`Kv::mirror`]. A read sends no message.
///
/// The copy is always the store's state at one revision, so it shows a transaction whole. Like a
/// [watch](crate::Watch), it can be behind the store, even right after your own write. During an outage it
/// keeps its last state, and afterwards it catches up. It loads the keys again if the store has compacted the
/// missed changes or was restored.
///
/// Clones share the copy. Dropping the last one stops it. It holds all its keys and values in memory, and
/// twice while it reloads.
#[derive(Clone)]
#[must_use = "a mirror stops when it is dropped"]
#[doc(alias("cache", "informer", "local copy"))]
pub struct Mirror {
    entries: Arc<RwLock<Entries>>,
    observer: Observer<MirrorStatus, MirrorEvent>,
    task: Arc<Task>,
    /// The member that is followed, if it runs in this process. Only the task keeps it running.
    member: Weak<Services>,
    /// The number of updates when [`changed`](Self::changed) last returned on this clone.
    seen_updates: u64,
}

/// # Local copies
impl Kv {
    /// Starts to keep a local copy of the keys. It waits for a cluster that is still starting or has no
    /// majority.
    ///
    /// ```
    /// use quorate_kv::{Error, Keys, Kv};
    ///
    /// async fn follow_mode(kv: &Kv) -> Result<(), Error> {
    ///     let mut config = kv.mirror(Keys::prefix("config/"));
    ///     loop {
    ///         config.changed().await?; // The first call waits for the load.
    ///         println!("{:?}", config.get("config/mode")?);
    ///     }
    /// }
    /// ```
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime.
    pub fn mirror(&self, keys: impl Into<Keys>) -> Mirror {
        Mirror::start(self, keys.into())
    }
}

impl Mirror {
    fn start(kv: &Kv, keys: Keys) -> Self {
        let publisher = Publisher::new(MirrorStatus::default());
        let observer = publisher.observer();
        let entries = Arc::default();
        // A weaker read could report a starting member's empty state as loaded.
        let kv = kv.with_consistency(Consistency::Linearizable);
        let member = kv.services.as_ref().map(Arc::downgrade).unwrap_or_default();
        let follower = Follower::new(kv, keys, Arc::clone(&entries), publisher);
        Self {
            entries,
            observer,
            task: Arc::new(Task::spawn(|shutdown| follower.run(shutdown))),
            member,
            seen_updates: 0,
        }
    }

    /// Waits until the keys are loaded. The copy then has each write that was acknowledged before
    /// [`Kv::mirror`] was called.
    ///
    /// It has no timeout of its own, and is cancel safe. Meanwhile [`health`](Handle::health) says what the
    /// mirror waits for.
    ///
    /// # Errors
    ///
    /// The error that has stopped the mirror, such as a misspelt service, a revoked secret or a stopped
    /// member.
    pub async fn loaded(&self) -> Result<(), Error> {
        self.wait_for_updates(1).await.map(drop)
    }

    /// Waits until the copy has been loaded or changed since this clone's previous call. Several changes may
    /// end one wait, so use [`events`](Handle::events) to see each. It is cancel safe.
    ///
    /// # Errors
    ///
    /// As for [`loaded`](Self::loaded).
    pub async fn changed(&mut self) -> Result<(), Error> {
        self.seen_updates = self.wait_for_updates(self.seen_updates + 1).await?;
        Ok(())
    }

    /// The copy's entry for a whole key, including its prefix. It is `None` for a key that is not mirrored,
    /// too.
    ///
    /// # Errors
    ///
    /// A [transient](Error::is_transient) error until the keys are [loaded](Self::loaded), so that a missing
    /// copy does not look empty. Once the mirror has stopped, the error that has stopped it.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>, Error> {
        self.check_readable()?;
        Ok(self.entries.read().unwrap_or_else(PoisonError::into_inner).get(key.as_ref()).cloned())
    }

    /// All entries at one revision, in key order. The keys' and values' bytes are shared, not copied.
    ///
    /// # Errors
    ///
    /// As for [`get`](Self::get).
    pub fn entries(&self) -> Result<Vec<Entry>, Error> {
        self.check_readable()?;
        Ok(self.entries.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect())
    }

    async fn wait_for_updates(&self, count: u64) -> Result<u64, Error> {
        let mut status = self.observer.receiver().clone();
        let reached =
            in_order(status.wait_for(|status| status.updates >= count)).await.map(|status| status.updates);
        match reached {
            Ok(updates) => self.check_readable().map(|()| updates),
            Err(_) => Err(self.final_error()),
        }
    }

    fn check_readable(&self) -> Result<(), Error> {
        let status = self.observer.receiver();
        // The task drops its publisher when it ends.
        if status.has_changed().is_err() {
            return Err(self.final_error());
        }
        if status.borrow().revision.is_none() {
            return Err(ClientError::Unavailable(NOT_LOADED.to_owned()).into());
        }
        Ok(())
    }

    fn final_error(&self) -> Error {
        let error = self.observer.status().error.filter(follower::is_final);
        error.unwrap_or_else(|| ClientError::Refused("the mirror was shut down".to_owned()).into())
    }
}

/// The error in [`Stop::Failed`] is an [`Error`].
impl Handle for Mirror {
    type Status = MirrorStatus;
    type Event = MirrorEvent;

    fn status(&self) -> MirrorStatus {
        self.observer.status()
    }

    fn watch(&self) -> Watch<MirrorStatus> {
        self.observer.watch()
    }

    /// After a lag, read the [`entries`](Mirror::entries) again.
    fn events(&self) -> Events<MirrorEvent> {
        self.observer.events()
    }

    /// Succeeds once the keys are loaded, unless the latest attempt to follow them has failed. A member's own
    /// mirror also needs that member to be healthy.
    fn health(&self) -> Result<(), Unhealthy> {
        self.task.health()?;
        match self.observer.status() {
            MirrorStatus { revision: Some(_), error: None, .. } => match self.member.upgrade() {
                // The watch of a member that is cut off is only quiet.
                Some(member) => member.node.health().map_err(may_be_stale),
                None => Ok(()),
            },
            MirrorStatus { revision: None, error: None, .. } => Err(Unhealthy::new(NOT_LOADED)),
            MirrorStatus { revision: None, error: Some(error), .. } => {
                Err(Unhealthy::new(format!("{NOT_LOADED}: {error}")))
            }
            MirrorStatus { error: Some(error), .. } => Err(may_be_stale(error)),
        }
    }

    async fn shutdown(&self) -> Stop {
        self.task.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.task.stopped().await
    }
}

impl fmt::Debug for Mirror {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Mirror").field(&self.observer.status()).finish()
    }
}

fn may_be_stale(cause: impl fmt::Display) -> Unhealthy {
    Unhealthy::new(format!("the mirror may be stale: {cause}"))
}

const NOT_LOADED: &str = "the mirror has not loaded its keys yet";
