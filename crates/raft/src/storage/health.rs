use std::fmt;
use std::sync::Arc;

use super::StorageError;

/// A test that a storage is still usable, from [`Storage::health_check`](super::Storage::health_check).
///
/// `Node` runs it every two seconds on Tokio's blocking pool, and stops if it fails. Groups that share a device should
/// return clones of one value: it then runs once for all of them.
#[derive(Clone)]
pub struct HealthCheck {
    check: Arc<dyn Fn() -> Result<(), StorageError> + Send + Sync>,
    /// Locked by the node that runs the check. It keeps the failure for the others.
    #[cfg(feature = "driver")]
    pub(crate) turn: Arc<tokio::sync::Mutex<Option<StorageError>>>,
}

impl HealthCheck {
    /// Wraps a function that may block. It can run beside the storage's calls, and just after the storage is dropped,
    /// so it should not keep a lock file open.
    pub fn new(check: impl Fn() -> Result<(), StorageError> + Send + Sync + 'static) -> Self {
        Self {
            check: Arc::new(check),
            #[cfg(feature = "driver")]
            turn: Arc::default(),
        }
    }

    /// Runs the check once.
    ///
    /// # Errors
    ///
    /// The function's error.
    pub fn run(&self) -> Result<(), StorageError> {
        (self.check)()
    }
}

impl fmt::Debug for HealthCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HealthCheck").finish_non_exhaustive()
    }
}
