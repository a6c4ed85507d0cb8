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

// `quorate-core/alloc` needs `Arc`, which some `no_std` targets lack.
macro_rules! check_config {
    ($($config:ty),+) => {$(
        #[cfg(feature = "std")]
        impl quorate_core::Checkable for $config {
            fn check(&self) -> Result<(), quorate_core::InvalidConfig> {
                self.validate()
                    .map_err(|rule| quorate_core::InvalidConfig::new(rule.field, rule.value, rule.allowed))
            }
        }
    )+};
}

check_config!(crate::bounded::BoundedConfig, crate::causal::CausalConfig);
