//! Operations, design and the on-disk format.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../FORMAT.md")]
pub mod format {}

#[doc = include_str!("../docs/operations.md")]
pub mod operations {}
