//! Notices that this node's clock is so far ahead that its peers reject its timestamps, or so far behind that
//! its writes lose.
//!
//! A hello carries its sender's wall clock. A hello that was delayed makes the sender seem behind, so a peer
//! that seems behind is greeted again, and the round trip is subtracted from the difference. No delay makes a
//! peer seem ahead. A peer that is ahead is greeted again too, because only a hello shows its correction.
//!
//! The node with the median clock is neither ahead nor behind, so drift never makes all nodes unhealthy. Of
//! two clocks, the earlier one counts as right, because the other node accepts its timestamps.
//!
//! A timestamp from a fast clock would hide later writes, wherever it is stored. So the node issues none from
//! the moment that its clock seems to be ahead, until the new handshakes have decided. In a partition,
//! it compares its clock with the last reported ones, which it advances by monotonic time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::{Peers, State};
use crate::replication::context::{ANSWER_WAIT, ClockCheck, Ctx};
use crate::types::keyspace::{DataType, Manner};

#[derive(Clone, Debug, Default)]
pub(super) struct Drift {
    check_at: Time,
    /// The peers whose clocks seem to be more than `drift_max` behind.
    behind: BTreeMap<NodeId, Measurement>,
    /// How far this node is ahead of most of the peers that have answered, if that is more than `drift_max`.
    ahead: Option<Duration>,
    /// For each peer, how many hellos in a row have shown its clock to be more than `drift_max` ahead.
    hellos_ahead: BTreeMap<NodeId, u32>,
    /// How far this node is behind most members, if that is more than `drift_max`.
    lag: Option<Duration>,
    /// Whether a crash may have lost the last reservation of timestamps, and no new one has been requested.
    needs_reservation: bool,
    /// Whether the store has a last-writer-wins keyspace. Only that mode refuses writes for a wrong clock.
    has_timestamps: bool,
}

#[derive(Clone, Copy, Debug)]
struct Measurement {
    /// When the peer was last greeted for its clock.
    asked: Time,
    /// How many answers in a row have shown it to be too far behind.
    confirmations: u32,
    /// A lower bound on the difference, from the last answer. `None` until the peer has answered.
    lead: Option<Duration>,
    /// How long that answer took.
    round_trip: Duration,
}

impl Peers {
    pub(crate) fn clock_ahead(&self) -> Option<Duration> {
        if self.drift.has_timestamps { self.drift.ahead } else { None }
    }

    pub(crate) fn clock_behind(&self) -> Option<Duration> {
        if self.drift.has_timestamps { self.drift.lag } else { None }
    }

    /// Reserves timestamps up to the present, once the clock is known to be right. A timestamp of this node
    /// that exceeds its reservation counts as one from a wrong clock, so the records of a lost reservation
    /// would be damaged on this replica.
    pub(crate) fn renew_reservation(&mut self) {
        self.drift.needs_reservation = true;
    }

    #[cfg(feature = "driver")]
    pub(crate) fn needs_reservation(&self) -> bool {
        self.drift.needs_reservation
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
        self.update_clock_check(cx);
        if cx.now < self.drift.check_at || self.is_starting() {
            return;
        }
        self.drift.check_at = cx.now + CHECK_INTERVAL;
        let mut keyspaces = cx.config.keyspaces.values();
        self.drift.has_timestamps = keyspaces.clone().any(|keyspace| keyspace.manner() == Manner::LastWriter);
        // A map orders the concurrent values of a field by their times.
        let has_map = keyspaces.any(|keyspace| keyspace.data_type() == Some(DataType::Map));
        if !self.drift.has_timestamps && !has_map {
            return;
        }
        self.check_behind(cx);
        self.check_ahead(cx);
        self.update_clock_check(cx);
    }

    /// Call it when a clock has been read or reported, and when the start has ended.
    pub(crate) fn update_clock_check(&mut self, cx: &mut Ctx) {
        let check = self.clock_check(cx);
        if check == ClockCheck::Agrees && std::mem::take(&mut self.drift.needs_reservation) {
            cx.clock.catch_up();
        }
        if check == ClockCheck::Pending && cx.clock_check != ClockCheck::Pending {
            // Writes wait for the comparison.
            self.drift.check_at = cx.now;
        }
        cx.clock_check = check;
    }

    fn clock_check(&self, cx: &Ctx) -> ClockCheck {
        // A correction counts at once, and not only at the next comparison.
        if let (Some(lag), Some(_)) = (self.drift.lag, cx.clock_lag()) {
            return ClockCheck::Behind(lag);
        }
        let seems_behind = !self.drift.hellos_ahead.is_empty() && cx.clock_lag().is_some();
        if self.is_starting() || seems_behind {
            return ClockCheck::Pending;
        }
        let peers = cx.peers();
        let mut agreeing = 0;
        let mut behind = 0;
        for peer in &peers {
            let measurement = self.drift.behind.get(peer);
            let delay = measurement.map_or(Duration::ZERO, |it| it.round_trip.min(ANSWER_WAIT));
            match cx.clock_lead(*peer) {
                None if !matches!(self.state(*peer), State::Verified(_)) => {}
                // The peer had yet to read its clock when it answered.
                None => agreeing += 1,
                Some(lead) if lead <= cx.config.drift_max + delay => agreeing += 1,
                // A silent peer counts too, so a clock that jumps during a partition stays unconfirmed.
                Some(_) => behind += 1,
            }
        }
        // A minority that has restarted in a partition may share a wrong source of time.
        let has_half = agreeing > 0 && 2 * (agreeing + 1) > peers.len();
        if behind > agreeing {
            self.drift.ahead.map_or(ClockCheck::Pending, ClockCheck::Ahead)
        } else if !has_half && !peers.is_empty() {
            ClockCheck::Unknown
        } else {
            ClockCheck::Agrees
        }
    }

    fn check_behind(&mut self, cx: &mut Ctx) {
        let peers = cx.peers();
        self.drift.hellos_ahead.retain(|peer, _| peers.contains(peer));
        // The lag is extrapolated from the last handshakes. The others' clocks may have been set back or
        // stopped too since then, so new handshakes must confirm it.
        let lag = cx.clock_lag();
        let limit = cx.clock.time(cx.now).map_or(Time::MAX, |own| own + cx.config.drift_max);
        for peer in peers {
            // A clock that was corrected would otherwise still count as fast, and confirm the next fast one.
            let is_ahead = cx.peer_wall(peer).is_some_and(|wall| wall > limit);
            if lag.is_some() || is_ahead {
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
        Self { asked: cx.now, confirmations: 0, lead: None, round_trip: Duration::ZERO }
    }

    /// Takes in the peer's answer, if it has come. `seeming_lead` is what the peer's last hello implies.
    fn update(self, cx: &Ctx, peer: NodeId, seeming_lead: Duration) -> Self {
        let answered = cx.peer_clocks.get(&peer).map(|(at, _)| *at).filter(|at| *at >= self.asked);
        let Some(answered) = answered else {
            // The last answer stays, so that a partition does not make a wrong clock pass for a right one.
            let is_overdue = cx.now.since(self.asked) >= ANSWER_WAIT;
            return if is_overdue { Self { asked: cx.now, ..self } } else { self };
        };
        let round_trip = answered.since(self.asked);
        let lead = seeming_lead.saturating_sub(round_trip);
        let confirmations = if lead > cx.config.drift_max { self.confirmations.saturating_add(1) } else { 0 };
        Self { asked: cx.now, confirmations, lead: Some(lead), round_trip }
    }
}

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// One answer may belong to an earlier greeting, and so hide its delay.
const CONFIRMATIONS_MIN: u32 = 2;
