//! The current link faults, translated into settings for the fault-injecting transports.

use std::collections::BTreeMap;

use quorate_core::{NodeId, Time};
use quorate_transport::faulty::{Cut, Faults};

use crate::network::{Link, Network};
use crate::scheduler::LinkFault;

pub(super) struct Links {
    link: Link,
    faults: BTreeMap<u64, LinkFault>,
}

impl Links {
    pub(super) fn quiet() -> Self {
        Self { link: Link::quiet(), faults: BTreeMap::new() }
    }

    pub(super) fn set_link(&mut self, link: Link) {
        self.link = link;
    }

    pub(super) fn add(&mut self, number: u64, fault: LinkFault) {
        self.faults.insert(number, fault);
    }

    pub(super) fn heal_fault(&mut self, number: u64) {
        self.faults.remove(&number);
    }

    /// Whether any link is clogged, so that its delay changes over time.
    pub(super) fn is_clogged(&self) -> bool {
        self.faults.values().any(|fault| matches!(fault, LinkFault::Clog(..)))
    }

    /// The faults on the link from one node to another.
    pub(super) fn between(&self, now: Time, from: NodeId, to: NodeId) -> Faults {
        let mut out = false;
        let mut back = false;
        let mut factor = 1;
        let mut until = now;
        for fault in self.faults.values() {
            match fault {
                LinkFault::Cut(links) => {
                    out |= links.cuts.contains(&(from, to));
                    back |= links.cuts.contains(&(to, from));
                }
                LinkFault::Slow(links, slower) if links.cuts.contains(&(from, to)) => {
                    factor = factor.max(*slower);
                }
                LinkFault::Clog(links, clogged) if links.cuts.contains(&(from, to)) => {
                    until = until.max(*clogged);
                }
                _ => {}
            }
        }
        let Link { latency, loss, duplication, reordering, straggling, straggle_max, .. } = &self.link;
        let most = latency.end.saturating_mul(factor).min(latency.end + Network::SLOWNESS_MAX);
        let mut faults = Faults::default();
        faults.loss = *loss;
        faults.duplication = *duplication;
        faults.reordering = (*reordering).max(*straggling);
        faults.reorder_by = if *straggling > 0 { *straggle_max } else { latency.end };
        faults.delay = latency.start.max(until.since(now));
        faults.jitter = most.saturating_sub(latency.start);
        faults.cut = match (out, back) {
            (false, false) => Cut::None,
            (true, false) => Cut::Outbound,
            (false, true) => Cut::Inbound,
            (true, true) => Cut::Both,
        };
        faults
    }
}
