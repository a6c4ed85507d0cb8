//! Event stores and operations.

#[doc = include_str!("../docs/operations.md")]
pub mod operations {}

#[doc = include_str!("../docs/stores.md")]
pub mod stores {}
