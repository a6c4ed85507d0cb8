//! The pages of the manual.

/// [architecture]: #repository
///
#[doc = include_str!("../docs/design.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod design {}
