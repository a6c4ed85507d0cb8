//! Clock skew, drift and jumps.

use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};

use super::nemesis::{GENERATION, NODE};
use super::{StepKind, World};
use crate::clock::{nanos, random_offset};
use crate::faults::Clocks;
use crate::node::Node;
use crate::trace::What;

impl<N: Node> World<N> {
    /// Advances both of a node's clocks by `ahead`, and steps its wall clock by a further `wall_nanos`, which
    /// can be negative.
    pub fn jump(&mut self, node: NodeId, ahead: Duration, wall_nanos: i64) {
        if let Some(clock) = self.clocks.get_mut(&node) {
            // A jump that the test requests may exceed the fault model's bound.
            clock.widen(nanos(ahead).saturating_add(wall_nanos.saturating_abs()));
        }
        self.leap(node, ahead, wall_nanos);
    }

    pub(super) fn leap(&mut self, node: NodeId, ahead: Duration, wall_nanos: i64) {
        if let Some(clock) = self.clocks.get_mut(&node) {
            clock.leap(self.now, ahead);
            clock.set_wall(wall_nanos);
            self.trace.mix(ahead.as_nanos() as u64 ^ wall_nanos as u64);
            self.trace.event(self.now, StepKind::Jumped.code(), node.get());
            self.trace.record(|| What::Jumped { node, ahead, wall_nanos });
            self.reset_timer(node);
        }
    }

    /// Sets a node's clock drift in parts per million, clamped to ±500,000. A positive value makes its clocks
    /// run fast.
    pub fn drift(&mut self, node: NodeId, ppm: i32) {
        if let Some(clock) = self.clocks.get_mut(&node) {
            clock.unbind();
            clock.set_drift(self.now, i64::from(ppm));
            self.reset_timer(node);
        }
    }

    /// Applies the active clock faults to a node.
    pub(super) fn set_clock(&mut self, id: NodeId) {
        let (Some(faults), Some(clock)) = (&self.scheduler.faults, self.clocks.get_mut(&id)) else { return };
        let Clocks { skew_max, drift_ppm_max, jump_max, .. } = faults.clocks;
        let mut rng = Rng::from_seed(
            self.seed ^ self.generation.wrapping_mul(GENERATION) ^ id.get().wrapping_mul(NODE) ^ CLOCK,
        );
        let skew = random_offset(&mut rng, nanos(skew_max));
        let drift = random_offset(&mut rng, i64::from(drift_ppm_max));
        clock.bound(nanos(skew_max.saturating_add(jump_max)));
        clock.set_wall_error(self.now, skew);
        clock.set_drift(self.now, drift);
    }

    /// After a clock was set, the timer in the queue may be late.
    pub(super) fn reset_timer(&mut self, id: NodeId) {
        if let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.up) {
            slot.timer = Time::MAX;
            self.set_timer(id);
        }
    }
}

const CLOCK: u64 = 0x2545_f491_4f6c_dd1d;
