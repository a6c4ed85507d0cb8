//! Keeps a repeated pull from duplicating a reply that is still in flight.
//!
//! The sender answers it with a probe: an empty reply with an equivalent checkpoint. The probe queues behind
//! the data, so the peer ignores it if the data arrives. If the data was lost, the peer pulls with the
//! probe's checkpoint and gets the data again. This needs no bandwidth estimate.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;

use super::record::Record;

/// The last reply on a link.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct InFlight {
    /// When it was sent, if it was large.
    sent: Option<Time>,
    /// How often in a row the same data was lost.
    losses: u32,
}

/// The latest changes that are exact copies of a peer's records, which need not be sent back. The peer's
/// version vector does not cover them while it is catching up itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Received {
    /// The peer's process incarnation. The next may run on an older copy of its storage.
    boot: Option<u64>,
    changes: VecDeque<u64>,
}

/// What to do with a repeated pull.
pub(crate) enum Repeat {
    Answer,
    Probe,
    Ignore,
}

impl InFlight {
    pub(crate) fn sent(&mut self, now: Time, records: &[(Bytes, Record)]) {
        let bytes = |(key, record): &(Bytes, Record)| {
            let values = record.versions.iter().flat_map(|version| &version.value);
            key.len() + RECORD_BYTES + values.map(Bytes::len).sum::<usize>()
        };
        self.sent = (records.iter().map(bytes).sum::<usize>() > SMALL_BYTES).then_some(now);
    }

    /// Probes back off, in case the transport lets them overtake the data.
    pub(crate) fn repeat(self, now: Time, resend_after: Duration) -> Repeat {
        let wait = resend_after.saturating_mul((1 << self.losses.min(DOUBLINGS_MAX)) - 1);
        match self.sent {
            None => Repeat::Answer,
            Some(sent) if now.since(sent) >= wait => Repeat::Probe,
            Some(_) => Repeat::Ignore,
        }
    }

    /// Returns the state for sending the same data again.
    pub(crate) fn lost(self) -> Self {
        Self { sent: None, losses: self.losses.saturating_add(self.sent.is_some().into()) }
    }
}

impl Received {
    /// Notes whose reply is applied next.
    pub(crate) fn begin(&mut self, boot: u64) {
        if self.boot.replace(boot) != Some(boot) {
            self.changes.clear();
        }
    }

    pub(crate) fn push(&mut self, change: u64) {
        if self.changes.len() == RECEIVED_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back(change);
    }

    pub(crate) fn contains(&self, boot: u64, change: u64) -> bool {
        self.boot == Some(boot) && self.changes.binary_search(&change).is_ok()
    }
}

/// Older changes can be sent back once.
const RECEIVED_MAX: usize = 8192;
/// A reply up to this size is resent without a probe.
const SMALL_BYTES: usize = 2 << 10;
/// The approximate size of a record without its key and values.
const RECORD_BYTES: usize = 80;
const DOUBLINGS_MAX: u32 = 5;
