//! Concurrency permits that outlive their call.

use std::sync::Arc;

use quorate_core::Time;

use super::{Ended, Gate};
use crate::clock::{Clock, TokioClock};

/// The passes that gates chose to [keep](Gate::keep) after a call's response. Dropping it releases them.
pub struct KeptPasses {
    clock: TokioClock,
    /// Gate, ticket and start of the call, innermost first.
    passes: Vec<(Arc<dyn Gate>, u64, Time)>,
}

impl KeptPasses {
    pub(super) fn new(clock: TokioClock) -> Self {
        Self { clock, passes: Vec::new() }
    }

    /// Reports a call's result to a gate, which keeps the pass or is left now.
    pub(super) fn offer(&mut self, gate: &Arc<dyn Gate>, ticket: u64, began: Time, now: Time, ended: Ended) {
        if gate.keep(ticket, began, now, ended) {
            self.passes.push((gate.clone(), ticket, began));
        } else {
            gate.leave(ticket, began, now, ended);
        }
    }
}

impl Drop for KeptPasses {
    fn drop(&mut self) {
        for (gate, ticket, began) in self.passes.drain(..) {
            gate.leave(ticket, began, self.clock.now(), Ended::Abandoned);
        }
    }
}

impl std::fmt::Debug for KeptPasses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "KeptPasses({})", self.passes.len())
    }
}
