//! Finds out whether the channel carries a frame of `frame_bytes_max` to a peer, before messages share one.
//!
//! A [`Sender`](super::Sender) may have a lower size limit that each single message fits. A probe is padding
//! outside the connection's sequence, so no message is lost if the channel refuses, drops or truncates it.

use std::time::Duration;

use super::peer::TICKS_PER_TIMEOUT;

/// Whether and when to probe one peer.
///
/// The backoff outlasts a connection, because a probe can be what ends that connection. A confirmation does
/// not, because a lower size limit can be what ends it.
#[derive(Default)]
pub(super) struct Prober {
    /// Whether the channel must carry full frames, so that it needs no probe.
    is_guaranteed: bool,
    is_confirmed: bool,
    /// Whether the writer has fallen behind since the last probe. A channel that keeps up is never probed.
    is_needed: bool,
    /// Since the last confirmation.
    probes_sent: u32,
    ticks_until_retry: u32,
}

impl Prober {
    /// For a channel that is known to carry full frames.
    pub(super) fn confirmed() -> Self {
        Self { is_guaranteed: true, ..Self::default() }
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.is_guaranteed || self.is_confirmed
    }

    pub(super) fn confirm(&mut self) {
        self.is_confirmed = true;
        self.probes_sent = 0;
        self.ticks_until_retry = 0;
    }

    pub(super) fn record_disconnect(&mut self) {
        self.is_confirmed = false;
        self.is_needed = false;
    }

    /// Records for how long the writer has been sending without a pause.
    pub(super) fn record_busy(&mut self, busy_for: Duration) {
        self.is_needed |= busy_for >= BUSY_MAX;
    }

    pub(super) fn tick(&mut self) {
        self.ticks_until_retry = self.ticks_until_retry.saturating_sub(1);
    }

    pub(super) fn is_due(&self) -> bool {
        !self.is_confirmed() && self.is_needed && self.ticks_until_retry == 0
    }

    pub(super) fn has_unconfirmed_probe(&self) -> bool {
        self.probes_sent > 0
    }

    /// Schedules the next probe, because this one may be lost by accident.
    pub(super) fn record_probe(&mut self) {
        self.ticks_until_retry =
            BACKOFF_FACTOR.saturating_pow(self.probes_sent).saturating_mul(TICKS_PER_TIMEOUT);
        self.probes_sent += 1;
        self.is_needed = false;
    }
}

/// A writer that has been sending for this long without a pause has fallen behind.
const BUSY_MAX: Duration = Duration::from_millis(10);
/// The backoff is steep, because some channels reset their own connection when a message is too large.
const BACKOFF_FACTOR: u32 = 8;
