//! The design of the crate.

#[doc = include_str!("../docs/design.md")]
pub mod design {}
