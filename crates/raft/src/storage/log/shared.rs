//! What the groups of one log share: the WAL, its maintenance, and the record of which handle owns each
//! group.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_wal::disk::Disk;

use super::files::CurrentFiles;
use super::healer::Healer;
use super::maintenance::Maintainer;
use crate::storage::claim::{Owner, Token};
use crate::storage::{HealthCheck, StorageClaim, StorageError};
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

/// What the groups of a log share.
pub(super) struct Shared<D: Disk> {
    pub(super) device: Arc<Device<D>>,
    owners: Mutex<BTreeMap<u64, Owner>>,
    maintainer: Arc<Maintainer<D>>,
    /// The wrapper keeps `Log` unwind safe.
    health: AssertUnwindSafe<Option<HealthCheck>>,
    #[cfg(feature = "driver")]
    pub(super) writer: quorate_driver::SharedWriter,
}

impl<D: Disk> Shared<D> {
    /// A disk that is not `concurrent` gets background work only if it heals. Otherwise its operations keep
    /// their order.
    pub(super) fn new(device: Device<D>, concurrent: bool) -> Self {
        let device = Arc::new(device);
        let maintainer = Arc::new(Maintainer::new(Arc::clone(&device)));
        let checked = Arc::clone(&maintainer);
        let health = AssertUnwindSafe(
            (concurrent || device.healer.is_some()).then(|| HealthCheck::new(move || checked.check())),
        );
        Self {
            device,
            owners: Mutex::default(),
            maintainer,
            health,
            #[cfg(feature = "driver")]
            writer: quorate_driver::SharedWriter::new(),
        }
    }

    pub(super) fn health_check(&self, group: u64) -> Option<HealthCheck> {
        let mut check = self.health.0.clone()?;
        check.maintenance = Some((Arc::<Maintainer<D>>::clone(&self.maintainer), group));
        Some(check)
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
        self.maintainer.close();
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
