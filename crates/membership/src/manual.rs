//! The pages of the manual.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

/// [metrics and alerts]: #repository
///
#[doc = include_str!("../docs/operations.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod operations {}

#[doc = include_str!("../docs/routing.md")]
pub mod routing {}
