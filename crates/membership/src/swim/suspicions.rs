use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{NodeId, Time};

use crate::Config;

/// Lifeguard's suspicion timers. A timeout starts long, and shrinks as other members confirm the suspicion.
#[derive(Clone, Debug, Default)]
pub(super) struct Suspicions {
    by_node: BTreeMap<NodeId, Suspicion>,
    deadlines: BTreeSet<(Time, NodeId)>,
}

#[derive(Clone, Debug)]
struct Suspicion {
    start: Time,
    timeout_min: Duration,
    timeout_max: Duration,
    /// How many confirmations reduce the timeout to its minimum.
    confirmations_max: usize,
    accusers: Vec<NodeId>,
}

impl Suspicions {
    /// Starts or restarts a timer. `peers` counts the live members except the local node.
    pub(super) fn start(&mut self, now: Time, node: NodeId, peers: usize, config: &Config) {
        self.cancel(node);
        let scale = libm::log10((peers + 1) as f64).max(1.0);
        let timeout_min = (config.probe_interval * config.suspicion_multiplier).mul_f64(scale);
        let suspicion = Suspicion {
            start: now,
            timeout_min,
            timeout_max: timeout_min * config.suspicion_max_multiplier,
            confirmations_max: peers.saturating_sub(1).min(CONFIRMATIONS),
            accusers: Vec::new(),
        };
        self.deadlines.insert((suspicion.deadline(), node));
        self.by_node.insert(node, suspicion);
    }

    /// Counts an accuser. Returns whether it was new and needed, and so is worth gossiping.
    pub(super) fn accuse(&mut self, node: NodeId, accuser: NodeId) -> bool {
        let Some(suspicion) = self.by_node.get_mut(&node) else { return false };
        if suspicion.accusers.len() > suspicion.confirmations_max || suspicion.accusers.contains(&accuser) {
            return false;
        }
        self.deadlines.remove(&(suspicion.deadline(), node));
        suspicion.accusers.push(accuser);
        self.deadlines.insert((suspicion.deadline(), node));
        true
    }

    /// Whether the node has had enough time to refute for this node to accept another's verdict.
    pub(super) fn is_mature(&self, now: Time, node: NodeId) -> bool {
        self.by_node.get(&node).is_some_and(|suspicion| now >= suspicion.start + suspicion.timeout_min / 2)
    }

    pub(super) fn cancel(&mut self, node: NodeId) {
        if let Some(suspicion) = self.by_node.remove(&node) {
            self.deadlines.remove(&(suspicion.deadline(), node));
        }
    }

    /// The timer that expires first.
    pub(super) fn first(&self) -> Option<(Time, NodeId)> {
        self.deadlines.first().copied()
    }
}

impl Suspicion {
    fn deadline(&self) -> Time {
        if self.confirmations_max == 0 {
            return self.start + self.timeout_min;
        }
        // The first accuser is not a confirmation, so this is log(confirmations + 1).
        let confirmed = libm::log(self.accusers.len().max(1) as f64);
        let share = confirmed / libm::log((self.confirmations_max + 1) as f64);
        self.start + self.timeout_min + (self.timeout_max - self.timeout_min).mul_f64(1.0 - share)
    }
}

const CONFIRMATIONS: usize = 3;
