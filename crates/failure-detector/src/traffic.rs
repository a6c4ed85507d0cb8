//! Decides when application traffic may replace the heartbeats to one peer.

use std::time::Duration;

use quorate_core::Time;

/// Heartbeat suppression state for one peer. Four rules keep suppression safe:
///
/// - The peer must advertise that it counted this node's messages within its last two intervals. It stops
///   when it suspects this node. After a false positive it backs off exponentially, because it may observe
///   only some traffic.
/// - This node repeats its own advertisement in several heartbeats before suppressing any, in case some are
///   lost.
/// - When traffic stops, a heartbeat follows within 7/8 of an interval of the last message.
/// - Two consecutive heartbeats in sixteen are always sent, so that the peer keeps sampling the network.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traffic {
    /// When a message from the peer last counted as a sign of life.
    last_received: Option<Time>,
    /// When a message that the peer can count was last sent.
    last_sent: Option<Time>,
    /// Until this time, the peer is asked for all its heartbeats.
    backoff_until: Time,
    /// The number of backoffs so far, up to `DOUBLINGS_MAX`.
    backoffs: u32,
    /// Whether the peer's last heartbeat advertised that it counts this node's messages.
    peer_counts: bool,
    /// What this node's last heartbeat advertised, and how many heartbeats in a row have done so.
    advertised: bool,
    advertised_times: u32,
    /// Whether the last heartbeat that was due was suppressed.
    was_suppressed: bool,
}

impl Traffic {
    pub(crate) fn record_received(&mut self, at: Time) {
        self.last_received = Some(at);
    }

    /// Notes a message that the peer can count. It was sent at `at`, or a little later.
    pub(crate) fn record_sent(&mut self, at: Time) {
        self.last_sent = self.last_sent.max(Some(at));
    }

    /// Requests all heartbeats for a backoff period after a false positive.
    pub(crate) fn back_off(&mut self, now: Time, interval: Duration) {
        self.backoff_until = now + interval * (BACKOFF_INTERVALS << self.backoffs);
        self.backoffs = (self.backoffs + 1).min(DOUBLINGS_MAX);
    }

    /// Resets the state after the peer restarted.
    pub(crate) fn reset(&mut self) {
        *self = Self { was_suppressed: self.was_suppressed, ..Self::default() };
    }

    pub(crate) fn set_peer_counts(&mut self, counts: bool) {
        self.peer_counts = counts;
    }

    /// Whether the peer's messages are being counted.
    pub(crate) fn counts(&self, now: Time, interval: Duration) -> bool {
        now >= self.backoff_until && self.last_received.is_some_and(|at| now.since(at) <= interval * 2)
    }

    /// Whether the heartbeat `seq`, which is due and would advertise `counts`, may be suppressed.
    pub(crate) fn may_suppress(&self, seq: u64, counts: bool, now: Time, interval: Duration) -> bool {
        let is_advertised = self.advertised == counts && self.advertised_times >= ADVERTISEMENTS_MIN;
        let is_sample = seq % ROUND < SAMPLES_PER_ROUND;
        self.peer_counts && is_advertised && !is_sample && self.is_fresh(now, interval)
    }

    /// Whether the last message to the peer is recent enough to wait another quarter of an interval.
    pub(crate) fn is_fresh(&self, now: Time, interval: Duration) -> bool {
        self.last_sent.is_some_and(|at| now.since(at) <= interval * 5 / 8)
    }

    pub(crate) fn record_suppressed(&mut self) {
        self.was_suppressed = true;
    }

    /// Notes a sent heartbeat that advertises `counts`. Returns whether the heartbeat before it was
    /// suppressed.
    pub(crate) fn record_heartbeat(&mut self, counts: bool) -> bool {
        if self.advertised != counts {
            self.advertised = counts;
            self.advertised_times = 0;
        }
        self.advertised_times = self.advertised_times.saturating_add(1);
        std::mem::take(&mut self.was_suppressed)
    }
}

/// How many heartbeats must advertise the same before one is suppressed, because some may be lost.
const ADVERTISEMENTS_MIN: u32 = 4;
/// The length of the first backoff.
const BACKOFF_INTERVALS: u32 = 64;
const DOUBLINGS_MAX: u32 = 10;
/// Of each `ROUND` heartbeats, the first `SAMPLES_PER_ROUND` are always sent.
const ROUND: u64 = 16;
const SAMPLES_PER_ROUND: u64 = 2;
