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

/// Why a config is refused: a field with its rejected value and the values that it allows, or a field that
/// [conflicts](Self::conflict) with something outside the config.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidConfig {
    field: Cow<'static, str>,
    problem: Problem,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Problem {
    OutOfRange { value: String, allowed: String },
    Conflict(String),
}

impl InvalidConfig {
    /// Rejects `value`. `allowed` is a phrase such as `"at least 1ms"`.
    pub fn new(
        field: impl Into<Cow<'static, str>>,
        value: impl fmt::Debug,
        allowed: impl fmt::Display,
    ) -> Self {
        let problem = Problem::OutOfRange { value: format!("{value:?}"), allowed: allowed.to_string() };
        Self { field: field.into(), problem }
    }

    /// Rejects a field that contradicts something outside the config, such as the stored data. `reason` says
    /// what differs and how to correct it. [`value`](Self::value) and [`allowed`](Self::allowed) are empty.
    ///
    /// ```
    /// let error = quorate_core::InvalidConfig::conflict("node", "the storage belongs to node 2");
    /// assert_eq!(error.to_string(), "invalid config: `node`: the storage belongs to node 2");
    /// ```
    pub fn conflict(field: impl Into<Cow<'static, str>>, reason: impl fmt::Display) -> Self {
        Self { field: field.into(), problem: Problem::Conflict(reason.to_string()) }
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
        match &self.problem {
            Problem::OutOfRange { value, .. } => value,
            Problem::Conflict(_) => "",
        }
    }

    /// The allowed range, as text.
    pub fn allowed(&self) -> &str {
        match &self.problem {
            Problem::OutOfRange { allowed, .. } => allowed,
            Problem::Conflict(_) => "",
        }
    }
}

impl fmt::Display for InvalidConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let field = &self.field;
        match &self.problem {
            Problem::OutOfRange { value, allowed } => {
                write!(f, "invalid config: `{field}` is {value}; allowed: {allowed}")
            }
            Problem::Conflict(reason) => write!(f, "invalid config: `{field}`: {reason}"),
        }
    }
}

impl core::error::Error for InvalidConfig {}
