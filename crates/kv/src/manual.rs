//! The store's semantics, its operation and its design.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

/// [runbook]: #repository
/// [metrics and alerts]: #repository
/// [access level]: #repository
///
#[doc = include_str!("../docs/operations.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod operations {}

/// [`docs/guide/changing-types.md`]: #repository
/// [reading]: #repository
///
#[doc = include_str!("../docs/semantics.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod semantics {}
