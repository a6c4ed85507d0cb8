//! The `quorate-check` program, and the design of the checkers.

#[doc = include_str!("../docs/cli.md")]
pub mod cli {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}
