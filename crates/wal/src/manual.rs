//! Operations, design and the on-disk format.

/// [format]: crate::manual::format
///
#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../FORMAT.md")]
pub mod format {}

/// [file names]: crate::manual::format#files
/// [reserve]: crate::manual::design#full-disk
///
#[doc = include_str!("../docs/operations.md")]
pub mod operations {}
