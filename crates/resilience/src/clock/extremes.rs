//! Readings of clocks that are wrong, for the unit tests and those in `tests/`.

use proptest::prelude::*;
use quorate_core::Time;

pub(crate) const HOUR: u64 = 3_600_000;

/// Readings of a clock that was wrong once or was set back, and the time from which it continues.
pub(crate) const WRONG: [(&[u64], u64); 7] = [
    (&[HOUR], 1_000),
    (&[10 * HOUR, HOUR], 0),
    (&[HOUR, 1_000, 2 * HOUR], 2_000),
    // The maximum time, and an hour before it.
    (&[u64::MAX], 1_000),
    (&[1_000, u64::MAX, u64::MAX - 1], 2_000),
    (&[1_000, u64::MAX / 1_000_000 - HOUR], 1_500),
    (&[1_000, CENTURIES, 2_000, 2_500 + CENTURIES, 3_000, 3_500 + CENTURIES], 4_000),
];
/// Three centuries, which is over half the range of `Time`.
const CENTURIES: u64 = 300 * 365 * 24 * HOUR;

/// Times at both ends of the range, around powers of two, and at random.
pub(crate) fn moments() -> impl Strategy<Value = Vec<Time>> {
    let moment = prop_oneof![
        3 => (0_u64..3).prop_map(|back| u64::MAX - back),
        2 => 0_u64..3,
        3 => (0_u32..64, -2_i64..3).prop_map(|(bit, off)| (1_u64 << bit).saturating_add_signed(off)),
        2 => any::<u64>(),
        4 => 1_000_000_000_000_u64..1_010_000_000_000,
    ];
    prop::collection::vec(moment.prop_map(Time::from_nanos), 1..60)
}
