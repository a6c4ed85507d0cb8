//! The store's semantics, its operation and its design.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/operations.md")]
pub mod operations {}

#[doc = include_str!("../docs/semantics.md")]
pub mod semantics {}
