//! Heartbeat scheduling and suppression.

use std::time::Duration;

use quorate_core::Time;

use super::{Peer, Watcher};
use crate::detector::nanos;
use crate::{Config, Heartbeat, Output, Place, Status};

impl Watcher {
    /// Whole intervals of the schedule up to this moment.
    pub(super) fn intervals(&self, at: Time) -> u64 {
        nanos(at.since(self.start)) / nanos(self.config.interval).max(1)
    }

    /// Numbers keep to the schedule: one that was missed, because the process was paused, is missing.
    pub(super) fn send(&mut self) {
        if self.now < self.next_send {
            return;
        }
        let interval = nanos(self.config.interval).max(1);
        let intervals = self.intervals(self.now);
        self.seq = self.seq.max(intervals + 1);
        self.next_send = self.start + Duration::from_nanos((intervals + 1).saturating_mul(interval));
        self.spared.clear();
        for (place, peer) in self.peers.iter_mut().enumerate() {
            let Some(peer) = peer.as_mut().filter(|peer| peer.sent < self.seq) else { continue };
            peer.sent = self.seq;
            let counts = peer.counts(self.now, &self.config);
            if peer.traffic.spares(self.seq, counts, self.now, self.config.interval) {
                peer.traffic.spare();
                self.spared.push(place as u32);
                continue;
            }
            let heartbeat = peer.heartbeat(self.run | self.seq, counts);
            self.outputs.push_back(Output::Send { to: peer.node, heartbeat });
        }
        self.next_look = self.look_after(self.now);
    }

    /// Sends an off-schedule heartbeat to peers whose traffic stopped after a suppressed one.
    pub(super) fn look(&mut self) {
        if self.now < self.next_look {
            return;
        }
        let mut spared = std::mem::take(&mut self.spared);
        spared.retain(|place| {
            let Some(peer) = self.peers[*place as usize].as_mut() else { return false };
            let is_fresh = peer.traffic.is_fresh(self.now, self.config.interval);
            if !is_fresh {
                let counts = peer.counts(self.now, &self.config);
                let heartbeat =
                    Heartbeat { counts, place: Place::Between, ..Heartbeat::new(self.run | self.seq) };
                self.outputs.push_back(Output::Send { to: peer.node, heartbeat });
            }
            is_fresh
        });
        self.spared = spared;
        self.next_look = self.look_after(self.now);
    }

    /// When to look again: each quarter of an interval, while there is anything to look at.
    fn look_after(&self, now: Time) -> Time {
        if self.spared.is_empty() { Time::MAX } else { now + self.config.interval / 4 }
    }
}

impl Peer {
    /// Whether the peer's messages count as signs of life, and reliably enough that it may spare its heartbeats: so that they
    /// are known to arrive, and the detector knows the peer.
    pub(super) fn counts(&self, now: Time, config: &Config) -> bool {
        let is_known = config.is_fixed() || self.monitor.learned() >= KNOWN_BEATS;
        self.status == Status::Trusted && is_known && self.traffic.counts(now, config.interval)
    }

    pub(super) fn heartbeat(&mut self, seq: u64, counts: bool) -> Heartbeat {
        let place = if self.traffic.tell(counts) { Place::AfterSpared } else { Place::Due };
        Heartbeat { counts, place, ..Heartbeat::new(seq) }
    }
}

/// From so many heartbeats on a peer may spare some; before that, each one teaches the detector.
const KNOWN_BEATS: u64 = 300;
