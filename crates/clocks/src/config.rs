//! Config rules, reported as an [`Error`] or as the error that all quorate crates share.

use core::fmt::Debug;

use crate::Error;

/// A field, its rejected value and the values that it allows.
#[cfg_attr(not(feature = "std"), expect(dead_code, reason = "only `Checkable` reports the value"))]
pub(crate) struct Invalid<'a> {
    field: &'static str,
    value: &'a dyn Debug,
    allowed: &'static str,
}

pub(crate) fn require<'a>(
    holds: bool,
    field: &'static str,
    value: &'a dyn Debug,
    allowed: &'static str,
) -> Result<(), Invalid<'a>> {
    if holds { Ok(()) } else { Err(Invalid { field, value, allowed }) }
}

/// Converts a broken rule to the error of a constructor.
pub(crate) fn rejected(invalid: Invalid<'_>) -> Error {
    Error::Config { field: invalid.field, reason: invalid.allowed }
}

/// Converts a broken rule to the error of `Checkable`.
// `quorate-core/alloc` needs `Arc`, which some `no_std` targets lack.
#[cfg(feature = "std")]
pub(crate) fn shared(invalid: Invalid<'_>) -> quorate_core::InvalidConfig {
    quorate_core::InvalidConfig::new(invalid.field, invalid.value, invalid.allowed)
}
