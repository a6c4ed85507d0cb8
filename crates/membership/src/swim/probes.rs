use std::collections::VecDeque;

use quorate_core::{NodeId, Time};

use super::packet::Version;
use crate::Config;

/// The timing of SWIM's probes, scaled by Lifeguard's local health multiplier.
#[derive(Clone, Debug)]
pub(super) struct Prober {
    current: Option<Probe>,
    /// The end of the probe period.
    next: Time,
    /// One while this node gets its replies, and more while it seems to be the slow one.
    health_multiplier: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) target: NodeId,
    pub(super) version: Version,
    pub(super) sequence: u64,
    /// When the direct probe times out. `None` once it has.
    timeout: Option<Time>,
    helpers: u32,
    pub(super) nacks: u32,
}

/// The step of the probe cycle that is due.
pub(super) enum Step {
    Start,
    AskHelpers(Probe),
    Failed(Probe),
}

impl Prober {
    pub(super) fn new(first: Time) -> Self {
        Self { current: None, next: first, health_multiplier: 1 }
    }

    pub(super) fn deadline(&self) -> Time {
        self.current.and_then(|probe| probe.timeout).unwrap_or(self.next)
    }

    pub(super) fn step(&mut self, now: Time, config: &Config) -> Option<Step> {
        if now < self.deadline() {
            return None;
        }
        let Some(probe) = &mut self.current else {
            self.next = now + config.probe_interval * self.health_multiplier;
            return Some(Step::Start);
        };
        if probe.timeout.take().is_some() {
            // A late timer must not shorten the helpers' time.
            self.next = self.next.max(now + (config.probe_interval - config.probe_timeout));
            return Some(Step::AskHelpers(*probe));
        }
        let probe = self.current.take()?;
        // If the helpers answered, the fault is the target's.
        let missed = if probe.helpers == 0 { 1 } else { probe.helpers.saturating_sub(probe.nacks) };
        self.degrade(missed, config);
        Some(Step::Failed(probe))
    }

    pub(super) fn start(&mut self, now: Time, target: (NodeId, Version), sequence: u64, config: &Config) {
        let (target, version) = target;
        let timeout = Some(now + config.probe_timeout * self.health_multiplier);
        self.current = Some(Probe { target, version, sequence, timeout, helpers: 0, nacks: 0 });
    }

    pub(super) fn expect_nacks(&mut self, helpers: u32) {
        if let Some(probe) = &mut self.current {
            probe.helpers = helpers;
        }
    }

    pub(super) fn ack(&mut self, sequence: u64) {
        if self.current.take_if(|probe| probe.sequence == sequence).is_some() {
            self.health_multiplier = (self.health_multiplier - 1).max(1);
        }
    }

    pub(super) fn nack(&mut self, sequence: u64) {
        if let Some(probe) = self.current.as_mut().filter(|probe| probe.sequence == sequence) {
            probe.nacks = probe.nacks.saturating_add(1);
        }
    }

    pub(super) fn cancel(&mut self) {
        self.current = None;
    }

    pub(super) fn degrade(&mut self, by: u32, config: &Config) {
        self.health_multiplier = (self.health_multiplier + by).min(config.health_multiplier_max);
    }
}

/// The probes that this node runs for other members, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Relays(VecDeque<Relay>);

#[derive(Clone, Debug)]
struct Relay {
    sequence: u64,
    requester: Requester,
    /// `None` once the nack is sent. A late ack is still forwarded.
    nack_at: Option<Time>,
}

/// A member that asked for a probe, and the sequence number that it expects in the reply.
pub(super) type Requester = (NodeId, u64);

impl Relays {
    pub(super) fn start(&mut self, now: Time, sequence: u64, requester: Requester, config: &Config) {
        if self.0.len() == RELAYS_MAX {
            self.0.pop_front();
        }
        // The nack has to reach the requester before its probe period ends.
        let wait = config.probe_timeout.min(config.probe_interval - config.probe_timeout) * 4 / 5;
        self.0.push_back(Relay { sequence, requester, nack_at: Some(now + wait) });
    }

    pub(super) fn ack(&mut self, sequence: u64) -> Option<Requester> {
        let index = self.0.binary_search_by_key(&sequence, |relay| relay.sequence).ok()?;
        self.0.remove(index).map(|relay| relay.requester)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.0.get(self.first_waiting())?.nack_at
    }

    /// Returns one requester that is due a nack.
    pub(super) fn expire(&mut self, now: Time) -> Option<Requester> {
        let first = self.first_waiting();
        let relay = self.0.get_mut(first)?;
        relay.nack_at.take_if(|at| *at <= now).map(|_| relay.requester)
    }

    fn first_waiting(&self) -> usize {
        self.0.partition_point(|relay| relay.nack_at.is_none())
    }
}

const RELAYS_MAX: usize = 64;
