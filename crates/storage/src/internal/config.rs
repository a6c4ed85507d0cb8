//! Checks a config against a table of rules.

use std::fmt::Debug;

use quorate_core::InvalidConfig;

/// A field's name, its value, whether the value is valid, and the requirement.
pub type Rule<'a> = (&'static str, &'a dyn Debug, bool, &'static str);

pub fn first_broken(rules: &[Rule<'_>]) -> Result<(), InvalidConfig> {
    let Some(&(field, value, _, requirement)) = rules.iter().find(|(_, _, holds, _)| !holds) else {
        return Ok(());
    };
    Err(InvalidConfig::new(field, value, requirement.strip_prefix("must be ").unwrap_or(requirement)))
}
