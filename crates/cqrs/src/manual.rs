//! Event stores, operations and design.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/operations.md")]
pub mod operations {}

#[doc = include_str!("../docs/stores.md")]
pub mod stores {}
