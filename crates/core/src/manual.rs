//! The pages of the manual.

#[doc = include_str!("../docs/design.md")]
pub mod design {}
