//! Notices that this node's clock is so far ahead that its peers reject its timestamps, or so far behind that its writes lose.
//!
//! A hello carries its sender's wall clock. A hello that was delayed makes the sender seem behind, so a peer that seems
//! behind is greeted again, and the round trip is subtracted from the difference. No delay makes a peer seem ahead.
//!
//! The node with the median clock is neither ahead nor behind, so drift never makes all nodes unhealthy. Of two clocks, the
//! earlier one counts as right, because the other node accepts its timestamps.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::Peers;
use crate::replication::context::Ctx;
use crate::types::keyspace::Manner;

#[derive(Clone, Debug, Default)]
pub(super) struct Drift {
    check_at: Time,
    /// The peers whose clocks seem to be more than `drift_max` behind.
    behind: BTreeMap<NodeId, Measurement>,
    /// How far this node is ahead of most of the peers that answer, if that is more than `drift_max`.
    ahead: Option<Duration>,
    /// For each peer, how many hellos in a row have shown its clock to be more than `drift_max` ahead.
    hellos_ahead: BTreeMap<NodeId, u32>,
    /// How far this node is behind most members, if that is more than `drift_max`.
    lag: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct Measurement {
    /// When the peer was last greeted for its clock.
    asked: Time,
    /// How many answers in a row have shown it to be too far behind.
    confirmations: u32,
    /// A lower bound on the difference, from the last answer. `None` while the peer does not answer.
    lead: Option<Duration>,
}

impl Peers {
    pub(crate) fn clock_ahead(&self) -> Option<Duration> {
        self.drift.ahead
    }

    pub(crate) fn clock_behind(&self) -> Option<Duration> {
        self.drift.lag
    }

    /// Notes the wall clock in a peer's hello.
    pub(super) fn clock_reported(&mut self, cx: &mut Ctx, peer: NodeId, wall: Option<Time>) {
        match wall {
            Some(wall) => cx.peer_clocks.insert(peer, (cx.now, wall)),
            None => cx.peer_clocks.remove(&peer),
        };
        let lag = wall.zip(cx.clock.time(cx.now)).map(|(theirs, own)| theirs.since(own));
        if lag.is_some_and(|lag| lag > cx.config.drift_max) && cx.peers().contains(&peer) {
            let hellos = self.drift.hellos_ahead.entry(peer).or_default();
            *hellos = hellos.saturating_add(1);
        } else {
            self.drift.hellos_ahead.remove(&peer);
        }
    }

    /// Compares the clocks, if that is due. Call it after each reading of the wall clock.
    pub(crate) fn check_drift(&mut self, cx: &mut Ctx) {
        if cx.now < self.drift.check_at || self.is_starting() {
            return;
        }
        self.drift.check_at = cx.now + CHECK_INTERVAL;
        // Only the last-writer-wins mode rejects timestamps.
        if !cx.config.keyspaces.values().any(|keyspace| keyspace.manner == Manner::LastWriter) {
            return;
        }
        self.check_behind(cx);
        self.check_ahead(cx);
    }

    fn check_behind(&mut self, cx: &mut Ctx) {
        let peers = cx.peers();
        self.drift.hellos_ahead.retain(|peer, _| peers.contains(peer));
        // The lag is extrapolated from the last handshakes. The others' clocks may have been set back or stopped too since
        // then, so new handshakes must confirm it.
        let lag = cx.clock_lag();
        if lag.is_some() {
            for peer in peers {
                self.greet(cx, peer);
            }
        }
        let is_confirmed = self.drift.hellos_ahead.values().any(|hellos| *hellos >= CONFIRMATIONS_MIN);
        self.drift.lag = if is_confirmed { lag } else { None };
    }

    fn check_ahead(&mut self, cx: &mut Ctx) {
        let earlier = std::mem::take(&mut self.drift.behind);
        let mut compared = 0;
        let mut leads = Vec::new();
        for peer in cx.peers() {
            let Some(lead) = cx.clock_lead(peer) else { continue };
            if lead <= cx.config.drift_max {
                compared += 1;
                continue;
            }
            let measurement = match earlier.get(&peer) {
                Some(measurement) => measurement.update(cx, peer, lead),
                None => Measurement::first(cx),
            };
            if measurement.asked == cx.now {
                self.greet(cx, peer);
            }
            if let Some(lead) = measurement.lead {
                compared += 1;
                if measurement.confirmations >= CONFIRMATIONS_MIN {
                    leads.push(lead);
                }
            }
            self.drift.behind.insert(peer, measurement);
        }
        let is_ahead_of_most = leads.len() * 2 > compared;
        self.drift.ahead = if is_ahead_of_most { leads.into_iter().min() } else { None };
    }
}

impl Measurement {
    fn first(cx: &Ctx) -> Self {
        Self { asked: cx.now, confirmations: 0, lead: None }
    }

    /// Takes in the peer's answer, if it has come. `seeming_lead` is what the peer's last hello implies.
    fn update(self, cx: &Ctx, peer: NodeId, seeming_lead: Duration) -> Self {
        let answered = cx.peer_clocks.get(&peer).map(|(at, _)| *at).filter(|at| *at >= self.asked);
        let Some(answered) = answered else {
            return if cx.now.since(self.asked) < ANSWER_WAIT { self } else { Self::first(cx) };
        };
        let lead = seeming_lead.saturating_sub(answered.since(self.asked));
        let confirmations = if lead > cx.config.drift_max { self.confirmations.saturating_add(1) } else { 0 };
        Self { asked: cx.now, confirmations, lead: Some(lead) }
    }
}

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A peer that takes longer is left out of the comparison.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// One answer may belong to an earlier greeting, and so hide its delay.
const CONFIRMATIONS_MIN: u32 = 2;
