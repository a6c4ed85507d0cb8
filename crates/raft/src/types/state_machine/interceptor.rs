//! The hook through which `quorate-harness` checks a state machine after each step.

use std::ops::RangeInclusive;

use super::{ApplyContext, StateMachine};

/// Makes a node's calls of an in-memory state machine, so that it can look at the state between them.
pub trait Interceptor<S: StateMachine>: Send + Sync {
    /// Replaces [`StateMachine::apply_with`].
    fn apply(&self, machine: &mut S, batch: Vec<S::Command>, contexts: &[ApplyContext]) -> Vec<S::Response>;
    /// Replaces [`StateMachine::migrate`].
    fn migrate(&self, machine: &mut S, versions: RangeInclusive<u32>, context: &ApplyContext);
    /// The state was replaced with the snapshot of this index.
    fn restored(&self, machine: &S, index: u64);
}
