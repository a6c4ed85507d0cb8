//! The WAL and the files beside it, which a log that heals can replace.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use quorate_wal::disk::Disk;

use super::files::CurrentFiles;
use super::healer::Healer;
use super::mutex::lock;
use crate::storage::StorageError;
use crate::types::identity::Identity;

/// A WAL, or the corruption that keeps a log that heals from having one.
pub(super) type Wal<D> = Result<quorate_wal::Log<D>, StorageError>;

/// The files that all groups of a log use. Lock the fields in their order.
pub(super) struct Device<D: Disk> {
    /// Its lock may be held for a whole sync.
    pub(super) wal: Mutex<Wal<D>>,
    pub(super) healer: Option<Mutex<Healer<D>>>,
    pub(super) files: Arc<CurrentFiles<D>>,
    /// In a log that heals: corruption that has failed a call.
    damage: Mutex<Option<String>>,
    /// Whether a WAL that replaces this one also grows its segments on demand. It is used under the WAL's
    /// lock.
    grows_segments: AtomicBool,
}

impl<D: Disk> Device<D> {
    pub(super) fn new(wal: Wal<D>, healer: Option<Healer<D>>) -> Self {
        let files = Arc::new(CurrentFiles::new(sealed(&wal)));
        let damage = Mutex::new(damage(&wal));
        Self {
            wal: Mutex::new(wal),
            healer: healer.map(Mutex::new),
            files,
            damage,
            grows_segments: false.into(),
        }
    }

    pub(super) fn grow_segments_on_demand(&self) -> Result<(), StorageError> {
        let mut wal = lock(&self.wal);
        self.grows_segments.store(true, Ordering::Relaxed);
        match wal.as_mut().map_or(Ok(()), quorate_wal::Log::grow_segments_on_demand) {
            // A log must open on a full disk. It then keeps its large files for now.
            Ok(()) | Err(quorate_wal::Error::Full { .. }) => Ok(()),
            Err(error) => Err(super::errors::failed(error)),
        }
    }

    /// Replaces the locked WAL.
    pub(super) fn install(&self, current: &mut Wal<D>, new: Wal<D>) {
        self.files.replace(sealed(&new));
        *lock(&self.damage) = damage(&new);
        *current = new;
        if let (Ok(wal), true) = (current, self.grows_segments.load(Ordering::Relaxed)) {
            // A failure stops the WAL, which its next call reports.
            let _ = wal.grow_segments_on_demand();
        }
    }

    pub(super) fn note_corruption(&self, error: &StorageError) {
        if let (Some(_), Some(cause)) = (&self.healer, error.corrupt_data()) {
            lock(&self.damage).get_or_insert_with(|| cause.to_owned());
        }
    }

    pub(super) fn damage(&self) -> Option<String> {
        lock(&self.damage).clone()
    }

    pub(super) fn identities(&self) -> BTreeMap<u64, Identity> {
        self.healer.as_ref().map(|healer| lock(healer).groups().clone()).unwrap_or_default()
    }

    pub(super) fn record(&self, group: u64, identity: Option<Identity>) -> Result<(), StorageError> {
        self.healer.as_ref().map_or(Ok(()), |healer| lock(healer).record(group, identity))
    }
}

fn sealed<D: Disk>(wal: &Wal<D>) -> Result<quorate_wal::Sealed<D>, StorageError> {
    wal.as_ref().map(quorate_wal::Log::sealed).map_err(Clone::clone)
}

fn damage<D: Disk>(wal: &Wal<D>) -> Option<String> {
    wal.as_ref().err()?.corrupt_data().map(str::to_owned)
}
