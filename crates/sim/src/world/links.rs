//! Faults of links: cut, slow and clogged.

use quorate_core::Time;

use super::{StepKind, World};
use crate::network::OWN;
use crate::node::Node;
use crate::partition::Partition;
use crate::trace::What;

impl<N: Node> World<N> {
    /// Partitions the network until [`heal_fault`](World::heal_fault) or [`heal`](World::heal). Returns the
    /// fault's ID.
    #[doc(alias = "partition")]
    pub fn cut(&mut self, links: Partition) -> u64 {
        let number = self.link_fault("cut", &links, 0);
        self.network.cut(number, links);
        number
    }

    /// Multiplies the latency of `links` by `factor` until [`heal_fault`](World::heal_fault) or
    /// [`heal`](World::heal). Returns the fault's ID.
    pub fn slow(&mut self, links: Partition, factor: u32) -> u64 {
        let number = self.link_fault("slow", &links, u64::from(factor));
        self.network.slow(number, links, factor);
        number
    }

    /// Holds messages sent on `links` until `until`. Returns the fault's ID.
    ///
    /// Healing the fault earlier does not release messages that are already held.
    pub fn clog(&mut self, links: Partition, until: Time) -> u64 {
        let number = self.link_fault("clog", &links, until.as_nanos());
        self.network.clog(number, links, until);
        number
    }

    /// Heals the link fault with this ID. Does nothing if it is already healed.
    pub fn heal_fault(&mut self, number: u64) {
        if self.network.has(number) {
            self.trace.event(self.now, StepKind::Network.code(), number);
            self.trace.record(|| What::Mended { number: number & !OWN });
            self.network.heal_fault(number);
        }
    }

    /// Traces a link fault and gives it an ID in the world's reserved range.
    fn link_fault(&mut self, fault: &'static str, links: &Partition, strength: u64) -> u64 {
        let number = self.link_faults;
        self.link_faults += 1;
        self.trace.event(self.now, StepKind::Network.code(), number);
        self.trace.mix(strength);
        links.cuts.iter().for_each(|(from, to)| self.trace.mix(from.get() << 32 ^ to.get()));
        self.trace.record(|| What::Links { number, fault, label: links.to_string() });
        number | OWN
    }
}
