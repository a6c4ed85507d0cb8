//! Faults aimed at leases. Random faults seldom elect a leader within moments of a lease's end.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_sim::Violation;
use quorate_sim::links::{Partition, PartitionKind};

use super::clients::Level;
use super::host::Task;
use super::scenario::Cluster;

impl Cluster {
    /// Sets this node's clock to run as fast or as slow as its bound allows.
    pub(super) fn strain_clock(&mut self, node: NodeId, fast: bool) {
        let features = &self.options.features;
        if let Some(bound) = features.drift_ppm(node).filter(|_| features.clocks_are_bounded) {
            let bound = i32::try_from(bound).expect("the bound is below a million");
            self.world.drift(node, if fast { bound } else { -bound });
        }
    }

    /// Cuts off a lease holder whose clock is slow, from some nodes early enough that they campaign. The
    /// others have fast clocks and may restart. Meanwhile clients write through them and read from the
    /// holder.
    pub(super) fn isolate_lease_holder(&mut self) -> Result<(), Violation> {
        let holder = self.world.alive().find(|(_, host)| host.lease_expiry().is_some());
        let Some((holder, _)) = holder else { return Ok(()) };
        let others: Vec<_> = self.world.alive().map(|(id, _)| id).filter(|id| *id != holder).collect();
        if others.is_empty() {
            return Ok(());
        }
        self.strain_clock(holder, false);
        others.iter().for_each(|node| self.strain_clock(*node, true));
        let timeout = self.options.config.election_timeout_min;
        let mut early = others.clone();
        early.retain(|_| self.rng.chance(400_000));
        let first_cut = self.cut(holder, &early);
        self.world.run_until(self.world.now() + self.rng.duration(Duration::ZERO..timeout * 3))?;
        let second_cut = self.cut(holder, &others);
        for node in &others {
            if self.world.is_up(*node) && self.rng.chance(300_000) {
                self.world.crash(*node)?;
                self.world.start(*node)?;
            }
        }
        for _ in 0..8 {
            self.world.run_until(self.world.now() + timeout / 5)?;
            self.ask(holder, |operation| Task::Read(operation, Level::Lease));
            let writer = others[self.rng.index(others.len())];
            self.ask(writer, Task::Propose);
        }
        self.world.heal_fault(first_cut);
        self.world.heal_fault(second_cut);
        Ok(())
    }

    fn cut(&mut self, node: NodeId, from: &[NodeId]) -> u64 {
        let cuts = from.iter().flat_map(|other| [(node, *other), (*other, node)]).collect();
        self.world.cut(Partition { kind: PartitionKind::Isolate, cuts })
    }
}
