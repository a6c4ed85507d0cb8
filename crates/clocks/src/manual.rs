//! How to choose a clock, and the design of the clocks. The [guide](crate::guide) introduces them.

#[doc = include_str!("../docs/choosing.md")]
pub mod choosing {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}
