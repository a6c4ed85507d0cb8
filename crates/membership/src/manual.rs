//! The pages of the manual.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/operations.md")]
pub mod operations {}

#[doc = include_str!("../docs/routing.md")]
pub mod routing {}
