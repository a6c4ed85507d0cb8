//! What `quorate-harness` needs from this crate. Any release may change it.

#[cfg(all(feature = "driver", feature = "typed"))]
mod describe;

use std::ops::RangeInclusive;

#[cfg(all(feature = "driver", feature = "typed"))]
pub use self::describe::{describe_answer, describe_message};
#[cfg(feature = "driver")]
pub use crate::feed::buffer::without_events;
use crate::state_machine::{ApplyContext, StateMachine};

/// Makes a node's calls of an in-memory state machine, so that it can look at the state between them.
pub trait Interceptor<S: StateMachine>: Send + Sync {
    /// Replaces [`StateMachine::apply_with`].
    fn apply(&self, machine: &mut S, batch: Vec<S::Command>, contexts: &[ApplyContext]) -> Vec<S::Response>;
    /// Replaces [`StateMachine::migrate`].
    fn migrate(&self, machine: &mut S, versions: RangeInclusive<u32>, context: &ApplyContext);
    /// The state was replaced with the snapshot of this index.
    fn restored(&self, machine: &S, index: u64);
}
