//! Providers, operations and design.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/operations.md")]
#[cfg(feature = "registry")]
pub mod operations {}

#[doc = include_str!("../docs/providers.md")]
pub mod providers {}
