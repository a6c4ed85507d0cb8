//! Event stores, operations and design.

/// [event stores]: crate::manual::stores
///
#[doc = include_str!("../docs/design.md")]
pub mod design {}

/// [metrics and alerts]: #repository
///
#[doc = include_str!("../docs/operations.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod operations {}

/// [broker's page]: #repository
///
#[doc = include_str!("../docs/stores.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod stores {}
