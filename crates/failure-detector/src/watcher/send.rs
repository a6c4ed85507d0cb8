//! Heartbeat scheduling and suppression.

use std::time::Duration;

use quorate_core::Time;

use super::{Peer, Watcher};
use crate::detector::nanos;
use crate::event::Output;
use crate::heartbeat::{Heartbeat, Place};
use crate::{Config, Status};

impl Watcher {
    /// Whole intervals of the schedule up to this moment.
    pub(super) fn intervals(&self, at: Time) -> u64 {
        nanos(at.since(self.start)) / nanos(self.config.interval).max(1)
    }

    /// Sends or suppresses the heartbeats that are due. Sequence numbers follow the schedule, so a local
    /// pause leaves a gap in them.
    pub(super) fn send(&mut self) {
        if self.now < self.next_send {
            return;
        }
        let interval = nanos(self.config.interval).max(1);
        let intervals = self.intervals(self.now);
        self.seq = self.seq.max(intervals + 1);
        self.next_send = self.start + Duration::from_nanos((intervals + 1).saturating_mul(interval));
        self.suppressed.clear();
        for (index, peer) in self.peers.iter_mut().enumerate() {
            let Some(peer) = peer else { continue };
            // This heartbeat has already been piggybacked.
            if peer.sent >= self.seq {
                continue;
            }
            peer.sent = self.seq;
            let counts = peer.counts(self.now, &self.config);
            if peer.traffic.may_suppress(self.seq, counts, self.now, self.config.interval) {
                peer.traffic.record_suppressed();
                self.suppressed.push(index as u32);
                continue;
            }
            let heartbeat = peer.heartbeat(self.run | self.seq, counts);
            self.outputs.push_back(Output::Send { to: peer.node, heartbeat });
        }
        self.next_traffic_check = self.traffic_check_after(self.now);
    }

    /// Sends an off-schedule heartbeat to peers whose traffic stopped after a suppressed one.
    pub(super) fn check_traffic(&mut self) {
        if self.now < self.next_traffic_check {
            return;
        }
        let mut suppressed = std::mem::take(&mut self.suppressed);
        suppressed.retain(|index| {
            let Some(peer) = self.peers[*index as usize].as_mut() else { return false };
            let is_fresh = peer.traffic.is_fresh(self.now, self.config.interval);
            if !is_fresh {
                let counts = peer.counts(self.now, &self.config);
                let heartbeat =
                    Heartbeat { counts, place: Place::Between, ..Heartbeat::new(self.run | self.seq) };
                self.outputs.push_back(Output::Send { to: peer.node, heartbeat });
            }
            is_fresh
        });
        self.suppressed = suppressed;
        self.next_traffic_check = self.traffic_check_after(self.now);
    }

    /// The traffic is checked each quarter of an interval, while any heartbeat is suppressed.
    fn traffic_check_after(&self, now: Time) -> Time {
        if self.suppressed.is_empty() { Time::MAX } else { now + self.config.interval / 4 }
    }
}

impl Peer {
    /// Whether to advertise that the peer may suppress its heartbeats: its messages arrive, and its detector
    /// has enough samples.
    pub(super) fn counts(&self, now: Time, config: &Config) -> bool {
        let is_warmed_up = config.is_fixed() || self.monitor.samples() >= WARM_UP_BEATS;
        self.status == Status::Trusted && is_warmed_up && self.traffic.counts(now, config.interval)
    }

    pub(super) fn heartbeat(&mut self, seq: u64, counts: bool) -> Heartbeat {
        let place = if self.traffic.record_heartbeat(counts) { Place::AfterSpared } else { Place::Due };
        Heartbeat { counts, place, ..Heartbeat::new(seq) }
    }
}

/// How many samples a detector needs before its peer may suppress heartbeats.
const WARM_UP_BEATS: u64 = 300;
