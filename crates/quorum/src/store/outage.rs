//! Decides whether a lack of replicas makes the node unhealthy. A node whose callers need no quorum stays healthy without one.

use std::time::Duration;

use quorate_core::Time;

use crate::types::error::Error;
use crate::types::level::Level;
use crate::types::operation::{Action, Failure};

/// What the node's recent operations have needed and achieved.
#[derive(Default)]
pub(super) struct Outage {
    /// Whether the latest operation was at a level that can be met without a majority.
    is_weak: bool,
    succeeded: Option<Time>,
    /// The failures for lack of replicas since then.
    failing: Option<Failing>,
}

#[derive(Clone, Copy)]
struct Failing {
    first: Time,
    last: Time,
}

impl Outage {
    pub(super) fn started(&mut self, action: &Action) {
        self.is_weak = match action {
            Action::Read { level } | Action::Put { level, .. } => {
                !matches!(level, Level::Quorum | Level::EachQuorum | Level::All)
            }
            Action::PutSloppy { .. } => true,
            Action::ReadRegister | Action::WriteRegister { .. } | Action::Change(_) => false,
        };
    }

    pub(super) fn finished(&mut self, failure: Option<&Failure>, now: Time) {
        match failure.map(|failure| &failure.error) {
            None => {
                self.succeeded = Some(now);
                self.failing = None;
            }
            Some(Error::Unavailable { .. } | Error::Indeterminate { .. } | Error::Unanswered { .. }) => {
                let first = self.recent(now).map_or(now, |failing| failing.first);
                self.failing = Some(Failing { first, last: now });
            }
            Some(_) => {}
        }
    }

    /// Whether the next caller is expected to fail if no majority answers. That holds for a node that has had no operation, too.
    pub(super) fn needs_majority(&self, now: Time) -> bool {
        !self.is_weak && self.succeeded.is_none_or(|succeeded| now.since(succeeded) >= FAILING_MAX)
    }

    /// Whether all operations have been failing for a while.
    pub(super) fn is_failing(&self, now: Time) -> bool {
        self.recent(now).is_some_and(|failing| failing.last.since(failing.first) >= FAILING_MAX)
    }

    fn recent(&self, now: Time) -> Option<Failing> {
        self.failing.filter(|failing| now.since(failing.last) < MEMORY)
    }
}

pub(super) const NO_QUORUM: &str = "no quorum: too few replicas answer this node";
const FAILING_MAX: Duration = Duration::from_secs(5);
/// An unhealthy node may get no operation that could succeed.
const MEMORY: Duration = Duration::from_secs(30);
