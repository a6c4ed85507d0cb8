//! Tells when a stopping replica has applied the writes that depend on it alone.
//!
//! A coordinator sends an update of a set, map or counter to only one replica. If that replica stops before
//! it answers, the outcome is unknown. A draining replica therefore issues no tickets, and stays until the
//! ones that it has issued have been used.

use quorate_core::Time;

use crate::replication::context::Ctx;

#[derive(Clone, Debug, Default)]
pub(crate) struct Drain {
    /// Whether the replica refuses to issue tickets and to assign dots.
    pub(super) has_begun: bool,
    /// The requests for dots and the updates that wait for their records.
    loading: usize,
    /// The batch that holds the latest of those writes.
    batch: u64,
    /// When the replica last issued a ticket, or made such a write.
    active_at: Option<Time>,
}

impl Drain {
    pub(super) fn ticket_issued(&mut self, cx: &Ctx) {
        self.active_at = Some(cx.now);
    }

    pub(super) fn write_admitted(&mut self) {
        self.loading += 1;
    }

    pub(super) fn write_applied(&mut self, cx: &Ctx, batch: u64) {
        debug_assert!(self.loading > 0, "each admitted write is applied or refused once");
        self.loading = self.loading.saturating_sub(1);
        self.batch = self.batch.max(batch);
        self.active_at = Some(cx.now);
    }

    /// Begins or continues the drain, and returns whether it has ended.
    ///
    /// The replica does not learn of a ticket that its coordinator will not use, so it waits for as long as a
    /// use can take.
    #[cfg(feature = "driver")]
    pub(crate) fn poll(&mut self, cx: &Ctx) -> bool {
        self.has_begun = true;
        let patience = cx.config.resend_after.saturating_mul(TICKET_INTERVALS);
        let is_quiet = self.active_at.is_none_or(|at| cx.now.since(at) >= patience);
        is_quiet && self.loading == 0 && cx.outbox.is_durable(self.batch)
    }
}

/// In resend intervals. A coordinator uses a ticket as soon as enough replicas have answered.
#[cfg(feature = "driver")]
const TICKET_INTERVALS: u32 = 10;
