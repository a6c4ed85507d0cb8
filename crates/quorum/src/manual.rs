//! Data types, consistency, operations, design and testing.

/// [clocks]: crate::manual::operations#corrupt-records-and-wrong-clocks
/// [consistency]: crate::manual::consistency
///
#[cfg_attr(any(not(doctest), feature = "typed"), doc = include_str!("../docs/data-types.md"))]
pub mod data_types {}

#[doc = include_str!("../docs/consistency.md")]
///
/// <style>.docblock img { display: none }</style>
///
#[doc = include_str!("../docs/level_one.svg")]
///
#[doc = include_str!("../docs/quorum_reads.svg")]
pub mod consistency {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}

/// [`docs/guide/changing-types.md`]: crate::manual::operations
/// [metadata]: crate::manual::data_types#metadata
/// [runbook]: crate::manual::operations
/// [upgrade page]: #repository
///
#[cfg_attr(any(not(doctest), all(feature = "driver", feature = "redb")), doc = include_str!("../docs/operations.md"))]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod operations {}

/// [undetected]: crate::manual::operations#what-cannot-be-detected
///
#[doc = include_str!("../docs/testing.md")]
pub mod testing {}
