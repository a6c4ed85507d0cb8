//! The time that a read may use. It records whether the read has asked, so that only such a read pays for a
//! current time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

/// The time of a read or a query. `Node::read_with_context` and `Queryable::query_with_context` get one.
///
/// ```
/// use std::time::{Duration, SystemTime};
///
/// use quorate_raft::state_machine::QueryContext;
///
/// fn is_valid(expiry: SystemTime, context: &QueryContext) -> bool {
///     context.time() < expiry
/// }
///
/// let expiry = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
/// assert!(!is_valid(expiry, &QueryContext::new(expiry)));
/// ```
#[derive(Debug)]
pub struct QueryContext {
    time: SystemTime,
    // Relaxed: it is read on the thread that ran the query, and protects no other memory.
    is_time_used: AtomicBool,
}

impl QueryContext {
    /// Creates a context, to test a state machine without a cluster.
    pub fn new(time: SystemTime) -> Self {
        Self { time, is_time_used: AtomicBool::new(false) }
    }

    /// The leader's wall clock, also in an idle cluster. It is the clock of
    /// [`ApplyContext::time`](crate::ApplyContext::time), so no later query or command sees an earlier time,
    /// whichever node leads.
    ///
    /// In a linearizable or lease read, it is at most one
    /// [`heartbeat_interval`](crate::Config::heartbeat_interval) older than the read. If this node has not
    /// advanced the clock within that interval, it commits an empty entry and runs the query again. A query
    /// that never calls this method runs once and writes nothing.
    ///
    /// A sequential or local read asks no leader, and gets the time of the last entry that its node has
    /// applied.
    pub fn time(&self) -> SystemTime {
        self.is_time_used.store(true, Ordering::Relaxed);
        self.time
    }

    #[cfg(feature = "driver")]
    pub(crate) fn is_time_used(&self) -> bool {
        self.is_time_used.load(Ordering::Relaxed)
    }
}
