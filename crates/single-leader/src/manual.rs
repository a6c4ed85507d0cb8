//! Operations and design.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

/// [alerts]: #repository
/// [repairs itself]: crate::manual::design#rollback-and-state-transfer
/// [any replica]: #repository
///
#[doc = include_str!("../docs/operations.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod operations {}
