//! The task of a mirror. It scans the keys, watches them from the scan's revision, and starts over if the
//! watch cannot go on.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use quorate_core::Backoff;
use quorate_driver::handle::{Publisher, ShutdownSignal};
use quorate_raft::client::ClientError;
use tokio::time::sleep;

use super::report::{MirrorEvent, MirrorStatus};
use crate::{Change, Entry, Error, Keys, Kv, Revision, Watch};

pub(super) type Entries = BTreeMap<Bytes, Entry>;

pub(super) struct Follower {
    kv: Kv,
    keys: Keys,
    entries: Arc<RwLock<Entries>>,
    publisher: Publisher<MirrorStatus, MirrorEvent>,
    backoff: Backoff,
}

impl Follower {
    pub(super) fn new(
        kv: Kv,
        keys: Keys,
        entries: Arc<RwLock<Entries>>,
        publisher: Publisher<MirrorStatus, MirrorEvent>,
    ) -> Self {
        Self { kv, keys, entries, publisher, backoff: Backoff::doubling(PAUSE_MIN, PAUSE_MAX) }
    }

    pub(super) async fn run(mut self, shutdown: ShutdownSignal) -> Result<(), Error> {
        match select(pin!(shutdown.requested()), pin!(self.mirror())).await {
            Either::Left(_) => Ok(()),
            Either::Right((error, _)) => Err(error),
        }
    }

    /// Returns the error that no retry can end.
    async fn mirror(&mut self) -> Error {
        loop {
            let Err(error) = self.load_and_follow().await;
            self.set_error(Some(error.clone()));
            if is_final(&error) {
                return error;
            }
            sleep(self.backoff.next_pause()).await;
        }
    }

    async fn load_and_follow(&mut self) -> Result<Infallible, Error> {
        let mut watch = self.load().await?;
        loop {
            match watch.next().await {
                Ok(changes) => self.apply(changes),
                Err(error) => {
                    self.pause_if_transient(error).await?;
                    while let Err(error) = self.catch_up(&mut watch).await {
                        self.pause_if_transient(error).await?;
                    }
                }
            }
        }
    }

    /// Replaces the copy only once all pages are read.
    async fn load(&mut self) -> Result<Watch, Error> {
        let mut scan = self.kv.scan(self.keys.clone());
        let mut loaded = Entries::new();
        loop {
            match scan.next_page().await {
                Ok(Some(page)) => {
                    loaded.extend(page.into_iter().map(detached).map(|entry| (entry.key.clone(), entry)))
                }
                Ok(None) => break,
                Err(error) => self.pause_if_transient(error).await?,
            }
        }
        let revision = scan.revision().expect("a scan has a revision after its first page");
        let replaced =
            std::mem::replace(&mut *self.entries.write().unwrap_or_else(PoisonError::into_inner), loaded);
        // Readers do not wait for this.
        drop(replaced);
        self.recovered();
        self.publish(revision, MirrorEvent::Loaded { revision });
        Ok(scan.watch())
    }

    /// A watch of quiet keys gives no sign that an outage is over, so this asks the store.
    async fn catch_up(&mut self, watch: &mut Watch) -> Result<(), Error> {
        let revision = self.kv.usage().await?.revision;
        while let Some(changes) = watch.next_until(revision).await? {
            self.apply(changes);
        }
        self.recovered();
        Ok(())
    }

    fn apply(&self, changes: Vec<Change>) {
        let revision = changes.first().expect("a watch yields no empty revision").revision;
        let mut entries = self.entries.write().unwrap_or_else(PoisonError::into_inner);
        for change in &changes {
            match change.entry.clone().map(detached) {
                Some(entry) => entries.insert(entry.key.clone(), entry),
                None => entries.remove(&change.key),
            };
        }
        drop(entries);
        self.publish(revision, MirrorEvent::Changed(changes));
    }

    fn publish(&self, revision: Revision, event: MirrorEvent) {
        self.publisher.update_status(|status| {
            status.revision = Some(revision);
            status.updates += 1;
            true
        });
        self.publisher.emit(event);
    }

    async fn pause_if_transient(&mut self, error: Error) -> Result<(), Error> {
        if !error.is_transient() {
            return Err(error);
        }
        self.set_error(Some(error));
        sleep(self.backoff.next_pause()).await;
        Ok(())
    }

    fn recovered(&mut self) {
        self.backoff.reset();
        self.set_error(None);
    }

    fn set_error(&self, error: Option<Error>) {
        self.publisher.update_status(|status| std::mem::replace(&mut status.error, error) != status.error);
    }
}

/// Whether a new scan would end with this error too.
pub(super) fn is_final(error: &Error) -> bool {
    let needs_new_scan = matches!(
        error,
        Error::Compacted { .. }
            | Error::Restored
            | Error::FutureRevision { .. }
            | Error::Storage(_)
            | Error::Client(ClientError::ForeignToken)
    );
    !needs_new_scan && !error.is_transient()
}

/// Copies the bytes, because one remaining entry would otherwise keep its whole page in memory.
fn detached(entry: Entry) -> Entry {
    Entry { key: Bytes::copy_from_slice(&entry.key), value: Bytes::copy_from_slice(&entry.value), ..entry }
}

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
