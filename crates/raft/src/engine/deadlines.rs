//! Combines the deadlines of several timers.

use quorate_core::Time;

/// Compiles to much less than `flatten().min()`.
#[inline(always)]
pub(super) fn earliest<const N: usize>(times: [Option<Time>; N]) -> Option<Time> {
    times.iter().fold(None, |earliest, time| match (earliest, *time) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    })
}
