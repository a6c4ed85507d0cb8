use std::collections::BTreeMap;
use std::fmt;

use crate::violation::Violation;

/// Statistics of a search that found no violation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Explored {
    /// The number of distinct global states.
    pub states: u64,
    /// The number of transitions that changed the state.
    pub steps: u64,
    /// The greatest distance from the initial state, in steps.
    pub depth: usize,
    /// Whether the search was exhaustive. False if it hit the limit on states or on identical messages or
    /// tasks.
    pub complete: bool,
    /// The number of distinct single-node states.
    pub node_states: usize,
    /// The number of distinct messages and tasks.
    pub parcels: usize,
    /// For each goal, the number of states that satisfy it.
    pub reached: BTreeMap<&'static str, u64>,
}

/// Search progress at one depth, passed to [`Explorer::watch`](crate::explore::Explorer::watch).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Level {
    /// The distance from the initial state, in steps.
    pub depth: usize,
    /// The number of states at this depth.
    pub width: u64,
    /// The number of states found so far.
    pub states: u64,
    /// The number of transitions so far.
    pub steps: u64,
}

/// A shortest path to an invariant violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CounterExample {
    /// The violation.
    pub violation: Violation,
    /// A one-line description of each step.
    pub steps: Vec<String>,
    /// The number of states visited.
    pub states: u64,
    /// Whether replaying the steps without the cache reproduces the violation. If not,
    /// [`Node::fingerprint`](crate::Node::fingerprint) omits relevant state.
    pub confirmed: bool,
}

impl fmt::Display for Explored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let extent = if self.complete { "complete" } else { "cut off" };
        write!(
            f,
            "states={} steps={} depth={} node_states={} parcels={} {extent}",
            self.states, self.steps, self.depth, self.node_states, self.parcels
        )?;
        self.reached.iter().try_for_each(|(goal, states)| write!(f, " {}={states}", goal.replace(' ', "_")))
    }
}

impl fmt::Display for CounterExample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} after {} steps, {} states", self.violation, self.steps.len(), self.states)?;
        if !self.confirmed {
            writeln!(
                f,
                "WARNING: replay did not reproduce the violation: Node::fingerprint omits relevant state"
            )?;
        }
        self.steps.iter().enumerate().try_for_each(|(place, step)| writeln!(f, "{:>4}  {step}", place + 1))
    }
}

impl std::error::Error for CounterExample {}
