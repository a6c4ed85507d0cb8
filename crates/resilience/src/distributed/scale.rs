//! The unit in which a bucket counts time.

use std::time::Duration;

use quorate_core::Time;

use crate::rate_limit::Quota;

/// Converts time to ticks of `1 / permits` nanoseconds, in which the interval between two permits is a whole
/// number.
#[derive(Clone, Copy)]
pub(super) struct Scale(pub(super) Quota);

impl Scale {
    pub(super) fn ticks_at(self, time: Time) -> u128 {
        u128::from(time.as_nanos()) * u128::from(self.0.permits())
    }

    /// The ticks between two permits.
    pub(super) fn interval(self) -> u128 {
        self.0.per().as_nanos()
    }

    /// Rounds up.
    pub(super) fn time_per_permit(self) -> Duration {
        self.duration_of(self.interval())
    }

    /// The ticks for as many permits as `ticks` are on the scale `from`.
    pub(super) fn convert(self, from: Self, ticks: u128) -> u128 {
        ticks.saturating_mul(self.interval()) / from.interval()
    }

    /// Rounds up.
    pub(super) fn duration_of(self, ticks: u128) -> Duration {
        let nanos = ticks.div_ceil(self.0.permits().into());
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    pub(super) fn burst(self) -> u128 {
        self.interval() * u128::from(self.0.burst())
    }
}
