//! Data types, consistency, operations, design and testing.

/// [clocks]: crate::manual::operations#corrupt-records-and-wrong-clocks
/// [consistency]: crate::manual::consistency
/// [design page]: crate::manual::design#damage-and-clocks
/// [further limits]: crate::manual::design#sets-maps-and-counters
/// [access level]: #repository
/// [upgrade page]: #repository
/// [changing your types]: #repository
///
#[cfg_attr(any(not(doctest), feature = "typed"), doc = include_str!("../docs/data-types.md"))]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod data_types {}

/// [consistency models and cap]: #repository
/// [simulations]: #repository
///
#[doc = include_str!("../docs/consistency.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod consistency {}

/// [cannot be detected]: crate::manual::operations#what-cannot-be-detected
/// [command that gives them up]: crate::manual::operations#remove-dead-nodes
/// [glossary]: #repository
/// [follows `size`]: #repository
/// [operating a leaderless store]: crate::manual::operations#corrupt-records-and-wrong-clocks
///
#[doc = include_str!("../docs/design.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod design {}

/// [runbook]: #repository
/// [metrics and alerts]: #repository
/// [design page]: crate::manual::design#damage-and-clocks
/// [quorate-admin]: #repository
/// [roll back]: #repository
/// [the same rules as in raft]: #repository
///
#[cfg_attr(any(not(doctest), all(feature = "driver", feature = "redb")), doc = include_str!("../docs/operations.md"))]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod operations {}
