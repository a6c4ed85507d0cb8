//! Notices that all operations fail for lack of replicas. A node whose callers need no quorum stays healthy without one.

use std::time::Duration;

use quorate_core::Time;

use crate::types::error::Error;
use crate::types::operation::Failure;

/// The first and the last failure since an operation succeeded.
#[derive(Default)]
pub(super) struct Outage(Option<(Time, Time)>);

impl Outage {
    pub(super) fn finished(&mut self, failure: Option<&Failure>, now: Time) {
        match failure {
            None => self.0 = None,
            Some(Failure {
                error: Error::Unavailable { .. } | Error::Indeterminate { .. } | Error::Unanswered { .. },
                ..
            }) => self.0 = Some((self.recent(now).map_or(now, |(first, _)| first), now)),
            Some(_) => {}
        }
    }

    pub(super) fn reason(&self, now: Time) -> Option<&'static str> {
        let (first, last) = self.recent(now)?;
        (last.since(first) >= FAILING_MAX).then_some(NO_QUORUM)
    }

    fn recent(&self, now: Time) -> Option<(Time, Time)> {
        self.0.filter(|(_, last)| now.since(*last) < MEMORY)
    }
}

pub(super) const NO_QUORUM: &str = "no quorum: all operations fail, and too few replicas answer this node";
const FAILING_MAX: Duration = Duration::from_secs(5);
/// An unhealthy node may get no operation that could succeed.
const MEMORY: Duration = Duration::from_secs(30);
