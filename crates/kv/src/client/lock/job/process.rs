//! The node and the wall clock of the process that runs a job.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_core::NodeId;
use quorate_driver::simulation;

/// What a job's records say about the process that has written them.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) node: Option<NodeId>,
    pub(super) wall_clock: Arc<dyn Fn() -> SystemTime + Send + Sync>,
}

impl Default for Process {
    #[expect(clippy::disallowed_methods, reason = "the time is only shown to an operator")]
    fn default() -> Self {
        Self { node: None, wall_clock: Arc::new(|| simulation::wall_clock().unwrap_or_else(SystemTime::now)) }
    }
}

impl Process {
    /// What the wall clock showed this long ago.
    pub(super) fn time_before(&self, time: Duration) -> SystemTime {
        (self.wall_clock)().checked_sub(time).unwrap_or(SystemTime::UNIX_EPOCH)
    }
}
