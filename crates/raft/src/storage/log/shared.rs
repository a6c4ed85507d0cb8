//! What the groups of one log share: the WAL, its maintenance, and the record of which handle owns each
//! group.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};

use quorate_wal::disk::Disk;

use super::device::Device;
use super::maintenance::Maintainer;
use super::mutex::lock;
use crate::storage::claim::{Owner, Token};
use crate::storage::{HealthCheck, StorageClaim, StorageError};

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
