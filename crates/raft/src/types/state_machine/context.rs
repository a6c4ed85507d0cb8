//! The index and the replicated clocks that `apply` may use without becoming nondeterministic.

use std::cell::Cell;
use std::time::{Duration, SystemTime};

use crate::types::entry::Index;

/// A command's position in the log, the time that the leader stamped on it, and the cluster's application
/// version. It is the same on all nodes.
///
/// A command is stamped if its state machine [uses time](crate::StateMachine::uses_time) or if it belongs to
/// a session. Other commands, and all commands in format 1, get the latest stamp before them.
#[doc(alias("timestamp", "leader time"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ApplyContext {
    pub(crate) index: Index,
    pub(crate) unix_nanos: u64,
    pub(crate) lease_nanos: u64,
    pub(crate) application_version: u32,
}

impl ApplyContext {
    /// Creates a context, to test a state machine without a cluster. `time` is clamped to the years 1970
    /// to 2554.
    pub fn new(index: Index, time: SystemTime, lease_clock: Duration) -> Self {
        let unix_nanos = unix_nanos(time);
        Self { index, unix_nanos, lease_nanos: nanos(lease_clock), application_version: 0 }
    }

    /// Sets the application version, for a test.
    #[must_use]
    pub fn with_application_version(self, application_version: u32) -> Self {
        Self { application_version, ..self }
    }

    /// The [application version](crate::StateMachine::application_version) that the cluster had committed
    /// before this command. Let it decide between old and new behaviour, so that a replay gives the same
    /// state.
    pub fn application_version(&self) -> u32 {
        self.application_version
    }

    /// The command's log index. It grows with each command.
    pub fn index(&self) -> Index {
        self.index
    }

    /// The leader's wall clock when it appended the command, or the Unix epoch before the first stamp.
    ///
    /// A leader whose clock is ahead of a majority's by more than
    /// [`clock_skew_max`](crate::Config::clock_skew_max) stamps the majority's time instead. The time does
    /// not go back, except at `Node::reset_time`.
    pub fn time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.unix_nanos)
    }

    /// A replicated monotonic clock, for leases. It runs while the cluster has a leader, and is never ahead
    /// of real time. Before format 2.1 it stands still from one leader's last stamp to the next leader's
    /// first.
    pub fn lease_clock(&self) -> Duration {
        Duration::from_nanos(self.lease_nanos)
    }
}

thread_local! {
    /// The index of the command that this thread is applying, if the state machine notes it. It outlasts a
    /// panic.
    pub(crate) static APPLYING: Cell<Index> = const { Cell::new(0) };
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

pub(crate) fn unix_nanos(time: SystemTime) -> u64 {
    nanos(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}
