use std::sync::Arc;
use std::time::Duration;

use quorate_core::Time;

use crate::{Storage, StorageError};

/// Schedules [`Storage::check_health`], with one call outstanding at most.
#[derive(Default)]
pub struct HealthChecks {
    last: Time,
    outstanding: Arc<()>,
}

/// A storage job.
pub struct HealthCheck {
    _outstanding: Arc<()>,
}

impl HealthChecks {
    pub fn due(&mut self, now: Time) -> Option<HealthCheck> {
        (now.since(self.last) >= INTERVAL && Arc::strong_count(&self.outstanding) == 1).then(|| {
            self.last = now;
            HealthCheck { _outstanding: Arc::clone(&self.outstanding) }
        })
    }

    /// Fails while a check has been queued for too long, which means that an earlier job is stuck.
    pub fn responsive(&self, now: Time) -> Result<(), &'static str> {
        let is_stalled = Arc::strong_count(&self.outstanding) > 1 && now.since(self.last) >= STALL_MIN;
        if is_stalled { Err("the storage has not responded for 5 s; check the disk") } else { Ok(()) }
    }
}

impl HealthCheck {
    pub fn run(self, storage: &dyn Storage) -> Result<(), StorageError> {
        storage.check_health()
    }
}

const INTERVAL: Duration = Duration::from_secs(2);
const STALL_MIN: Duration = Duration::from_secs(5);
