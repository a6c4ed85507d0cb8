//! Checking and loading configs in the same way in each crate.

#[cfg(feature = "humantime")]
#[cfg_attr(docsrs, doc(cfg(feature = "humantime")))]
pub mod duration;

use alloc::string::{String, ToString};
use alloc::{borrow::Cow, format};
use core::fmt;

/// A config that can be checked before anything is started.
///
/// If a config also has an inherent `check`, write `Checkable::check(&config)` to get the shared error.
///
/// ```
/// use quorate_core::{Checkable, InvalidConfig};
///
/// struct Pool { size: usize }
///
/// impl Checkable for Pool {
///     fn check(&self) -> Result<(), InvalidConfig> {
///         InvalidConfig::require((1..=64).contains(&self.size), "size", self.size, "1 to 64")
///     }
/// }
/// let error = Pool { size: 0 }.check().unwrap_err();
/// assert_eq!(error.to_string(), "invalid config: `size` is 0; allowed: 1 to 64");
/// ```
#[doc(alias("validate"))]
pub trait Checkable {
    /// Applies the rules that starting would apply to this config alone.
    ///
    /// # Errors
    ///
    /// The first field that is out of range.
    fn check(&self) -> Result<(), InvalidConfig>;
}

/// A config field, its rejected value and the values that it allows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidConfig {
    field: Cow<'static, str>,
    value: String,
    allowed: String,
}

impl InvalidConfig {
    /// Rejects `value`. `allowed` is a phrase such as `"at least 1ms"`.
    pub fn new(
        field: impl Into<Cow<'static, str>>,
        value: impl fmt::Debug,
        allowed: impl fmt::Display,
    ) -> Self {
        Self { field: field.into(), value: format!("{value:?}"), allowed: allowed.to_string() }
    }

    /// Checks one rule.
    ///
    /// # Errors
    ///
    /// The result of [`new`](Self::new), unless `holds`.
    pub fn require(
        holds: bool,
        field: &'static str,
        value: impl fmt::Debug,
        allowed: impl fmt::Display,
    ) -> Result<(), Self> {
        if holds { Ok(()) } else { Err(Self::new(field, value, allowed)) }
    }

    /// Prefixes the field with the name of the config that contains it.
    #[must_use]
    pub fn within(self, parent: &str) -> Self {
        Self { field: format!("{parent}.{}", self.field).into(), ..self }
    }

    /// The field's name. That of a nested field is a path, such as `retry.attempts`.
    pub fn field(&self) -> &str {
        &self.field
    }

    /// The rejected value, as text.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// The allowed range, as text.
    pub fn allowed(&self) -> &str {
        &self.allowed
    }
}

impl fmt::Display for InvalidConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid config: `{}` is {}; allowed: {}", self.field, self.value, self.allowed)
    }
}

impl core::error::Error for InvalidConfig {}
