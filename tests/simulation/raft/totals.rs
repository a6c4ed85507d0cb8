//! Counts what happened over many runs, so that a feature that never ran cannot pass unnoticed.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_sim::World;

use super::{Host, Seen, seen};

/// How often each [`Seen::Counted`] occurred. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct Totals(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl Totals {
    /// Adds this world's counts when it is dropped.
    pub fn watch(&self, world: &mut World<Host>) {
        let mut run = RunTotals { counts: BTreeMap::new(), totals: self.clone() };
        world.invariant("totals are counted", move |world, step| {
            for seen in seen(world, step) {
                if let Seen::Counted(name) = seen {
                    run.count(name);
                }
            }
            Ok(())
        });
    }

    /// How often `name` occurred.
    pub fn get(&self, name: &str) -> u64 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(name).copied().unwrap_or(0)
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        totals.iter().try_for_each(|(name, count)| writeln!(f, "{count:>12} {name}"))
    }
}

struct RunTotals {
    counts: BTreeMap<&'static str, u64>,
    totals: Totals,
}

impl RunTotals {
    fn count(&mut self, name: &'static str) {
        *self.counts.entry(name).or_default() += 1;
    }
}

impl Drop for RunTotals {
    fn drop(&mut self) {
        let mut totals = self.totals.0.lock().unwrap_or_else(PoisonError::into_inner);
        self.counts.iter().for_each(|(name, count)| *totals.entry(name).or_default() += count);
    }
}
