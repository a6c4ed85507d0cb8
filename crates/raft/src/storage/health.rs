//! The periodic check of a storage, and the reports of corruption that pass from a storage to the engine.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{Index, Recovered, StorageError};
use crate::types::identity::Identity;
use crate::types::membership::VoterAddresses;

/// A test that a storage is still usable, from [`Storage::health_check`](super::Storage::health_check).
///
/// `Node` runs it every two seconds on Tokio's blocking pool, and stops if it fails. Groups that share a
/// device should return clones of one value: it then runs once for all of them.
#[derive(Clone)]
pub struct HealthCheck {
    check: Arc<dyn Fn() -> Result<(), StorageError> + Send + Sync>,
    /// Locked by the node that runs the check. It keeps the failure for the others.
    #[cfg(feature = "driver")]
    pub(crate) turn: Arc<tokio::sync::Mutex<Option<StorageError>>>,
    /// What a `Log` adds, with the group that this value is for. It travels here because wrappers already
    /// forward the check.
    #[cfg_attr(not(feature = "driver"), allow(dead_code))]
    pub(crate) maintenance: Option<(Arc<dyn Maintenance>, u64)>,
    /// Passes the findings to each group's node.
    #[cfg(feature = "driver")]
    pub(crate) listeners: Arc<std::sync::Mutex<std::collections::BTreeMap<u64, std::sync::Weak<Listener>>>>,
}

#[cfg(feature = "driver")]
pub(crate) type Listener = dyn Fn(Damage) + Send + Sync;

/// The background work on a log that groups may share. The calls block.
#[cfg_attr(not(feature = "driver"), allow(dead_code))]
pub(crate) trait Maintenance: Send + Sync {
    /// Marks the end of an idle log, and scrubs a little. Called once in each [`TICK`].
    fn tick(&self, scrub_interval: Option<Duration>) -> Findings;

    /// Whether a corrupt log may be set aside. It does not block.
    fn heals(&self) -> bool;

    /// A group's node and cluster, and its last voters if they are known, from outside the log.
    fn identity(&self, group: u64) -> Option<(Identity, VoterAddresses)>;

    /// Records for a while that a group has a quorum without this log, and whether its node has stopped using
    /// the log. Once all groups have the quorum, the log fails. Once all have also stopped, it is replaced.
    /// Returns whether the log is sound.
    fn confirm(&self, group: u64, is_suspended: bool, valid_for: Duration) -> Result<bool, StorageError>;
}

#[derive(Default)]
#[cfg_attr(not(feature = "driver"), allow(dead_code))]
pub(crate) struct Findings {
    /// The known corruption of the log.
    pub(crate) log: Option<String>,
    /// Whether the previous tick reported some.
    pub(crate) was_damaged: bool,
    /// Whether a corrupt segment is no longer written, and waits for its entries to be discarded.
    pub(crate) has_abandoned_segment: bool,
    /// A group's corrupt snapshot file.
    pub(crate) snapshot: Option<(u64, String)>,
    /// Why a file could not be verified.
    pub(crate) skipped: Option<String>,
}

/// The time between two calls of [`Maintenance::tick`].
#[cfg(any(feature = "driver", feature = "wal"))]
pub(crate) const TICK: Duration = Duration::from_millis(250);

impl HealthCheck {
    /// Wraps a function that may block. It can run beside the storage's calls, and just after the storage is
    /// dropped, so it should not keep a lock file open.
    pub fn new(check: impl Fn() -> Result<(), StorageError> + Send + Sync + 'static) -> Self {
        Self {
            check: Arc::new(check),
            #[cfg(feature = "driver")]
            turn: Arc::default(),
            maintenance: None,
            #[cfg(feature = "driver")]
            listeners: Arc::default(),
        }
    }

    /// The maintenance of a log that heals, and the group.
    #[cfg(feature = "driver")]
    pub(crate) fn healer(&self) -> Option<(Arc<dyn Maintenance>, u64)> {
        self.maintenance.clone().filter(|(log, _)| log.heals())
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

/// What a driver has found out about corruption, with a description.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "driver"), allow(dead_code))]
pub(crate) enum Damage {
    /// A snapshot up to this index is corrupt.
    Snapshot(Index, String),
    /// The state machine is corrupt, and ignores all work until a restore.
    State(String),
    /// The log still works but would not open again. `None` means that the corrupt part is gone.
    Log(Option<String>),
    /// The log can retire a corrupt segment once the entries so far are discarded.
    SegmentAbandoned,
    /// A log that heals cannot be used any more. If it did not open, this has the voters that were recorded
    /// beside it.
    LogFailed(String, Option<VoterAddresses>),
    /// Such a log still works, but will not be replaced.
    NotHealable(String),
    /// Such a log has been replaced.
    LogReplaced(Box<Recovered>),
}
