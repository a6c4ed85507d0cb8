use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_wal::{Disk, Sealed};

use super::failed;
use crate::storage::claim::{Owner, Token};
use crate::storage::{HealthCheck, StorageClaim, StorageError};

/// What the groups of a log share besides the WAL, whose lock may be held for a whole sync.
pub(super) struct Shared<D: Disk> {
    owners: Mutex<BTreeMap<u64, Owner>>,
    /// The health check's access to the WAL. It is taken away on drop, because it keeps the directory locked.
    watched: Arc<Mutex<Option<Sealed<D>>>>,
    /// The wrapper keeps `Log` unwind safe.
    pub(super) health: AssertUnwindSafe<Option<HealthCheck>>,
    #[cfg(feature = "driver")]
    pub(super) writer: quorate_driver::SharedWriter,
}

impl<D: Disk> Shared<D> {
    /// Only a `concurrent` disk gets a health check: on another, the order of operations must stay deterministic.
    pub(super) fn new(sealed: Sealed<D>, concurrent: bool) -> Self {
        let watched = Arc::new(Mutex::new(Some(sealed)));
        let sealed = Arc::clone(&watched);
        let check = move || lock(&sealed).as_ref().map_or(Ok(()), Sealed::check).map_err(failed);
        let health = AssertUnwindSafe(concurrent.then(|| HealthCheck::new(check)));
        Self {
            owners: Mutex::default(),
            watched,
            health,
            #[cfg(feature = "driver")]
            writer: quorate_driver::SharedWriter::new(),
        }
    }

    pub(super) fn claim(&self, group: u64, token: &mut Token) -> Result<StorageClaim, StorageError> {
        lock(&self.owners).entry(group).or_default().claim(token)
    }

    pub(super) fn admit(&self, group: u64, token: &Token) -> Result<(), StorageError> {
        lock(&self.owners).get(&group).unwrap_or(&Owner::default()).admit(token)
    }

    pub(super) fn release(&self, group: u64, token: &Token) {
        let mut owners = lock(&self.owners);
        if owners.get(&group).is_some_and(|owner| owner.is(token)) {
            owners.remove(&group);
        }
    }
}

impl<D: Disk> Drop for Shared<D> {
    fn drop(&mut self) {
        lock(&self.watched).take();
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
