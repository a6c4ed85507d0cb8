//! One set of rules behind both errors of a config: the released [`ConfigError`] and the shared
//! [`InvalidConfig`].

use std::fmt::Debug;

use quorate_core::InvalidConfig;

use crate::error::ConfigError;

/// A field's name, its value, whether the value is valid, and the requirement.
pub type Rule<'a> = (&'static str, &'a dyn Debug, bool, &'static str);

/// A rule that does not hold.
pub struct Broken {
    pub error: ConfigError,
    pub value: String,
}

pub fn first_broken(rules: &[Rule<'_>]) -> Result<(), Broken> {
    let Some(&(field, value, _, reason)) = rules.iter().find(|(_, _, holds, _)| !holds) else {
        return Ok(());
    };
    Err(Broken { error: ConfigError { field, reason }, value: format!("{value:?}") })
}

impl Broken {
    /// Logs the value, for which [`ConfigError`] has no field.
    pub fn logged(self) -> ConfigError {
        self.error.logged(format_args!("got {}", self.value))
    }
}

impl From<Broken> for InvalidConfig {
    fn from(Broken { error: ConfigError { field, reason }, value }: Broken) -> Self {
        Self::new(field, format_args!("{value}"), reason.strip_prefix("must be ").unwrap_or(reason))
    }
}
