use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};

use crate::partition::Partition;

/// Link latency and per-message faults. Probabilities are in parts per million: 10,000 is 1%.
#[doc(alias = "packet loss")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Link {
    /// The range of one-way latency.
    pub latency: Range<Duration>,
    /// The probability that a message is lost.
    pub loss: u32,
    /// The probability that a message is delivered twice.
    pub duplication: u32,
    /// The probability that a message is exempt from the link's FIFO order.
    pub reordering: u32,
    /// The probability that a message is delayed by up to `straggle_max`. Later messages can overtake it.
    pub straggling: u32,
    /// The maximum extra delay of a straggler.
    pub straggle_max: Duration,
    /// The probability that a message is corrupted. [`Node::corrupt`](crate::Node::corrupt) decides what is
    /// delivered.
    pub corruption: u32,
}

impl Link {
    /// Returns a fault-free FIFO link with a latency of 0.2 to 0.5 ms.
    pub const fn quiet() -> Self {
        Self {
            latency: Duration::from_micros(200)..Duration::from_micros(500),
            loss: 0,
            duplication: 0,
            reordering: 0,
            straggling: 0,
            straggle_max: Duration::ZERO,
            corruption: 0,
        }
    }
}

/// The simulated network of a [`World`](crate::World).
///
/// A message is lost if its link is cut when it is sent or when it would arrive. Its random faults depend
/// only on the seed, the link and its sequence number on that link, so traffic on one link does not affect
/// another.
#[derive(Clone, Debug)]
pub struct Network {
    link: Link,
    partitions: BTreeMap<u64, Partition>,
    cuts: BTreeSet<(NodeId, NodeId)>,
    slow: BTreeMap<u64, (Partition, u32)>,
    clogs: BTreeMap<u64, (Partition, Time)>,
    lanes: BTreeMap<(NodeId, NodeId), Lane>,
    seed: u64,
}

/// One direction between two nodes.
#[derive(Clone, Copy, Debug, Default)]
struct Lane {
    carried: u64,
    // The arrival time of the last in-order message.
    last: Time,
}

/// The arrivals of a message: none, one or two.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Deliveries {
    pub(crate) first: Option<Arrival>,
    pub(crate) second: Option<Arrival>,
}

/// One copy of a message, as it arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Arrival {
    pub(crate) at: Time,
    /// The seed of this copy's corruption, if any. Each copy has its own, so a clean copy may follow a
    /// corrupt one.
    pub(crate) damage: Option<u64>,
}

impl Network {
    /// Creates a network whose links behave as `link`, seeded from `rng`.
    pub fn new(link: Link, mut rng: Rng) -> Self {
        Self {
            link,
            partitions: BTreeMap::new(),
            cuts: BTreeSet::new(),
            slow: BTreeMap::new(),
            clogs: BTreeMap::new(),
            lanes: BTreeMap::new(),
            seed: rng.next_u64(),
        }
    }

    /// Changes the settings of all links. Messages in flight keep their arrival times.
    pub fn set_link(&mut self, link: Link) {
        self.link = link;
    }

    /// Adds or replaces the partition with ID `number`. Partitions can overlap. IDs from 2⁶³ up are reserved
    /// for the world.
    pub fn cut(&mut self, number: u64, partition: Partition) {
        self.partitions.insert(number, partition);
        self.recount();
    }

    /// The maximum delay that a slow link adds to a message.
    pub const SLOWNESS_MAX: Duration = Duration::from_secs(2);

    /// Multiplies the latency of `links` by `factor` until fault `number` is healed. Where slowdowns overlap,
    /// the largest applies.
    pub fn slow(&mut self, number: u64, links: Partition, factor: u32) {
        self.slow.insert(number, (links, factor.max(1)));
    }

    /// Holds messages sent on `links` until `until`, then delivers them in a burst.
    pub fn clog(&mut self, number: u64, links: Partition, until: Time) {
        self.clogs.insert(number, (links, until));
    }

    /// Whether a link fault with this ID is active.
    pub(crate) fn has(&self, number: u64) -> bool {
        self.partitions.contains_key(&number)
            || self.slow.contains_key(&number)
            || self.clogs.contains_key(&number)
    }

    /// Heals the partition, slowdown and clog with ID `number`.
    pub fn heal_fault(&mut self, number: u64) {
        self.partitions.remove(&number);
        self.slow.remove(&number);
        self.clogs.remove(&number);
        self.recount();
    }

    /// Heals all partitions, slowdowns and clogs. Messages in flight keep their arrival times.
    pub fn heal(&mut self) {
        self.partitions.clear();
        self.slow.clear();
        self.clogs.clear();
        self.recount();
    }

    /// Returns whether the link from `from` to `to` is uncut.
    pub fn passes(&self, from: NodeId, to: NodeId) -> bool {
        self.cuts.is_empty() || !self.cuts.contains(&(from, to))
    }

    /// Decides the loss, duplication and delay of a message that is sent now.
    pub(crate) fn send(&mut self, now: Time, from: NodeId, to: NodeId) -> Deliveries {
        let lane = self.lanes.entry((from, to)).or_default();
        lane.carried += 1;
        let mut rng = Rng::from_seed(
            self.seed
                ^ from.get().wrapping_mul(FROM)
                ^ to.get().wrapping_mul(TO)
                ^ lane.carried.wrapping_mul(NTH),
        );
        if !self.passes(from, to) || rng.chance(self.link.loss) {
            return Deliveries { first: None, second: None };
        }
        let again = rng.chance(self.link.duplication);
        let mut copy = |network: &mut Self| {
            let corruption = network.link.corruption;
            let damage = (corruption > 0 && rng.chance(corruption)).then(|| rng.next_u64());
            Arrival { at: network.arrival(now, from, to, &mut rng), damage }
        };
        let first = copy(self);
        let second = again.then(|| copy(self));
        Deliveries { first: Some(first), second }
    }

    fn arrival(&mut self, now: Time, from: NodeId, to: NodeId, rng: &mut Rng) -> Time {
        let mut latency = rng.duration(self.link.latency.clone());
        let slow = self.slow.values().filter(|(links, _)| links.cuts.contains(&(from, to)));
        if let Some(factor) = slow.map(|(_, factor)| *factor).max() {
            latency = latency.saturating_mul(factor).min(latency + Self::SLOWNESS_MAX);
        }
        let mut at = now + latency;
        let straggles = rng.chance(self.link.straggling);
        if straggles {
            at += rng.duration(Duration::ZERO..self.link.straggle_max);
        }
        for (links, until) in self.clogs.values() {
            if links.cuts.contains(&(from, to)) {
                at = at.max(*until);
            }
        }
        if rng.chance(self.link.reordering) {
            return at;
        }
        let lane = self.lanes.entry((from, to)).or_default();
        at = at.max(lane.last);
        // Later messages may overtake a straggler. Otherwise it would delay all of them.
        if !straggles {
            lane.last = at;
        }
        at
    }

    fn recount(&mut self) {
        self.cuts = self.partitions.values().flat_map(|partition| partition.cuts.iter().copied()).collect();
    }
}

/// Marks the IDs of the world's own faults, so that they cannot collide with a test's IDs.
pub(crate) const OWN: u64 = 1 << 63;
// Arbitrary odd multipliers, so that small (sender, receiver, count) triples do not collide.
const FROM: u64 = 0xd6e8_feb8_6659_fd93;
const TO: u64 = 0xa076_1d64_78bd_642f;
const NTH: u64 = 0xe703_7ed1_a0b4_28db;
