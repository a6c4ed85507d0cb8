use std::time::Duration;

use quorate_core::Time;

/// Heartbeat suppression state for one peer. Four rules keep suppression safe:
///
/// - The peer must advertise that it counted this node's messages within its last two intervals. It stops when it
///   suspects this node. After a false positive it backs off exponentially, because it may observe only some traffic.
/// - This node repeats its own advertisement in several heartbeats before suppressing any, in case some are lost.
/// - When traffic stops, a heartbeat follows within 7/8 of an interval of the last message.
/// - Two consecutive heartbeats in sixteen are always sent, so that the peer keeps sampling the network.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traffic {
    /// When a message of the peer's was last counted.
    heard: Option<Time>,
    /// The end of the suppression backoff, and the number of backoffs so far.
    doubted: (Time, u32),
    /// When a message that the peer can count was last sent.
    sent: Option<Time>,
    /// Whether the peer counts ours, as it said last.
    counted: bool,
    /// What our last heartbeats said of that, and how many of them.
    told: (bool, u32),
    /// Whether the last heartbeat that was due was not sent.
    spared: bool,
}

impl Traffic {
    /// A message of the peer's arrived.
    pub(crate) fn hear(&mut self, now: Time) {
        self.heard = Some(now);
    }

    /// Requests all heartbeats for a backoff period after a false positive.
    pub(crate) fn doubt(&mut self, now: Time, interval: Duration) {
        let times = self.doubted.1;
        self.doubted = (now + interval * (DOUBT_INTERVALS << times), (times + 1).min(DOUBLINGS_MAX));
    }

    /// A message that the peer can count was sent at this moment, or a little after it.
    pub(crate) fn send(&mut self, at: Time) {
        self.sent = self.sent.max(Some(at));
    }

    /// Resets the state after the peer restarted.
    pub(crate) fn begin_anew(&mut self) {
        *self = Self { spared: self.spared, ..Self::default() };
    }

    /// The peer said whether it counts our messages.
    pub(crate) fn learn(&mut self, counted: bool) {
        self.counted = counted;
    }

    /// Whether the peer's messages are being counted.
    pub(crate) fn counts(&self, now: Time, interval: Duration) -> bool {
        now >= self.doubted.0 && self.heard.is_some_and(|heard| now.since(heard) <= interval * 2)
    }

    /// Whether the heartbeat with this number, which is due and would tell this, can be spared.
    pub(crate) fn spares(&self, seq: u64, counts: bool, now: Time, interval: Duration) -> bool {
        let is_told = self.told.0 == counts && self.told.1 >= TOLD_MIN;
        self.counted && is_told && seq % ROUND >= ROUND_SENT && self.is_fresh(now, interval)
    }

    /// Whether the last message that went to the peer is recent enough that another quarter of an interval may pass.
    pub(crate) fn is_fresh(&self, now: Time, interval: Duration) -> bool {
        self.sent.is_some_and(|sent| now.since(sent) <= interval * 5 / 8)
    }

    /// Notes that a heartbeat isn't sent.
    pub(crate) fn spare(&mut self) {
        self.spared = true;
    }

    /// Notes that a heartbeat is sent that tells this. Whether the one before it was spared.
    pub(crate) fn tell(&mut self, counts: bool) -> bool {
        let same = if self.told.0 == counts { self.told.1 } else { 0 };
        self.told = (counts, same.saturating_add(1));
        std::mem::take(&mut self.spared)
    }
}

/// So many heartbeats have to say the same before one is spared: as many may be lost.
const TOLD_MIN: u32 = 4;
const DOUBT_INTERVALS: u32 = 64;
const DOUBLINGS_MAX: u32 = 10;
const ROUND: u64 = 16;
const ROUND_SENT: u64 = 2;
