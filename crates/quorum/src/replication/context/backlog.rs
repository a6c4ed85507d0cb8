//! Notices that this node's storage has stopped completing its work.

use std::time::Duration;

use quorate_core::Time;

use super::outbox::Outbox;

/// How long the node has been waiting for its storage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog {
    /// The number of records that are being read.
    loads: usize,
    /// When the last read ended, or the first of those began.
    loads_since: Time,
    /// The same for writes; `None` while all are durable.
    writes_since: Option<Time>,
    /// Whether the driver's health check of the storage is overdue.
    pub(crate) is_stalled: bool,
}

impl Backlog {
    pub(crate) fn load_started(&mut self, now: Time) {
        if self.loads == 0 {
            self.loads_since = now;
        }
        self.loads += 1;
    }

    pub(crate) fn load_ended(&mut self, now: Time) {
        assert!(self.loads > 0, "a record is loaded only after its read was started");
        self.loads -= 1;
        self.loads_since = now;
    }

    pub(crate) fn write_ended(&mut self) {
        self.writes_since = None;
    }

    /// Call it after each input.
    pub(crate) fn note_writes(&mut self, outbox: &Outbox, now: Time) {
        if outbox.newest_unpersisted().is_some() {
            self.writes_since.get_or_insert(now);
        }
    }

    /// Whether no read, or no write, has ended for `limit`, or the node reports a stalled disk.
    pub(super) fn is_overdue(&self, now: Time, limit: Duration) -> bool {
        let is_overdue = |since: Time| now.since(since) >= limit;
        let Self { loads, loads_since, writes_since, is_stalled } = *self;
        is_stalled || (loads > 0 && is_overdue(loads_since)) || writes_since.is_some_and(is_overdue)
    }
}
