//! Marks the end of the log a second after a write, so that an idle store's last commit cannot pass for a
//! torn write.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use quorate_wal::disk::Disk;

use super::Shared;

pub(super) struct Marker<D: Disk> {
    /// Locked for as long as a mark keeps the store open.
    store: Mutex<Weak<Shared<D>>>,
    is_scheduled: AtomicBool,
}

impl<D: Disk> Marker<D> {
    pub(super) fn new(store: &Arc<Shared<D>>) -> Arc<Self> {
        Arc::new(Self { store: Mutex::new(Arc::downgrade(store)), is_scheduled: false.into() })
    }

    pub(super) fn schedule(self: Arc<Self>) {
        if !self.is_scheduled.swap(true, Ordering::SeqCst) {
            tokio::spawn(async move {
                tokio::time::sleep(DELAY).await;
                tokio::task::spawn_blocking(move || self.mark());
            });
        }
    }

    /// Waits for a mark in progress, so that dropping the store frees its directory at once.
    pub(super) fn stop(&self) {
        *self.store.lock().unwrap_or_else(PoisonError::into_inner) = Weak::new();
    }

    fn mark(&self) {
        self.is_scheduled.store(false, Ordering::SeqCst);
        let store = self.store.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(shared) = store.upgrade() else { return };
        if let Some(state) = shared.state.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            state.mark();
        }
    }
}

const DELAY: Duration = Duration::from_secs(1);
