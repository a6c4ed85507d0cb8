use std::time::{Duration, SystemTime};

use crate::entry::Index;

/// A command's position in the log and the time that the leader stamped on it. It is the same on all nodes.
///
/// A command is stamped if its state machine [uses time](crate::StateMachine::uses_time) or if it belongs to a
/// session. Other commands, and all commands in format 1, get the latest stamp before them.
#[doc(alias("timestamp", "leader time"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ApplyContext {
    pub(crate) index: Index,
    pub(crate) unix_nanos: u64,
    pub(crate) elapsed_nanos: u64,
}

impl ApplyContext {
    /// Creates a context, to test a state machine without a cluster. `time` is clamped to the years 1970 to 2554.
    pub fn new(index: Index, time: SystemTime, elapsed: Duration) -> Self {
        Self { index, unix_nanos: unix_nanos(time), elapsed_nanos: nanos(elapsed) }
    }

    /// The command's log index. It grows with each command.
    pub fn index(&self) -> Index {
        self.index
    }

    /// The leader's wall clock when it appended the command, or the Unix epoch before the first stamp.
    ///
    /// It does not go back. After a leader whose clock was ahead, it stands still until the clocks catch up.
    pub fn time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.unix_nanos)
    }

    /// A replicated monotonic clock, for leases. Changes to the wall clock do not affect it.
    ///
    /// It adds up the leader's monotonic time between the stamps of each term, so it stands still from one
    /// leader's last stamp to the next leader's first.
    pub fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.elapsed_nanos)
    }
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

pub(crate) fn unix_nanos(time: SystemTime) -> u64 {
    nanos(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}
