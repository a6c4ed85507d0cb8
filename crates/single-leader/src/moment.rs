//! Orders the events of one node, even if its clock gives them the same reading.

use std::time::Duration;

use quorate_core::Time;

/// A clock reading, and how many inputs the node had received by then.
///
/// A message that is sent at or after a request's moment was sent after that request arrived. Equal readings
/// of a coarse or paused clock do not show that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Moment {
    pub(crate) time: Time,
    pub(crate) inputs: u64,
}

impl Moment {
    /// How long before this moment `other` was. It is zero only if `other` was not before it.
    pub(crate) fn since(self, other: Self) -> Duration {
        self.time.since(other.time).max(Duration::from_nanos((other < self).into()))
    }

    /// The moment `age` before this one, unless that is before the clock's start.
    pub(crate) fn checked_sub(self, age: Duration) -> Option<Self> {
        let nanos = self.time.as_nanos().checked_sub(age.as_nanos().try_into().ok()?)?;
        Some(if age.is_zero() { self } else { Self { time: Time::from_nanos(nanos), inputs: 0 } })
    }
}
