//! The design of the clocks. The [guide](crate::guide) introduces them.

#[doc = include_str!("../docs/design.md")]
pub mod design {}
