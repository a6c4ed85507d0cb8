//! Client-side throttling as a pipeline stage.

use quorate_core::Time;

use super::{Admission, AdmissionRule};
use crate::error::Rejected;
use crate::pipeline::{Ended, Gate, Pass};

/// Timeouts and [overload rejections](crate::Failure::for_load) count as not accepted. Other failures count
/// as accepted, except under [`AdmissionRule::SuccessRate`].
impl Gate for Admission {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        self.admit(now).map(|()| Pass::default())
    }

    fn leave(&self, _ticket: u64, _began: Time, now: Time, ended: Ended) {
        match ended {
            Ended::Success => self.record(now, true),
            Ended::Failure => self.record(now, matches!(self.config.rule, AdmissionRule::Throttle { .. })),
            Ended::Overload | Ended::TimedOut => self.record(now, false),
            Ended::Abandoned | Ended::NotStarted => {}
        }
    }

    fn measures_failure_rate(&self) -> bool {
        true
    }
}
